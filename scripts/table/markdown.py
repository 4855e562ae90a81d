"""Reads the fenced blocks of a page."""

import re
from dataclasses import dataclass

FENCE = re.compile(r"(?P<indent> *)(?P<mark>`{3,}|~{3,}) *(?P<language>\w*)[^`]*")
HEADING = re.compile(r"#+ +(?P<title>.*)")
FILE_MARKER = re.compile(r"<!-- file: (?P<name>\S+) -->")


@dataclass(frozen=True)
class Block:
    language: str
    text: str
    anchor: str
    """The anchor of the heading above the block. It is empty below the title of the page."""
    file_name: str | None
    """The name in a comment `<!-- file: NAME -->` on the line before the block."""


def read_blocks(page: str) -> list[Block]:
    """Raises ValueError if a block has no end."""
    blocks = []
    anchor = ""
    previous = ""
    lines = iter(page.splitlines())
    for line in lines:
        heading = HEADING.fullmatch(line)
        if heading and line.startswith("##"):
            anchor = re.sub(r"[^\w -]", "", heading["title"].lower()).replace(" ", "-")
        if fence := FENCE.fullmatch(line):
            text = ""
            for inner in lines:
                if inner.strip() == fence["mark"]:
                    break
                text += inner.removeprefix(fence["indent"]) + "\n"
            else:
                raise ValueError(f"the block that begins with {line!r} has no end")
            marker = FILE_MARKER.fullmatch(previous)
            file_name = marker["name"] if marker else None
            blocks.append(Block(fence["language"].lower(), text, anchor, file_name))
        previous = line
    return blocks


def shell_lines(page: str) -> list[str]:
    """Returns the lines of all `sh` blocks, without their comments."""
    lines = []
    for block in read_blocks(page):
        if block.language == "sh":
            lines += [re.sub(r"(^|\s+)# .*", "", line) for line in block.text.splitlines()]
    return [line for line in lines if line]
