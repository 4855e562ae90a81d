"""The block of the guide about preview environments."""

import shlex

from ..cell import Cell
from ..columns import LAPTOP_SETTINGS
from ..expect import eventually, expect_equal
from ..projects import CURL
from ..results import CheckFailed
from ..row import Row
from .services import ALICE, ALICE_HTPASSWD, build_image, status_of, web_dockerfile

HOST = "pr-12.preview.example.com"


def check_preview(cell: Cell) -> None:
    """A preview token creates, inspects and removes a protected copy with new code. Production stays as it is."""
    project = cell.open_project("busybox", name="shop")
    project.write_compose(cell.source.yaml, {"services": {}})
    project.write("Dockerfile", web_dockerfile("production", port=8000))
    # Earlier rows leave an image with this name, and `deploy` builds only a missing one.
    build_image(project, "shop-web", web_dockerfile("production", port=8000))
    project.start()
    project.run(f"printf %s {shlex.quote(ALICE_HTPASSWD)} | mesita secret set shop.previews/reviewers")
    project.run(cell.source.command("mesita preview policy"))
    token = project.run(cell.source.command("mesita cluster token create"))

    def as_ci(beginning: str) -> str:
        return project.run(f"MESITA_TOKEN={token} {cell.source.command(beginning)}")

    def expect_pages() -> None:
        for address in project.ingress_addresses():
            preview = f"--header 'Host: {HOST}' http://{address}/"
            expect_equal("the status without a password", status_of(project, preview), "401")
            expect_equal("the preview", project.run(f"{CURL} --user {ALICE} {preview}"), "preview")
            production = project.run(f"{CURL} --header 'Host: shop.example.com' http://{address}/")
            expect_equal("production", production, "production")

    project.write("Dockerfile", web_dockerfile("preview", port=8000))
    try:
        # These nodes order no certificates.
        expect_equal("the output", as_ci("mesita preview up"), f"http://{HOST}")
        eventually(expect_pages)
        as_ci("mesita ps")
        as_ci("mesita logs")
        if project.attempt(f"MESITA_TOKEN={token} mesita restart /shop/web").code == 0:
            raise CheckFailed("the preview token has restarted production")
    finally:
        as_ci("mesita preview down")
    expect_equal("the previews", project.query("preview ls")["previews"], [])


ROWS = [
    Row(
        "guides/preview-environments#create-a-preview",
        check_preview,
        dict.fromkeys(LAPTOP_SETTINGS, "Previews need a cluster of nodes."),
    )
]
