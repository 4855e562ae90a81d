"""Reads the `console` blocks of a tutorial, and compares what a command prints with what the page shows."""

import re
from dataclasses import dataclass, field

from .commands import Output
from .expect import expect_equal
from .markdown import read_blocks

# What differs between two runs, and the word that takes its place.
MASKS = (
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}(-O?\d+)?", "ID"),
    (r"\b[0-9a-f]{8}\b", "ID"),
    (r"127\.0\.0\.1:\d+(,\d+)*", "ADDRESS"),
    (r"\b(after|usually) [\d.]+ ?m?s\b", r"\1 TIME"),
    (r"\s+", " "),
)


@dataclass
class Step:
    command: str
    shown: list[str] = field(default_factory=list)
    code: int = 0


def read_steps(page: str) -> list[Step]:
    """Returns the commands of a page. An `echo $?` becomes the exit code of the command before it."""
    steps: list[Step] = []
    for block in read_blocks(page):
        if block.language != "console":
            continue
        lines = iter(block.text.splitlines())
        for line in lines:
            if line == "$ echo $?":
                steps[-1].code = int(next(lines))
            elif line.startswith("$ "):
                steps.append(Step(line.removeprefix("$ ")))
            else:
                steps[-1].shown.append(line)
    return steps


def expect_as_shown(step: Step, output: Output) -> None:
    """Compares the lines in any order, because services and tasks report in any order."""
    if step.code == 0:
        output.checked()
    expect_equal(f"the exit code of `{step.command}`", output.code, step.code)
    expect_equal(
        f"the output of `{step.command}`", masked(output.stdout.splitlines()), masked(step.shown)
    )


def masked(lines: list[str]) -> list[str]:
    for pattern, word in MASKS:
        lines = [re.sub(pattern, word, line).strip() for line in lines]
    return sorted(lines)
