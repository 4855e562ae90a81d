"""The blocks of the guide about ingress rules."""

from collections.abc import Mapping

from ..cell import Cell
from ..expect import eventually, expect_equal, expect_in
from ..projects import CURL, Project
from ..results import CheckFailed
from ..row import Row
from .services import (
    ALICE,
    ALICE_HTPASSWD,
    NO_INGRESS_IN_TESTS,
    build_image,
    status_of,
    web_dockerfile,
)

SHOP = "--header 'Host: shop.example.com'"
# Stands in for oauth2-proxy: it approves the requests that have a session cookie.
AUTH_SCRIPT = r"""
answer='302 Found\r\nLocation: /oauth2/start'
while read -r line && [ ${#line} -gt 1 ]; do
    case $line in *session=alice*) answer='202 Accepted\r\nX-Auth-Request-User: alice' ;; esac
done
printf "HTTP/1.1 $answer\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
"""
# Adds the page /cgi-bin/env, which lists the request's headers as CGI variables.
ENV_PAGE = (
    "RUN mkdir /www/cgi-bin && cd /www/cgi-bin && "
    "printf '#!/bin/sh\\necho Content-Type: text/plain\\necho Server: busybox\\necho\\nenv\\n' >env && chmod +x env\n"
)


def open_shop(cell: Cell, additions: Mapping[str, object] | None = None) -> Project:
    project = cell.open_project("busybox")
    build_image(project, "shop-web", web_dockerfile("web") + ENV_PAGE)
    project.write_compose(cell.source.yaml, {"services": additions or {}})
    return project


def start(project: Project, request: str, path: str = "/") -> list[str]:
    """Returns the URL of each ingress, once all of them serve this request."""
    project.start()
    urls = [f"http://{address}" for address in project.ingress_addresses()]
    # The services have no health check, so they count as healthy before they listen.
    eventually(lambda: [project.run(f"{CURL} {request} {url}{path}") for url in urls])
    return urls


def check_password(cell: Cell) -> None:
    """Only the right password reaches `/admin`, which the service does not have. Other spellings are rejected."""
    project = open_shop(cell)
    project.write("users.htpasswd", ALICE_HTPASSWD)
    for url in start(project, SHOP):
        requests = {
            f"{url}/admin": "401",
            f"--user alice:wrong {url}/admin": "401",
            f"--user {ALICE} {url}/admin": "404",
            f"{url}/%61dmin": "400",
        }
        for request, status in requests.items():
            expect_equal(f"the status of {request}", status_of(project, f"{SHOP} {request}"), status)


def check_single_sign_on(cell: Cell) -> None:
    """A client without a session is sent to the login. With one, the service gets the user and no forged identity."""
    auth = {
        "image": "busybox",
        "init": True,
        "command": "nc -ll -p 4180 -e sh /auth.sh",
        "volumes": ["./auth.sh:/auth.sh:ro"],
    }
    project = open_shop(cell, {"auth": auth})
    project.write("auth.sh", AUTH_SCRIPT)
    project.write("oauth2-proxy.cfg", "unused")
    session = f"{SHOP} --cookie session=alice"
    forged = "--header 'X-Auth-Request-Email: forged'"
    for url in start(project, session):
        expect_equal("the status without a session", status_of(project, f"{SHOP} {url}/"), "302")
        received = project.run(f"{CURL} {session} {forged} {url}/cgi-bin/env")
        expect_in("the request", received, "HTTP_X_AUTH_REQUEST_USER=alice")
        if "forged" in received:
            raise CheckFailed(f"the service has received a forged identity: {received}")


def check_client_limits(cell: Cell) -> None:
    """The client is not in the allowlist. Each node admits a burst of five logins, and soon rejects more."""
    project = open_shop(cell)
    for url in start(project, SHOP):
        expect_equal("the status of /admin", status_of(project, f"{SHOP} {url}/admin"), "403")
        statuses = status_of(project, f"{SHOP} '{url}/login?[1-20]'").split()
        expect_equal("the first logins", statuses[:5], ["404"] * 5)
        expect_in("the later logins", " ".join(statuses[5:]), "429")


def check_redirects(cell: Cell) -> None:
    """Both redirects keep the rest of the path and the query."""
    project = open_shop(cell)
    redirects = {
        ("www.example.com", "/first?page=2"): ("308", "https://example.com/first?page=2"),
        ("example.com", "/blog/first?page=2"): ("301", "/news/first?page=2"),
    }
    for url in start(project, "--header 'Host: example.com'"):
        for (host, path), (status, location) in redirects.items():
            response = project.run(f"{CURL} --include --header 'Host: {host}' '{url}{path}'").lower()
            expect_in(f"the redirect of {host}{path}", response, f"http/1.1 {status}")
            expect_in(f"the redirect of {host}{path}", response, f"location: {location}")


def check_changes(cell: Cell) -> None:
    """The prefix is stripped, headers are set and removed, the response is compressed, and a large body is rejected."""
    project = cell.open_project("busybox")
    build_image(project, "shop-api", web_dockerfile("api", port=8000) + ENV_PAGE)
    project.write_compose(cell.source.yaml, {"services": {}})
    project.run("head -c 11M /dev/zero >large")
    for url in start(project, SHOP, "/api/cgi-bin/env"):
        request = f"{SHOP} {url}/api/cgi-bin/env"
        response = project.run(f"{CURL} --include --compressed {request}").lower()
        for part in (
            "http_x_forwarded_prefix=/api",
            "http_x_tenant=shop",
            "strict-transport-security: max-age=31536000",
            "content-encoding: ",
        ):
            expect_in("the response", response, part)
        if "server: " in response:
            raise CheckFailed(f"the response still has a Server header: {response}")
        expect_equal("the upload", status_of(project, f"--data-binary @large {request}"), "413")


ROWS = [
    Row(f"guides/ingress-rules#{anchor}", check, NO_INGRESS_IN_TESTS)
    for anchor, check in (
        ("require-a-password", check_password),
        ("oauth2-proxy", check_single_sign_on),
        ("limit-addresses-and-request-rates", check_client_limits),
        ("redirect-hosts-and-paths", check_redirects),
        ("change-requests-and-responses", check_changes),
    )
]
