"""The pages of docs/getting-started."""

import shlex

from ..cell import Cell
from ..columns import LAPTOP_SETTINGS, NODE_SETTINGS, Setting
from ..commands import Process
from ..console import Step, expect_as_shown, read_steps
from ..expect import expect_equal, expect_in, require_programs
from ..images import id_in_engine
from ..lab import host_variables, require_hosts
from ..markdown import read_blocks
from ..projects import Project
from ..results import CannotRun, CheckFailed
from ..row import Row

# A tutorial for servers deploys several times, and waits for certificates, backups and elections.
TUTORIAL_TIMEOUT_SECONDS = 1800


def save_files(cell: Cell, project: Project) -> None:
    for block in read_blocks(cell.source.page.read_text()):
        if block.file_name is not None:
            project.write(block.file_name, block.text)


def follow(cell: Cell, project: Project, steps: list[Step]) -> None:
    if not steps:
        raise CheckFailed(f"{cell.source.page.name} has no commands")
    examples = shlex.quote(str(cell.hosts.paths.root / "examples"))
    for step in steps:
        expect_as_shown(step, project.attempt(f"EXAMPLES={examples}; {step.command}"))


def check_install(cell: Cell) -> None:
    """`mesita doctor` finds nothing broken on a new machine. The checks `packages` and `server` install the packages."""
    project = cell.open_project()
    host = "one" if cell.setting in NODE_SETTINGS else "client"
    expect_in("the findings", project.lab.run(host, "mesita doctor").stdout.lower(), "docker")


def check_laptop(cell: Cell) -> None:
    """With `up -d`, each command prints what the page shows. In the other settings, its file gives the same answers."""
    require_programs("wget")
    project = cell.open_project("busybox", name="shop")
    save_files(cell, project)
    if cell.setting is Setting.UP:
        follow(cell, project, read_steps(cell.source.page.read_text()))
        return
    project.start()
    port = 80 if cell.setting is Setting.TEST else 8000
    expect_equal("the page", project.get("web", port), "in stock: 3")
    expect_in("the log", project.run("mesita logs stock"), "stock is open")
    expect_equal("the volume", project.inside("stock", "cat /data/count"), "3")


def check_framework(cell: Cell) -> None:
    """After the start of the cluster, each command prints what the page shows."""
    require_programs("python3")
    project = cell.open_project()
    project.start()
    save_files(cell, project)
    start, *steps = read_steps(cell.source.page.read_text())
    expect_equal("the first command", start.command, "mesita dev")
    follow(cell, project, steps)


def follow_on_servers(cell: Cell, programs: tuple[str, ...], images: tuple[str, ...]) -> None:
    """Runs scripts/labs/tutorial.sh, which makes its own hosts, because the page begins with empty servers."""
    store = cell.hosts.column.store
    require_hosts(store)
    require_programs("jq", "openssl", "pebble", "weed", *programs)
    for image in images:
        if id_in_engine(image) is None:
            raise CannotRun(f"needs the image {image}")
    cell.hosts.close()
    variables = host_variables(store, cell.log.with_suffix(".hosts"))
    variables["MESITA_BIN"] = str(cell.hosts.paths.program)
    words = [str(cell.hosts.paths.root / "scripts/labs/tutorial.sh"), cell.source.page.stem]
    output = (
        Process("tutorial.sh", words, variables, cell.log)
        .finish(TUTORIAL_TIMEOUT_SECONDS)
        .checked()
    )
    expect_in("the last line", output.stdout.splitlines()[-1], "the tutorial has passed")


def check_one_server(cell: Cell) -> None:
    follow_on_servers(cell, ("ssh", "sshd"), ("postgres:15", "python:3.11"))


def check_servers(cell: Cell) -> None:
    follow_on_servers(cell, (), ("patroni:3",))


NEEDS_SERVERS = dict.fromkeys(
    LAPTOP_SETTINGS, "The page sets up servers, with certificates and backups."
)
ROWS = [
    Row(
        "getting-started/install",
        check_install,
        dict.fromkeys(
            (Setting.TEST, Setting.DEV), "The page starts no cluster; `up -d` stands for a laptop."
        ),
    ),
    Row("getting-started/laptop", check_laptop),
    Row(
        "getting-started/framework",
        check_framework,
        dict.fromkeys(
            (Setting.TEST, Setting.UP),
            "The page has no compose project, and starts its cluster with `dev`.",
        )
        | dict.fromkeys(
            NODE_SETTINGS,
            "The page's scheduler has neither TLS nor a token, which nodes ask of a client elsewhere.",
        ),
    ),
    Row(
        "getting-started/one-server",
        check_one_server,
        NEEDS_SERVERS
        | {
            Setting.THREE_NODES: "The page begins with one node; that cell follows it until it has three."
        },
    ),
    Row(
        "getting-started/servers",
        check_servers,
        NEEDS_SERVERS
        | {Setting.ONE_NODE: "The page needs three servers, and cuts the power of one."},
    ),
]
