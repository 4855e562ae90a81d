"""Tests scripts/lib/check-runner.sh with small checks in a repository of their own."""

import os
import shlex
import signal
import subprocess
from pathlib import Path

import pytest

RUNNER = Path(__file__).resolve().parents[2] / "scripts/lib/check-runner.sh"
TIMEOUT_SECONDS = 60
COMMIT = "git -c user.name=test -c user.email=test@example.org commit --quiet --allow-empty --message test"


class Repository:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.script = f"set -euo pipefail; . {shlex.quote(str(RUNNER))}\n"
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder)}
        self.shell(f"git init --quiet; mkdir target; echo target >.gitignore; git add .; {COMMIT}")

    def shell(self, command: str) -> None:
        subprocess.run(["bash", "-ec", command], cwd=self.folder, env=self.environment, check=True)

    def check(self, name: str, command: str = "true", needs: str = "") -> None:
        self.script += shlex.join(["check", name, needs, f"echo {name} >>target/ran; {command}"]) + "\n"

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        (self.folder / "target/ran").write_text("")
        command = ["env", "--default-signal", "bash", "-c", self.script + 'run_checks "$@"', "checks", *arguments]
        return subprocess.Popen(command, cwd=self.folder, env=self.environment, stdout=subprocess.PIPE, text=True)

    def finish(self, runner: subprocess.Popen[str]) -> tuple[int, list[str]]:
        """Reads the table, and returns the exit code and the checks that ran."""
        lines = runner.communicate(timeout=TIMEOUT_SECONDS)[0].splitlines()
        rows = [[cell.strip() for cell in line.split("|")] for line in lines[2:] if line.startswith("|")]
        self.results = {row[1]: row[2] for row in rows}
        self.logs = {row[1]: self.folder / row[4] for row in rows}
        return runner.returncode, (self.folder / "target/ran").read_text().split()

    def run(self, *arguments: str) -> tuple[int, list[str]]:
        return self.finish(self.start(*arguments))


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    return Repository(tmp_path)


def test_a_failure_stops_only_its_check_and_runs_again(repository: Repository) -> None:
    repository.check("bad", "cat target/mended | sort; true")
    repository.check("good")
    assert repository.run() == (1, ["bad", "good"])
    assert repository.results == {"bad": "FAILED: exit 1", "good": "passed"}
    first_log = repository.logs["bad"]
    repository.shell("touch target/mended")
    assert repository.run("--table") == (1, [])
    assert repository.run() == (0, ["bad"])
    assert "No such file" in first_log.read_text()
    assert repository.run() == (0, [])
    assert repository.run("--again") == (0, ["bad", "good"])


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_an_interrupted_check_cleans_up_and_does_not_pass(repository: Repository, number: int) -> None:
    waits = f"import os, time; os.kill($PPID, {int(number)}); time.sleep({2 * TIMEOUT_SECONDS})"
    repository.check("first")
    repository.check("long", f"""trap 'touch target/clean; exit 0' INT; [ -e target/clean ] || python3 -c "{waits}" """)
    repository.check("last")
    assert repository.run() == (1, ["first", "long"])
    assert repository.results == {"first": "passed", "long": "unfinished", "last": "not run"}
    assert repository.run() == (0, ["long", "last"])


def test_a_killed_runner_leaves_no_earlier_pass(repository: Repository) -> None:
    repository.check("one", "if rm target/kill; then kill -9 $PPID; fi")
    assert repository.run() == (0, ["one"])
    repository.shell("touch target/kill")
    assert repository.run("--again") == (-signal.SIGKILL, ["one"])
    assert repository.run() == (0, ["one"])


def test_results_belong_to_a_commit(repository: Repository) -> None:
    repository.check("one")
    assert repository.run() == (0, ["one"])
    repository.shell("touch new")
    assert repository.run() == (1, ["one"])
    repository.shell("rm new")
    assert repository.run() == (0, [])
    repository.shell(COMMIT)
    assert repository.run() == (0, ["one"])


@pytest.mark.parametrize("change", ["echo more >>.gitignore", COMMIT])
def test_a_check_does_not_count_if_the_tree_changes_meanwhile(repository: Repository, change: str) -> None:
    repository.check("one", change)
    assert repository.run() == (1, ["one"])
    assert repository.results["one"].startswith("not counted")


def test_another_program_repeats_the_checks_that_use_it(repository: Repository) -> None:
    repository.check("source", '[ -z "${MESITA_BIN:-}" ]')
    repository.check("program", 'cd /; grep good "$MESITA_BIN"', needs="mesita")
    repository.environment["MESITA_BIN"] = "target/program"
    repository.shell("echo good >target/program")
    assert repository.run() == (0, ["source", "program"])
    assert repository.run() == (0, [])
    repository.shell("echo bad >target/program")
    assert repository.run() == (1, ["program"])


def test_a_skipped_check_says_what_it_needs(repository: Repository) -> None:
    repository.check("one", needs="git no-such-program variable=CASES")
    assert repository.run() == (3, [])
    assert repository.results == {"one": "skipped: needs no-such-program, variable CASES"}


def test_names_choose_checks_and_groups(repository: Repository) -> None:
    for name in ["seeds-1", "seeds-10", "other"]:
        repository.check(name)
    assert repository.run("other", "seed") == (2, [])
    assert repository.run("seeds-1") == (0, ["seeds-1"])
    assert repository.run("--again", "seeds", "seeds-1") == (0, ["seeds-1", "seeds-10"])
