"""Checks the paths that a move of a script breaks. CI runs few of the scripts, so it would not notice otherwise."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

# A path that starts at the root of the repository. Other folders called `scripts`, as in a wheel, do not match.
SCRIPT_PATH = re.compile(r"(?:(?<![\w$/-])|\./|\$PWD/|\$root/)(scripts/[\w./-]*\w)")
PLACEHOLDER = "scripts/packaging/licenses/CRATE.txt"
RELATIVE_PATH = re.compile(r'\$\(dirname "\$0"\)/([\w./-]+)')


def find(pattern: re.Pattern[str], *pathspecs: str) -> Iterator[tuple[str, str]]:
    """Yields the file and the first group of each match in the tracked text files."""
    command = ["git", "grep", "-I", "--files-with-matches", "--null", "", "--", *pathspecs]
    files = subprocess.check_output(command, cwd=ROOT, text=True)
    for file in files.rstrip("\0").split("\0"):
        for path in pattern.findall((ROOT / file).read_text(encoding="utf-8", errors="replace")):
            yield file, path


def test_each_script_that_the_repository_names_exists() -> None:
    named = set(find(SCRIPT_PATH, "."))
    assert ("README.md", "scripts/test.sh") in named
    missing = [f"{file}: {path}" for file, path in named if path != PLACEHOLDER and not (ROOT / path).exists()]
    assert not missing, "\n".join(sorted(missing))


def test_each_path_relative_to_a_script_leads_to_the_root_or_to_a_file() -> None:
    named = set(find(RELATIVE_PATH, "scripts", ".ci"))
    assert ("scripts/test.sh", "..") in named
    wrong = []
    for file, path in named:
        # A fresh clone has no `target`, so only the way to it counts.
        destination = ((ROOT / file).parent / path.partition("/target/")[0]).resolve()
        if destination != ROOT and not destination.is_file():
            wrong.append(f"{file}: {path}")
    assert not wrong, "\n".join(sorted(wrong))
