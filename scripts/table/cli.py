"""The arguments and the exit code of `scripts/run_table.py`."""

import argparse
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from .cell import Paths, SharedHosts
from .columns import Column, Setting, Store
from .report import render
from .results import (
    EXIT_FAILED,
    EXIT_INCOMPLETE,
    EXIT_USAGE,
    Position,
    Results,
    exit_code,
    load,
    save,
)
from .row import Row, choose_rows, find_mismatches
from .rows import ROWS
from .runner import run_column
from .sources import find_sources
from .stand_ins import make_stand_ins

ROOT = Path(__file__).resolve().parents[2]
DESCRIPTION = """\
Tries each example, each tutorial and each YAML block of the guides in each setting, and prints the table.
It needs root and Docker. MESITA_BIN names the program (default: target/release/mesita), and
MESITA_DOCKERD_PATH a directory with dockerd 25 or newer and its containerd, for the containerd store."""
EXIT_CODES = """\
Exit codes: 0 if all chosen cells hold or do not apply; 1 if one fails, or if rows and manual differ;
2 for wrong arguments; 3 if a cell could not run or has not run, or if none applies."""


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=DESCRIPTION, epilog=EXIT_CODES)
    parser.add_argument(
        "rows",
        nargs="*",
        metavar="ROW",
        help="a row, or a group such as examples or guides/backups",
    )
    parser.add_argument(
        "--setting", action="append", choices=[one.value for one in Setting], help="can be repeated"
    )
    parser.add_argument(
        "--store", action="append", choices=[one.value for one in Store], help="can be repeated"
    )
    parser.add_argument(
        "--results", type=Path, metavar="FILE", help="add the results to those in this file"
    )
    parser.add_argument(
        "--print", action="store_true", help="run nothing, and print the results in that file"
    )
    parser.add_argument(
        "--make-images",
        action="store_true",
        help="only make stand-ins for the images of the examples",
    )
    parser.add_argument("--list", action="store_true", help="only print the names of the rows")
    return parser.parse_args(arguments)


def main(arguments: Sequence[str], all_rows: Sequence[Row] = ROWS, root: Path = ROOT) -> int:
    options = parse(arguments)
    program = Path(os.environ.get("MESITA_BIN") or root / "target/release/mesita").resolve()
    paths = Paths(
        root, program, images=root / "target/table/images", logs=root / "target/table/logs"
    )
    if options.make_images:
        return make_images(paths.images)
    try:
        sources = find_sources(root)
        rows = choose_rows(all_rows, options.rows)
        results = load(options.results) if options.results else {}
    except ValueError as error:
        return refuse(str(error), EXIT_USAGE)
    if mismatches := find_mismatches(all_rows, sources):
        return refuse("\n".join(mismatches), EXIT_FAILED)
    if options.list:
        print("\n".join(row.name for row in rows))
        return 0
    columns = choose_columns(options.store, options.setting)
    if options.print:
        return conclude(rows, columns, results)
    if not os.access(program, os.X_OK):
        return refuse(f"{program} is no program: build it, or set MESITA_BIN", EXIT_USAGE)

    # An interrupted run must not show an earlier result as its own.
    for position in positions(rows, columns):
        results.pop(position, None)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        for column in columns:
            with closing(SharedHosts(column, paths)) as hosts:
                for position, result in run_column(rows, sources, hosts):
                    print(
                        f"{column.name} {position.row}: {result.outcome.value} {result.reason}",
                        file=sys.stderr,
                    )
                    results[position] = result
                    if options.results:
                        save(results, options.results)
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
    return conclude(rows, columns, results)


def choose_columns(stores: Sequence[str] | None, settings: Sequence[str] | None) -> list[Column]:
    chosen_stores = [store for store in Store if not stores or store.value in stores]
    chosen_settings = [setting for setting in Setting if not settings or setting.value in settings]
    return [Column(store, setting) for store in chosen_stores for setting in chosen_settings]


def positions(rows: Sequence[Row], columns: Sequence[Column]) -> list[Position]:
    return [Position(row.name, column) for row in rows for column in columns]


def conclude(rows: Sequence[Row], columns: Sequence[Column], results: Results) -> int:
    print(render([row.name for row in rows], columns, results))
    chosen = positions(rows, columns)
    known = [results[position] for position in chosen if position in results]
    code = exit_code(known)
    if code == 0 and len(known) < len(chosen):
        return EXIT_INCOMPLETE
    return code


def make_images(folder: Path) -> int:
    try:
        make_stand_ins(folder)
    except subprocess.CalledProcessError as error:
        return refuse(
            f"{error}\nThe stand-ins need root, and current package lists of Debian 12.",
            EXIT_FAILED,
        )
    return 0


def refuse(message: str, code: int) -> int:
    print(message, file=sys.stderr)
    return code
