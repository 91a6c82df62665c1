"""Reads numbers, truths, durations, sizes and signals as other tools write them.

Each function raises `ValueError` with what it has expected.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Mapping
from typing import Final

from quaestor_actors.config.yaml.values import TRUTHS, shown
from quaestor_actors.core.changes.scaling import MOST_MEMBERS
from quaestor_actors.core.spec import BYTES_PER_MEGABYTE
from quaestor_actors.importing.references import NoCounterpartError

_NUMBER: Final = r"(?:[0-9]{1,20}(?:\.[0-9]{0,20})?|\.[0-9]{1,20})"
_SECONDS: Final = {
    unit: seconds
    for units, seconds in (
        ("ns nsec", 1e-9),
        ("us usec \u00b5s", 1e-6),
        ("ms msec", 1e-3),
        ("s sec second seconds", 1),
        ("m min minute minutes", 60),
        ("h hr hour hours", 3600),
        ("d day days", 86_400),
        ("w week weeks", 604_800),
    )
    for unit in units.split()
}


def expected(what: str, text: str) -> ValueError:
    """Return the error for a value of the wrong kind."""
    return ValueError(f"expected {what}, found '{shown(text)}'")


def whole(text: str) -> int:
    """Return a whole number, which may be negative."""
    if not re.fullmatch(r"[-+]?[0-9]{1,20}(?:\.0+)?", text):
        raise expected("a whole number", text)
    return int(text.partition(".")[0])


def count(text: str) -> int:
    """Return a number of processes."""
    if not 0 <= whole(text) <= MOST_MEMBERS:
        raise expected(f"a number from 0 to {MOST_MEMBERS}", text)
    return whole(text)


def number(text: str) -> float:
    """Return a number that is not negative."""
    if not re.fullmatch(_NUMBER, text):
        raise expected("a number", text)
    return float(text)


def truth(text: str) -> bool:
    """Return a truth."""
    value = {**TRUTHS, "1": True, "0": False}.get(text.lower())
    if value is None:
        raise expected("true or false", text)
    return value


def one_of(meanings: Mapping[str, str], text: str) -> str:
    """Return our word for a word of another tool."""
    if text.lower() not in meanings:
        raise expected(f"one of {', '.join(meanings)}", text)
    return meanings[text.lower()]


def seconds(text: str) -> float:
    """Return a duration such as `90`, `1m30s` or `1min 30s` in seconds."""
    parts = re.findall(rf"({_NUMBER}) *([^\W\d]*) *|(.)", text.lower())
    if not all(amount and (unit or "s") in _SECONDS for amount, unit, _ in parts):
        raise expected("a duration such as 30s or 1m30s", text)
    return round(sum(float(amount) * _SECONDS[unit or "s"] for amount, unit, _ in parts), 6)


def size(text: str) -> int:
    """Return a size such as `512M` or `1gb` in bytes. All of the tools count in powers of 1024."""
    found = re.fullmatch(rf"({_NUMBER}) *(?:([kmgt])i?)?b?", text.lower())
    if found is None:
        raise expected("a size such as 512M", text)
    return int(float(found[1]) * 1024 ** " kmgt".index(found[2] or " "))


def megabytes(text: str) -> int:
    """Return a size in our megabytes of 1,000,000 bytes, rounded up."""
    return -(-size(text) // BYTES_PER_MEGABYTE)


def signal_name(text: str) -> str:
    """Return the name of a signal that is given as `TERM`, `SIGTERM` or `15`."""
    for known in signal.Signals:
        if text.upper() in {known.name, known.name.removeprefix("SIG"), str(known.value)}:
            return known.name
    if "RTM" in text.upper():
        raise NoCounterpartError("stopSignal takes no real-time signal; the member gets SIGTERM")
    raise expected("a signal such as TERM", text)


def umask(text: str) -> str:
    """Return an octal mask with its leading zero."""
    if not re.fullmatch(r"(?:0o)?[0-7]{1,5}", text):
        raise expected("an octal number such as 022", text)
    return f"0{int(text, 8) & 0o777:02o}"
