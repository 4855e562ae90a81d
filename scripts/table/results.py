"""The result of a cell, the errors that lead to it, and the file that keeps results between runs."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import NamedTuple

from .columns import Column, Setting, Store

EXIT_FAILED = 1
EXIT_USAGE = 2
EXIT_INCOMPLETE = 3


class CheckFailed(Exception):
    """mesita has not done what the text promises."""


class CannotRun(Exception):
    """This machine lacks something that the cell needs."""


class Outcome(Enum):
    HOLDS = "holds"
    FAILS = "FAILS"
    DOES_NOT_APPLY = "does not apply"
    COULD_NOT_RUN = "could not run"


@dataclass(frozen=True)
class Result:
    outcome: Outcome
    reason: str = ""
    seconds: int = 0


class Position(NamedTuple):
    row: str
    column: Column


Results = dict[Position, Result]


def exit_code(results: Iterable[Result]) -> int:
    """Returns 0 only if a cell holds, and each other one holds or does not apply."""
    outcomes = {result.outcome for result in results}
    if Outcome.FAILS in outcomes:
        return EXIT_FAILED
    if Outcome.COULD_NOT_RUN in outcomes or Outcome.HOLDS not in outcomes:
        return EXIT_INCOMPLETE
    return 0


def save(results: Results, file: Path) -> None:
    entries = [
        {
            "row": position.row,
            "store": position.column.store.value,
            "setting": position.column.setting.value,
            "outcome": result.outcome.value,
            "reason": result.reason,
            "seconds": result.seconds,
        }
        for position, result in results.items()
    ]
    # An interrupted write must not lose the earlier results.
    draft = file.with_name(file.name + ".new")
    draft.write_text(json.dumps(entries, indent=1))
    draft.replace(file)


def load(file: Path) -> Results:
    """Returns no results for a missing file, and raises ValueError for a damaged one."""
    if not file.exists():
        return {}
    results = {}
    try:
        for entry in json.loads(file.read_text()):
            column = Column(Store(entry["store"]), Setting(entry["setting"]))
            result = Result(Outcome(entry["outcome"]), entry["reason"], entry["seconds"])
            results[Position(entry["row"], column)] = result
    except (KeyError, TypeError, ValueError) as error:
        raise ValueError(f"{file} is not a file of results: {error}") from error
    return results
