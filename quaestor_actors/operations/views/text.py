"""Escapes, cuts and wraps text for a terminal, and formats times and states.

Commands print untrusted text, which comes from anybody who can write to the registry or run a service.

`escape_unprintable` keeps a terminal from executing the control codes in such text.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import lru_cache

from quaestor_actors.util.printable import escape_unprintable as escape_unprintable  # noqa: PLC0414 - for all views

MISSING = "-"
ELLIPSIS = "…"

_COLOUR = re.compile(r"(\x1b\[[0-9;]*m)")
_COLOUR_RESETS = frozenset({"\x1b[m", "\x1b[0m"})


def sanitize_for_terminal(text: str) -> str:
    """Escape the control characters in a line of output, but keep its colour codes.

    Of a progress bar that redraws itself, only the last state is kept.
    """
    pieces = _COLOUR.split(text.rstrip("\r").rpartition("\r")[2].expandtabs())
    line = "".join(piece if _COLOUR.fullmatch(piece) else escape_unprintable(piece) for piece in pieces)
    return f"{line}\x1b[0m" if len(pieces) > 1 else line


def measure_width(text: str) -> int:
    """In terminal cells."""
    return len(text) if text.isascii() else sum(map(_measure_character, text))


def truncate(text: str, width: int) -> str:
    """Return a text that takes at most `width` cells; a longer one ends with an ellipsis."""
    if measure_width(text) <= width:
        return text
    return clip_to_width(text, width - 1) + ELLIPSIS if width > 0 else ""


def clip_to_width(text: str, width: int) -> str:
    """Return the longest prefix of a text that fits into `width` cells."""
    if measure_width(text) <= width:
        return text
    kept = ""
    for character in text:
        width -= _measure_character(character)
        if width < 0:
            break
        kept += character
    return kept


def wrap_coloured(line: str, width: int) -> list[str]:
    """Wrap a line that is printable but for its colours, which continue in the next row.

    The width must be at least 2, as some characters take two cells.
    """
    if len(line) <= width and line.isascii():
        return [line]
    rows, row, left, colours = [], "", width, ""
    # Text and colour codes alternate.
    for number, piece in enumerate(_COLOUR.split(line)):
        if number % 2:
            colours = "" if piece in _COLOUR_RESETS else colours + piece
            row += piece
            continue
        text = piece
        while text:
            part = clip_to_width(text, left)
            row, text, left = row + part, text[len(part) :], left - measure_width(part)
            if text:
                rows.append(f"{row}\x1b[0m" if colours else row)
                row, left = colours, width
    return [*rows, row]


def strip_colours(line: str) -> str:
    return _COLOUR.sub("", line)


@lru_cache(maxsize=1024)
def _measure_character(character: str) -> int:
    # Loading this module takes longer than everything else here, and most texts are ASCII.
    import unicodedata

    if unicodedata.combining(character) or unicodedata.category(character) in {"Mn", "Me", "Cf"}:
        return 0
    return 2 if unicodedata.east_asian_width(character) in {"W", "F"} else 1


def format_clock_time(seconds: float) -> str:
    """Format epoch seconds as a local time of day, with the date unless it is today."""
    local = datetime.fromtimestamp(seconds).astimezone()
    return f"{local:%H:%M:%S}" if local.date() == datetime.now().astimezone().date() else f"{local:%b %d %H:%M:%S}"


def format_timestamp(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")


def format_state(state: str) -> str:
    return state.replace("_", " ")


def format_count(count: int, noun: str) -> str:
    """Format a number of things: `1 key`, `2 keys`."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def label_first(label: str, texts: Iterable[str]) -> list[tuple[str, str]]:
    """Return texts as (label, text) pairs, of which only the first has the label."""
    return [("" if number else label, text) for number, text in enumerate(texts)]
