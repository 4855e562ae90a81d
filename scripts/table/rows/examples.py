"""The folders of `examples` with a compose file. The commands come from their READMEs."""

import importlib.util
import re
import shlex
import shutil
import sys
from functools import partial
from pathlib import Path

from ..cell import Cell
from ..columns import Setting
from ..commands import Output
from ..expect import eventually, expect_equal, expect_in
from ..projects import CURL, Project
from ..results import CannotRun, CheckFailed
from ..row import Row
from .databases import POSTGRES, REDIS, Database, only_primary

# Each test of an example starts its own copy of the project, and waits for elections.
PYTEST_TIMEOUT_SECONDS = 1800


def copy_example(cell: Cell, *images: str) -> Project:
    project = cell.open_project(*images)
    generated = shutil.ignore_patterns("target", "mesita-report", "__pycache__", ".env")
    shutil.copytree(cell.source.page.parent, project.folder, ignore=generated, dirs_exist_ok=True)
    return project


def run_pytest(cell: Cell, project: Project, beginning: str) -> Output:
    """Runs a command of the README with the plugin of this checkout, which the wheel would install."""
    pytest = importlib.util.find_spec("pytest")
    if pytest is None or pytest.origin is None:
        raise CannotRun(f"needs pytest for {sys.executable}")
    modules = f"{cell.hosts.paths.root / 'src/python'}:{Path(pytest.origin).parents[1]}"
    variables = [
        f"PYTHONPATH={modules}",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1",
        "PYTHONDONTWRITEBYTECODE=1",
    ]
    words = [
        "env",
        *variables,
        "MESITA_BIN=mesita",
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "mesita.pytest_plugin",
    ]
    line = f'pytest() {{ {shlex.join(words)} "$@"; }}; {cell.source.command(beginning)}'
    return project.spawn(line).finish(PYTEST_TIMEOUT_SECONDS)


def expect_all_passed(output: Output) -> None:
    """Fails also if pytest has skipped a test."""
    summary = output.checked().stdout.splitlines()[-1]
    if not re.search(r"= \d+ passed in ", summary):
        raise CheckFailed(f"not all tests have passed: {summary}")


def check_resilience(cell: Cell) -> None:
    """The shop passes its smoke test. Its own test finds the first bug, and passes with the fix."""
    project = copy_example(cell, "busybox")
    if cell.setting is Setting.TEST:
        with_bug = run_pytest(cell, project, "pytest")
        expect_equal("the exit code of pytest without the fix", with_bug.code, 1)
        expect_in("the failure without the fix", with_bug.stdout, "timed out")
        expect_all_passed(run_pytest(cell, project, "FIX=timeout pytest"))
        return
    project.start()
    expect_equal("the page", project.get("web", 8000), "in stock: 3")
    variables = f"MESITA_SERVICE_WEB_8000={project.address('web', 8000)} MESITA_TRIAL_DIR=."
    project.run(f"{variables} ./check.sh")
    expect_in("the invariant", project.run(f"{variables} ./invariant.sh"), "the order is shipped")


def check_failover(database: Database, images: tuple[str, ...], cell: Cell) -> None:
    """The first request succeeds, one replica is the primary, and the notes outlive its loss."""
    project = copy_example(cell, *images)
    if cell.setting is Setting.TEST:
        expect_all_passed(run_pytest(cell, project, "pytest"))
        return
    write = cell.source.command("curl -X POST localhost:8000/hello")
    read = cell.source.command("curl localhost:8000")

    def request(command: str) -> set[str]:
        command = command.replace("localhost:8000", project.address("web", 8000))
        return set(project.run(command.replace("curl", CURL, 1)).split())

    project.start()
    request(write)
    expect_equal("the notes", request(read), {"hello"})
    primary = only_primary(project, database)
    with project.without(primary):
        eventually(lambda: request(write.replace("hello", "again")))
        expect_equal(
            "the notes after the loss of the primary",
            eventually(lambda: request(read)),
            {"hello", "again"},
        )
    eventually(lambda: only_primary(project, database))
    expect_equal(
        "the notes after its return", eventually(lambda: request(read)), {"hello", "again"}
    )


ROWS = [
    Row("examples/resilience", check_resilience),
    Row("examples/redis-ha", partial(check_failover, REDIS, ("redis:7", "python:3.11"))),
    # The image takes the place of the README's `docker build`, which needs a registry.
    Row("examples/postgres-ha", partial(check_failover, POSTGRES, ("patroni:3",))),
]
