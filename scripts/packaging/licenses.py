#!/usr/bin/env python3
"""Prints the licence texts of the crates that a package links on this platform: licenses.py PACKAGE

It searches the whole source of each crate, so it also finds the licences of bundled code, as in ring and zstd-sys. For a crate
that was published without a text, it takes scripts/packaging/licenses/CRATE.txt, or else the Apache License if the crate offers that,
because this text names no copyright holder. Any other crate without a text is an error.
"""

import json
import re
import subprocess
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[1]
LICENSE_PATH = re.compile(r"licen[cs]e|copying", re.IGNORECASE)
NOTICE_NAME = re.compile(r"notice|copyright", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".py", ".sh", ".toml", ".yml", ".yaml"}
# A shorter file only names a licence, or another file. ISC, among the shortest licences, has about 730 characters.
MIN_TEXT_LENGTH = 500
INTRODUCTION = """The program contains the following crates, with the code that they bundle. Where a crate or its bundled code offers a
choice of licences, all texts are here, and the program uses it under a permissive one. Each text follows the names of the
files that have it.
"""


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str
    license: str
    folder: Path


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_crates(package: str) -> list[Crate]:
    # `cargo metadata` unites the features of all members and their tests, so only `cargo tree` knows what is linked.
    tree = output("cargo", "tree", "--locked", "--package", package, "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    host = output("rustc", "--print=host-tuple").strip()
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host))
    return sorted(
        Crate(one["name"], one["version"], one["license"] or "see its text", Path(one["manifest_path"]).parent)
        for one in metadata["packages"]
        if (one["name"], f"v{one['version']}") in linked and one["id"] not in metadata["workspace_members"]
    )


def license_texts(crate: Crate) -> dict[str, str]:
    """Returns the licences and notices by their paths, or nothing if the crate's own licence is not among them."""
    texts, has_license = {}, False
    for path in sorted(crate.folder.rglob("*")):
        name = path.relative_to(crate.folder)
        is_wanted = LICENSE_PATH.search(str(name)) or NOTICE_NAME.match(path.name)
        if is_wanted and path.is_file() and path.suffix not in SOURCE_SUFFIXES:
            text = texts[str(name)] = path.read_text(encoding="utf-8", errors="replace")
            has_license |= bool(LICENSE_PATH.search(name.parts[0])) and len(text) >= MIN_TEXT_LENGTH
    if has_license:
        return texts
    supplied = SCRIPTS / "packaging/licenses" / f"{crate.name}.txt"
    if supplied.exists():
        return texts | {crate.license: supplied.read_text(encoding="utf-8")}
    if " AND " not in crate.license and "Apache-2.0" in re.split(r" OR | ?/ ?", crate.license):
        return texts | {"Apache-2.0": (SCRIPTS.parent / "LICENSE").read_text(encoding="utf-8")}
    return {}


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    crates = {crate: license_texts(crate) for crate in linked_crates(sys.argv[1])}
    if missing := [crate.name for crate, texts in crates.items() if not texts]:
        sys.exit("\n".join(f"{name} has no licence text: put it into scripts/packaging/licenses/{name}.txt" for name in missing))
    print(INTRODUCTION)
    files_by_text = defaultdict(list)
    for crate, texts in crates.items():
        print(f"{crate.name} {crate.version} ({crate.license})")
        for name, text in texts.items():
            files_by_text[text.strip("\n")].append(f"{crate.name} {crate.version}: {name}")
    for text, files in files_by_text.items():
        print("", "=" * 80, *files, "-" * 80, text, sep="\n")


if __name__ == "__main__":
    main()
