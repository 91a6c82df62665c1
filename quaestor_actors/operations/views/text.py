"""Text that is safe and fits a terminal, and how durations, times and states are written.

Anybody who may write to the registry or run a service may supply text that a command shows. `escape_unprintable`
escapes it, so that none of it reaches a terminal as a command.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime

NO_VALUE = "-"
"""The placeholder for a missing value."""

ELLIPSIS = "…"

_COLOUR_PATTERN = re.compile(r"(\x1b\[[0-9;]*m)")


def escape_unprintable(text: str) -> str:
    """Return a text in which escapes replace invisible characters and terminal commands."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else each.encode("unicode_escape").decode("ascii") for each in text)


def sanitize_for_terminal(text: str) -> str:
    """Return a line without control characters, but with its colours. Of a progress bar, keep the last state."""
    pieces = _COLOUR_PATTERN.split(text.rstrip("\r").rpartition("\r")[2].expandtabs())
    line = "".join(piece if _COLOUR_PATTERN.fullmatch(piece) else escape_unprintable(piece) for piece in pieces)
    return f"{line}\x1b[0m" if len(pieces) > 1 else line


def measure_width(text: str) -> int:
    """Return how many cells of a terminal a text takes."""
    return len(text) if text.isascii() else sum(map(_count_cells, text))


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
        width -= _count_cells(character)
        if width < 0:
            break
        kept += character
    return kept


def _count_cells(character: str) -> int:
    # Loading this module takes longer than everything else here, and most texts are ASCII.
    import unicodedata

    if unicodedata.combining(character) or unicodedata.category(character) in {"Mn", "Me", "Cf"}:
        return 0
    return 2 if unicodedata.east_asian_width(character) in {"W", "F"} else 1


def format_clock_time(seconds: float) -> str:
    """Return a time since the epoch as people read it on this machine, with the date if that is not today."""
    local = datetime.fromtimestamp(seconds).astimezone()
    return f"{local:%H:%M:%S}" if local.date() == datetime.now().astimezone().date() else f"{local:%b %d %H:%M:%S}"


def format_timestamp(seconds: float) -> str:
    """Return a time since the epoch as ISO 8601."""
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")


def format_optional_timestamp(seconds: float | None) -> str | None:
    """Return a time that may be missing as ISO 8601."""
    return None if seconds is None else format_timestamp(seconds)


def format_state(state: str) -> str:
    """Return the name of a state for people."""
    return state.replace("_", " ")


def format_optional_number(value: int | None) -> str:
    """Format a number, or return the placeholder if it is None."""
    return NO_VALUE if value is None else str(value)
