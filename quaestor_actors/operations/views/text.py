"""Text that is safe and fits a terminal, and how durations, times and states are written.

Anybody who may write to the registry or run a service may supply text that a command shows. `printable` escapes it, so
that none of it reaches a terminal as a command.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime

SECONDS_PER_MINUTE = 60
SECONDS_PER_HOUR = 3600
SECONDS_PER_DAY = 86400

NOTHING = "-"
"""In place of a missing value."""

ELLIPSIS = "…"

_COLOUR = re.compile(r"(\x1b\[[0-9;]*m)")


def printable(text: str) -> str:
    """Return a text in which escapes replace invisible characters and terminal commands."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else each.encode("unicode_escape").decode("ascii") for each in text)


def shown_in_terminal(text: str) -> str:
    """Return a line without control characters. Colours stay, and of a progress bar its last state."""
    pieces = _COLOUR.split(text.rstrip("\r").rpartition("\r")[2].expandtabs())
    shown = "".join(piece if _COLOUR.fullmatch(piece) else printable(piece) for piece in pieces)
    return f"{shown}\x1b[0m" if len(pieces) > 1 else shown


def width_of(text: str) -> int:
    """Return how many cells of a terminal a text takes."""
    return len(text) if text.isascii() else sum(map(_cells, text))


def cut(text: str, width: int) -> str:
    """Return a text that takes at most `width` cells; a longer one ends with an ellipsis."""
    if width_of(text) <= width:
        return text
    return beginning(text, width - 1) + ELLIPSIS if width > 0 else ""


def beginning(text: str, width: int) -> str:
    """Return the part of a text that fits into `width` cells."""
    if width_of(text) <= width:
        return text
    kept = ""
    for letter in text:
        width -= _cells(letter)
        if width < 0:
            break
        kept += letter
    return kept


def _cells(letter: str) -> int:
    # Loading this module takes longer than everything else here, and most texts are ASCII.
    import unicodedata

    if unicodedata.combining(letter) or unicodedata.category(letter) in {"Mn", "Me", "Cf"}:
        return 0
    return 2 if unicodedata.east_asian_width(letter) in {"W", "F"} else 1


def age(seconds: float) -> str:
    """Return a duration for people: `9s`, `3m12s`, `3h12m`, `2d4h`."""
    whole = max(0, int(seconds))
    if whole < SECONDS_PER_MINUTE:
        return f"{whole}s"
    if whole < SECONDS_PER_HOUR:
        return f"{whole // SECONDS_PER_MINUTE}m{whole % SECONDS_PER_MINUTE:02d}s"
    if whole < SECONDS_PER_DAY:
        return f"{whole // SECONDS_PER_HOUR}h{whole % SECONDS_PER_HOUR // SECONDS_PER_MINUTE:02d}m"
    return f"{whole // SECONDS_PER_DAY}d{whole % SECONDS_PER_DAY // SECONDS_PER_HOUR}h"


def clock_time(seconds: float) -> str:
    """Return a time since the epoch as people read it on this machine, with the date if that is not today."""
    local = datetime.fromtimestamp(seconds).astimezone()
    return f"{local:%H:%M:%S}" if local.date() == datetime.now().astimezone().date() else f"{local:%b %d %H:%M:%S}"


def moment(seconds: float) -> str:
    """Return a time since the epoch as ISO 8601."""
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")


def moment_or_none(seconds: float | None) -> str | None:
    """Return a time that may be missing as ISO 8601."""
    return None if seconds is None else moment(seconds)


def words(state: str) -> str:
    """Return the name of a state for people."""
    return state.replace("_", " ")


def number(value: int | None) -> str:
    """Return a number that may be missing."""
    return NOTHING if value is None else str(value)
