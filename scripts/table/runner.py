"""Runs the cells of a column, one after another, and turns their ends into results."""

import time
import traceback
from collections.abc import Iterator, Mapping, Sequence

from .cell import Cell, SharedHosts
from .results import CannotRun, CheckFailed, Outcome, Position, Result
from .row import Row
from .sources import Source


def run_column(
    rows: Sequence[Row], sources: Mapping[str, Source], hosts: SharedHosts
) -> Iterator[tuple[Position, Result]]:
    """Yields each result as soon as it is known. The caller closes the hosts."""
    for row in rows:
        position = Position(row.name, hosts.column)
        reason = row.does_not_apply.get(hosts.column.setting)
        if reason is not None:
            yield position, Result(Outcome.DOES_NOT_APPLY, reason)
        else:
            yield position, run_cell(row, Cell(sources[row.name], hosts))


def run_cell(row: Row, cell: Cell) -> Result:
    cell.log.parent.mkdir(parents=True, exist_ok=True)
    cell.log.write_text("")
    begun = time.monotonic()
    try:
        check_and_remove(row, cell)
    except CannotRun as missing:
        if cell.project is not None:
            cell.hosts.close()
        return Result(Outcome.COULD_NOT_RUN, str(missing))
    except Exception as error:  # noqa: BLE001 - Any error fails its cell, and the other cells still run.
        with cell.log.open("a") as log:
            traceback.print_exception(error, file=log)
        # What the cell has left behind must not fail the next one.
        cell.hosts.close()
        reason = str(error) if isinstance(error, CheckFailed) else repr(error)
        return Result(Outcome.FAILS, f"{reason} (log: {cell.log})", round(time.monotonic() - begun))
    return Result(Outcome.HOLDS, seconds=round(time.monotonic() - begun))


def check_and_remove(row: Row, cell: Cell) -> None:
    try:
        row.check(cell)
        if cell.project is not None:
            cell.project.remove()
    except Exception:
        if cell.project is not None:
            cell.project.describe()
        raise
    finally:
        if cell.project is not None:
            cell.project.end_processes()
