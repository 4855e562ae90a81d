"""Tests scripts/packaging/licenses.py."""

import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


def collect(folder: Path, package: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([ROOT / "scripts/packaging/licenses.py", package], cwd=folder, capture_output=True, text=True, check=False)


def test_all_linked_code_has_a_text() -> None:
    result = collect(ROOT, "mesita")
    assert result.returncode == 0, result.stderr
    for bundled in ["zstd/LICENSE", "LICENSE-BoringSSL", "third_party/fiat/LICENSE", "NOTICE.txt"]:
        assert f": {bundled}\n" in result.stdout
    assert "\nproptest " not in result.stdout


@pytest.mark.parametrize("expression", ["MIT", "Apache-2.0 AND ISC"])
def test_a_crate_without_a_text_is_an_error(tmp_path: Path, expression: str) -> None:
    manifests = {"bare": f'license = "{expression}"', "app": '[dependencies]\nbare.path = "../bare"'}
    for name, rest in manifests.items():
        (tmp_path / name / "src").mkdir(parents=True)
        (tmp_path / name / "src/lib.rs").touch()
        (tmp_path / name / "Cargo.toml").write_text(f'[package]\nname = "{name}"\nedition = "2024"\n{rest}\n')
    (tmp_path / "bare/LICENSE").write_text("../LICENSE")
    subprocess.run(["cargo", "generate-lockfile", "--offline"], cwd=tmp_path / "app", check=True)
    result = collect(tmp_path / "app", "app")
    assert (result.returncode, result.stdout) == (1, "")
    assert "bare has no licence text" in result.stderr
