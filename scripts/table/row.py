"""A row: the check of one source, and the settings in which its text promises nothing."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field

from .cell import Cell
from .columns import Setting


@dataclass(frozen=True)
class Row:
    name: str
    """The name of its source."""
    check: Callable[[Cell], None]
    """Raises CheckFailed or CannotRun, unless the promise holds."""
    does_not_apply: Mapping[Setting, str] = field(default_factory=dict)
    """The reason for each setting in which the check does not run."""


def find_mismatches(rows: Sequence[Row], sources: Collection[str]) -> list[str]:
    """Returns a sentence for each source without a row, and for each row that can check nothing."""
    names = [row.name for row in rows]
    mismatches = [
        f"{name} has no row: add one in scripts/table/rows" for name in sources if name not in names
    ]
    for row in rows:
        if row.name not in sources:
            mismatches.append(
                f"the row {row.name} has no example, tutorial or block: rename or remove it"
            )
        if names.count(row.name) > 1:
            mismatches.append(f"{row.name} has several rows")
        if set(row.does_not_apply) == set(Setting):
            mismatches.append(f"the row {row.name} applies to no setting")
    return list(dict.fromkeys(mismatches))


def choose_rows(rows: Sequence[Row], words: Sequence[str]) -> list[Row]:
    """Returns the rows that the words name, alone or as a group. Raises ValueError for an unknown word."""
    if not words:
        return list(rows)
    for word in words:
        if not any(is_named(row, word) for row in rows):
            names = ", ".join(row.name for row in rows)
            raise ValueError(f"no row is called {word}; the rows are {names}")
    return [row for row in rows if any(is_named(row, word) for word in words)]


def is_named(row: Row, word: str) -> bool:
    return row.name == word or row.name.startswith((f"{word}/", f"{word}#"))
