"""Tests how the table runs commands and waits, and that its hosts leave nothing behind."""

import os
import subprocess
import sys
import uuid
from pathlib import Path

import pytest
from table import commands, stand_ins
from table.cli import ROOT, main
from table.columns import Store
from table.commands import Process
from table.expect import eventually, expect_equal, expect_warnings, require_programs
from table.lab import CLIENT, Lab, host_variables, require_hosts, wait_for_line
from table.results import CannotRun, CheckFailed


@pytest.fixture
def start(tmp_path):
    processes = []

    def start_line(line):
        variables = {"PATH": os.environ["PATH"]}
        processes.append(Process("the command", ["bash", "-c", line], variables, tmp_path / "log"))
        return processes[-1]

    yield start_line
    for process in processes:
        process.interrupt()


@pytest.fixture
def run_id(monkeypatch):
    try:
        require_hosts(Store.CLASSIC)
    except CannotRun as missing:
        if os.environ.get("MESITA_REQUIRE_ROOT"):
            raise
        pytest.skip(str(missing))
    name = uuid.uuid4().hex[:8]
    monkeypatch.setenv("MESITA_RUN_ID", name)
    return name


def expect_no_leftovers(run_id):
    variables = {name: value for name, value in os.environ.items() if name != "MESITA_RUN_ID"}
    command = [ROOT / "scripts/test-tools/leftovers.sh", run_id]
    found = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    expect_equal("the leftovers", found.stdout, f"0 left behind by run {run_id}\n")


def test_a_failed_command_is_quoted_and_logged(start, tmp_path):
    output = start("echo progress; echo 'no primary' >&2; exit 4").finish()
    with pytest.raises(CheckFailed, match="`the command` has exited with 4: no primary$"):
        output.checked()
    assert "progress\nno primary\n" in (tmp_path / "log").read_text()


def test_a_command_that_hangs_fails_and_may_clean_up(start):
    process = start("trap 'echo cleaned; exit' INT; echo ready; while :; do sleep 0.1; done")
    wait_for_line(process, "ready")
    with pytest.raises(CheckFailed, match="has not ended within"):
        process.finish(timeout_seconds=0)
    assert process.text() == "ready\ncleaned\n"


def test_a_command_that_ignores_the_interrupt_is_killed(start, monkeypatch):
    monkeypatch.setattr(commands, "INTERRUPT_TIMEOUT_SECONDS", 0)
    process = start("trap '' INT; echo ready; exec sleep infinity")
    wait_for_line(process, "ready")
    assert process.interrupt().code == -9


def test_a_daemon_that_keeps_the_output_open_does_not_block(start):
    daemon = int(start("sleep infinity & echo $!").finish().stdout)
    os.kill(daemon, 9)


@pytest.mark.parametrize(
    ("line", "message"), [("exit 3", "exited with 3"), ("true", "has ended before")]
)
def test_the_wait_for_a_line_ends_with_the_command(start, line, message):
    with pytest.raises(CheckFailed, match=message):
        wait_for_line(start(line), "ready")


def test_a_wait_reports_the_last_failure():
    with pytest.raises(CheckFailed, match="still after 0 s: primaries: expected 1, found 3"):
        eventually(lambda: expect_equal("primaries", 3, 1), timeout_seconds=0)


def test_a_wait_does_not_retry_a_mistake_of_the_check():
    with pytest.raises(KeyError):
        eventually(lambda: {}["role"])


def test_only_an_unreachable_registry_excuses_the_warning_about_a_local_image():
    warning = "warning: the release uses the local image web:latest, which may be outdated, because "
    unreachable = warning + "connect: network is unreachable\n"
    expect_warnings(unreachable, [], has_containerd_store=True)
    with pytest.raises(CheckFailed):
        expect_warnings(unreachable, [])
    with pytest.raises(CheckFailed):
        expect_warnings(warning + "access was denied\n", [], has_containerd_store=True)


def test_a_warning_fails():
    with pytest.raises(CheckFailed, match="has no effect"):
        expect_warnings("deployed\nwarning: compose.yaml:3:5: `shedule` has no effect\n", [])


def test_missing_programs_are_named():
    with pytest.raises(CannotRun, match="needs no-such-program on"):
        require_programs("sh", "no-such-program")


def test_no_variable_leads_the_hosts_to_another_cluster(monkeypatch, tmp_path):
    names = {"MESITA_ADDR", "MESITA_CONTEXT", "DOCKER_HOST", "COMPOSE_FILE", "http_proxy", "FIX"}
    for name in names:
        monkeypatch.setenv(name, "value")
    assert names.isdisjoint(host_variables(Store.CLASSIC, tmp_path))


def test_a_failed_download_leaves_no_stand_in(monkeypatch, tmp_path):
    apt = tmp_path / "apt-get"
    apt.write_text("#!/bin/sh\nexit 100\n")
    apt.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(stand_ins, "STAND_INS", {"redis:7": stand_ins.STAND_INS["redis:7"]})
    assert main(["--make-images"], root=tmp_path) == 1
    assert list((tmp_path / "target/table/images").iterdir()) == []


def test_a_killed_runner_leaves_no_hosts(run_id, tmp_path):
    script = f"""
from pathlib import Path
from table.columns import Store
from table.lab import CLIENT, Lab
lab = Lab(Path({sys.executable!r}), Store.CLASSIC, [CLIENT], Path({str(tmp_path / "log")!r}))
print(lab.work, flush=True)
input()
"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(
        [sys.executable, "-c", script], cwd=ROOT / "scripts", text=True, **pipes
    ) as runner:
        work = Path(runner.stdout.readline().strip())
        has_engine = (work / CLIENT / "docker.sock").exists()
        runner.kill()
    assert has_engine
    eventually(lambda: expect_no_leftovers(run_id))


def test_hosts_that_do_not_start_cannot_run_and_leave_nothing(run_id, tmp_path):
    with pytest.raises(CannotRun, match="the hosts do not start"):
        Lab(tmp_path / "no-such-program", Store.CLASSIC, [CLIENT], tmp_path / "log")
    expect_no_leftovers(run_id)
