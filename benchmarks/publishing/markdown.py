"""Writes the sections, tables and paragraphs of a page."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from publishing.results import Result

_LINE_WIDTH: Final = 120


def write_section(title: str, result: Result, *blocks: str) -> list[str]:
    return [f"## {title}", f"`{result.command}` ({result.version})", *map(wrap, blocks)]


def write_table(columns: Iterable[str], rows: Mapping[str, Sequence[str]]) -> str:
    head = ["", *columns]
    lines = [head, *([title, *cells] for title, cells in rows.items())]
    first, *others = (f"| {' | '.join(cells)} |".replace("|  |", "| |") for cells in lines)
    return "\n".join([first, "|---" + "|--:" * (len(head) - 1) + "|", *others])


def wrap(block: str) -> str:
    """Break the lines of a paragraph. Tables and pictures stay as they are."""
    if block.startswith(("|", "!")):
        return block
    return textwrap.fill(block, _LINE_WIDTH, break_on_hyphens=False, break_long_words=False)
