"""Parses numbers, booleans, durations, sizes and signals in the notation of other tools.

Each function raises `ValueError` with what it has expected.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Mapping
from typing import Final

from quaestor_actors.config.yaml.values import BOOLEAN_WORDS, excerpt
from quaestor_actors.core.spec import BYTES_PER_MEGABYTE, MAX_MEMBERS
from quaestor_actors.importing.references import UntranslatableError

_NUMBER: Final = r"(?:[0-9]{1,20}(?:\.[0-9]{0,20})?|\.[0-9]{1,20})"
_SECONDS_PER_UNIT: Final = {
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
        ("month months", 2_629_800),
        ("y year years", 31_557_600),
    )
    for unit in units.split()
}


def expected(what: str, text: str) -> ValueError:
    return ValueError(f"expected {what}, found '{excerpt(text)}'")


def parse_integer(text: str) -> int:
    """It may be negative."""
    if not re.fullmatch(r"[-+]?[0-9]{1,20}(?:\.0+)?", text):
        raise expected("a whole number", text)
    return int(text.partition(".")[0])


def parse_count(text: str) -> int:
    if not 0 <= parse_integer(text) <= MAX_MEMBERS:
        raise expected(f"a number from 0 to {MAX_MEMBERS}", text)
    return parse_integer(text)


def parse_exit_code(text: str) -> int:
    if parse_integer(text) not in range(256):
        raise expected("an exit code from 0 to 255", text)
    return parse_integer(text)


def parse_number(text: str) -> float:
    """It cannot be negative."""
    if not re.fullmatch(_NUMBER, text):
        raise expected("a number", text)
    return float(text)


def parse_boolean(text: str) -> bool:
    value = {**BOOLEAN_WORDS, "1": True, "0": False}.get(text.lower())
    if value is None:
        raise expected("true or false", text)
    return value


def parse_choice(meanings: Mapping[str, str], text: str) -> str:
    if text.lower() not in meanings:
        raise expected(f"one of {', '.join(meanings)}", text)
    return meanings[text.lower()]


def parse_duration_s(text: str) -> float:
    """Such as `90`, `1m30s` or `1min 30s`."""
    parts = re.findall(rf"({_NUMBER}) *([^\W\d]*) *|(.)", re.sub(r"M(?![A-Za-z])", "month", text).lower())
    if not all(amount and (unit or "s") in _SECONDS_PER_UNIT for amount, unit, _ in parts):
        raise expected("a duration such as 30s or 1m30s", text)
    return round(sum(float(amount) * _SECONDS_PER_UNIT[unit or "s"] for amount, unit, _ in parts), 6)


def parse_size(text: str) -> int:
    """Return the bytes of a size such as `512M` or `1gb`. All of the tools count in powers of 1024."""
    found = re.fullmatch(rf"({_NUMBER}) *(?:([kmgtpe])i?)?b?", text.lower())
    if found is None:
        raise expected("a size such as 512M", text)
    return int(float(found[1]) * 1024 ** " kmgtpe".index(found[2] or " "))


def parse_megabytes(text: str) -> int:
    """Parse a size into quaestor's megabytes of 1,000,000 bytes, rounded up."""
    return -(-parse_size(text) // BYTES_PER_MEGABYTE)


def parse_signal(text: str) -> str:
    """Return the name of a signal that is given as `TERM`, `SIGTERM` or `15`."""
    for known in signal.Signals:
        if text.upper() in {known.name, known.name.removeprefix("SIG"), str(known.value)}:
            return known.name
    if "RTM" in text.upper():
        raise UntranslatableError("stopSignal takes no real-time signal; the member gets SIGTERM")
    raise expected("a signal such as TERM", text)


def parse_umask(text: str) -> str:
    """Parse an octal umask, and return it with a leading zero, such as `022`."""
    if not re.fullmatch(r"(?:0o)?[0-7]{1,5}", text):
        raise expected("an octal number such as 022", text)
    return f"0{int(text, 8) & 0o777:02o}"
