"""Wraps long lines with colour codes into several rows of a terminal. Pure functions."""

from __future__ import annotations

from quaestor_actors.operations.views.text import COLOUR_PATTERN, clip_to_width, measure_display_width

_COLOUR_RESET_CODES = frozenset({"\x1b[m", "\x1b[0m"})


def wrap_coloured_line(line: str, width: int) -> list[str]:
    """Wrap a line with colour codes into rows of at most `width` terminal columns.

    Colours continue in the next row.

    Args:
        line: printable, but for colours.
        width: at least 2, as some characters take two cells.
    """
    if len(line) <= width and line.isascii():
        return [line]
    rows, row, left, colours = [], "", width, ""
    # Text and colour codes alternate.
    for number, piece in enumerate(COLOUR_PATTERN.split(line)):
        if number % 2:
            colours = "" if piece in _COLOUR_RESET_CODES else colours + piece
            row += piece
            continue
        text = piece
        while text:
            part = clip_to_width(text, left)
            row, text, left = row + part, text[len(part) :], left - measure_display_width(part)
            if text:
                rows.append(f"{row}\x1b[0m" if colours else row)
                row, left = colours, width
    return [*rows, row]


def strip_colours(line: str) -> str:
    """Return a line without its ANSI colour codes."""
    return COLOUR_PATTERN.sub("", line)
