"""Builds a tiny crate with the repository's settings for Cargo, and looks for the compiler's incremental cache."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

SETTINGS = Path(__file__).resolve().parents[2] / ".cargo"
OVERRIDES = ("CI", "CARGO_INCREMENTAL", "CARGO_TARGET_DIR", "RUSTC_WORKSPACE_WRAPPER")
MANIFEST = """
package = { name = "tiny", version = "0.1.0", edition = "2024" }
profile.dev.incremental = false
[workspace]
"""


@pytest.fixture
def crate(tmp_path):
    folder = tmp_path / "a checkout"
    shutil.copytree(SETTINGS, folder / ".cargo")
    (folder / "src").mkdir()
    (folder / "Cargo.toml").write_text(MANIFEST)
    return folder


def build(crate, value, flags=(), variables=None):
    (crate / "src/lib.rs").write_text(f"pub const VALUE: u8 = {value};")
    environment = {name: text for name, text in os.environ.items() if name not in OVERRIDES}
    environment.update(variables or {})
    command = ["cargo", "build", "--offline", *flags]
    return subprocess.run(command, cwd=crate, env=environment, capture_output=True, text=True, check=False)


def has_cache(crate):
    return any(crate.glob("target/*/incremental/tiny-*"))


def test_only_a_repeated_build_is_incremental(crate):
    assert build(crate, 1).returncode == 0
    assert not has_cache(crate)
    assert build(crate, 2).returncode == 0
    assert has_cache(crate)


@pytest.mark.parametrize(
    ("flags", "variables"),
    [(["--release"], {}), ([], {"CI": "true"}), ([], {"CARGO_INCREMENTAL": "0"})],
)
def test_some_builds_are_never_incremental(crate, flags, variables):
    for value in (1, 2):
        assert build(crate, value, flags, variables).returncode == 0
    assert not has_cache(crate)


def test_an_error_fails_the_first_build_and_the_next(crate):
    for value in ("true", "false"):
        failed = build(crate, value)
        assert failed.returncode != 0
        assert "mismatched types" in failed.stderr
