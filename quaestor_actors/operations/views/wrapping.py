"""Lines with colours: long ones as several rows of a terminal. Pure functions."""

from __future__ import annotations

import re

from quaestor_actors.operations.views.text import beginning, width_of

_COLOUR = re.compile(r"(\x1b\[[0-9;]*m)")
_RESETS = frozenset({"\x1b[m", "\x1b[0m"})


def wrapped(line: str, width: int) -> list[str]:
    """Return the rows of a line, each at most `width` cells wide. Colours go on in the next row.

    Args:
        line: printable, but for colours.
        width: at least 2, as some letters take two cells.
    """
    if len(line) <= width and line.isascii():
        return [line]
    rows, row, left, colours = [], "", width, ""
    # Text and colours take turns.
    for number, piece in enumerate(_COLOUR.split(line)):
        if number % 2:
            colours = "" if piece in _RESETS else colours + piece
            row += piece
            continue
        text = piece
        while text:
            part = beginning(text, left)
            row, text, left = row + part, text[len(part) :], left - width_of(part)
            if text:
                rows.append(f"{row}\x1b[0m" if colours else row)
                row, left = colours, width
    return [*rows, row]


def uncoloured(line: str) -> str:
    """Return a line without its colours."""
    return _COLOUR.sub("", line)
