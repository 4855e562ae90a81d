"""Prints results as Markdown: a table for each image store, and below them the reasons."""

from collections import Counter
from collections.abc import Sequence

from .columns import HEADINGS, Column, Store
from .results import Outcome, Position, Result, Results


def render(rows: Sequence[str], columns: Sequence[Column], results: Results) -> str:
    reasons: list[str] = []
    lines = []
    for store in Store:
        shown = [column for column in columns if column.store is store]
        if not shown:
            continue
        table = [[f"{store.value} image store", *(HEADINGS[column.setting] for column in shown)]]
        for row in rows:
            table.append(
                [row, *(describe(results.get(Position(row, column)), reasons) for column in shown)]
            )
        lines += [*align(table), ""]
    if reasons:
        lines += [f"{number}. {reason}" for number, reason in enumerate(reasons, start=1)]
        lines.append("")
    lines.append(
        summarize([results.get(Position(row, column)) for row in rows for column in columns])
    )
    return "\n".join(lines)


def describe(result: Result | None, reasons: list[str]) -> str:
    """Returns the text of a cell. Adds its reason to the list, unless another cell has the same one."""
    if result is None:
        return "not run"
    if result.outcome is Outcome.HOLDS:
        return f"holds, {result.seconds} s"
    reason = " ".join(result.reason.split())
    if reason not in reasons:
        reasons.append(reason)
    return f"{result.outcome.value} ({reasons.index(reason) + 1})"


def align(table: list[list[str]]) -> list[str]:
    widths = [max(len(text) for text in column) for column in zip(*table, strict=True)]
    ruler = ["-" * width for width in widths]
    lines = []
    for texts in [table[0], ruler, *table[1:]]:
        padded = [text.ljust(width) for text, width in zip(texts, widths, strict=True)]
        lines.append(f"| {' | '.join(padded)} |")
    return lines


def summarize(results: list[Result | None]) -> str:
    counts = Counter(result.outcome for result in results if result is not None)
    parts = [f"{outcome.value.lower()}: {counts[outcome]}" for outcome in Outcome]
    if None in results:
        parts.append(f"not run: {results.count(None)}")
    return ", ".join(parts)
