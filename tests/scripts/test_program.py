"""Tests scripts/lib/program.sh, with a script in place of the compiler."""

import os
import platform
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LIBRARY = ROOT / "scripts/lib/program.sh"


def choose(target: Path, compiler: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Prints the program that a child of a benchmark script would measure."""
    versions = dict(re.findall(r"^(ZIG\w*)_VERSION=(.*)$", LIBRARY.read_text(), re.MULTILINE))
    tool = target / f"release-tools/zigbuild-{versions['ZIGBUILD']}-zig-{versions['ZIG']}/bin/cargo-zigbuild"
    tool.parent.mkdir(parents=True)
    tool.write_text(f"#!/bin/sh\n{compiler}\n")
    tool.chmod(0o755)
    environment = {**os.environ, "CARGO_TARGET_DIR": str(target), "MESITA_BIN": "", **variables}
    script = f'set -euo pipefail; . "{LIBRARY}"; choose_measured_program; printenv MESITA_BIN'
    return subprocess.run(["bash", "-c", script], cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def earlier_program(target: Path) -> Path:
    program = target / f"{platform.machine()}-unknown-linux-gnu/dist/mesita"
    program.parent.mkdir(parents=True)
    program.write_text("earlier")
    return program


def test_the_program_is_built_again_before_it_is_measured(tmp_path: Path) -> None:
    program = earlier_program(tmp_path)
    result = choose(tmp_path, f'echo new >"{program}"')
    assert result.stdout == f"{program.resolve()}\n", result.stderr
    assert program.read_text() == "new\n"


def test_an_earlier_program_is_not_measured_after_a_failed_build(tmp_path: Path) -> None:
    earlier_program(tmp_path)
    result = choose(tmp_path, "exit 101")
    assert (result.returncode, result.stdout) == (101, "")


def test_a_named_program_needs_no_build(tmp_path: Path) -> None:
    result = choose(tmp_path, "exit 101", MESITA_BIN="scripts/bench.sh")
    assert result.stdout == f"{ROOT}/scripts/bench.sh\n", result.stderr


def test_a_named_program_must_exist(tmp_path: Path) -> None:
    earlier_program(tmp_path)
    result = choose(tmp_path, "true", MESITA_BIN="no-such-program")
    assert (result.returncode, result.stdout) == (1, "")
    assert "no-such-program" in result.stderr
