"""The times and periods that users type to select events and output."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime, time, timedelta
from typing import Any

_UNITS_S = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604_800}
_AMOUNT = r"[0-9]{1,9}(?:\.[0-9]{1,9})?"
_UNIT_IN_WORDS = re.compile(r"(?<=\d) *(?:(s)(?:ec|econd)?|(m)in(?:ute)?|(h)(?:r|our)?|(d)ay|(w)eek)s?\b", re.ASCII)
_DURATION = re.compile(rf"-?({_AMOUNT}|(?:{_AMOUNT}[smhdw] ?)+)(?: *ago)?", re.ASCII)
_DURATION_PART = re.compile(rf"({_AMOUNT})([smhdw]?)", re.ASCII)
_TIME_OF_DAY = re.compile(r"(?:(today|yesterday) *)?(\d{1,2}:\d\d(?::\d\d(?:\.\d{1,6})?)?)", re.ASCII)
_SECONDS = re.compile(r"\d{10}(?:\.\d+)?", re.ASCII)
"""Since the epoch."""
_DAYS = {"today": 0, "yesterday": 1}
_FORMS = "write 10m (ago), 03:15, yesterday, or 2026-12-22 03:15"


@dataclass(frozen=True, slots=True)
class Moment:
    """A time that somebody has typed."""

    at: float
    """In seconds since the epoch."""
    today: float | None = None
    """If only a time of day was given that is still to come today: that time. `at` is yesterday's."""


@dataclass(frozen=True, slots=True)
class Period:
    """What to show: nothing earlier, and nothing later. In seconds since the epoch; None: without that limit."""

    since: float | None = None
    until: float | None = None

    def __bool__(self) -> bool:
        """Return whether there is a limit."""
        return self.since is not None or self.until is not None

    def has(self, at: float) -> bool:
        """Return whether a time is in the period."""
        return (self.since is None or at >= self.since) and (self.until is None or at <= self.until)


ALWAYS = Period()


def moment_of(text: str, now: datetime) -> Moment:
    """Return the time that a text names.

    Args:
        text: a duration before now (`10m`, `1h30m`), a time of day (`03:15`), a day (`yesterday`, `2026-12-22`), both
            (`yesterday 03:15`, `2026-12-22 03:15`, `Dec 22 03:15:07`), or seconds since the epoch.
        now: the time on this machine's clock, without a zone.

    Raises:
        ValueError: it names none.
    """
    words = text.strip().lower()
    if parts := _DURATION.fullmatch(_UNIT_IN_WORDS.sub(lambda unit: unit[unit.lastindex or 0], words)):
        seconds = sum(float(amount) * _UNITS_S[unit] for amount, unit in _DURATION_PART.findall(parts[1]))
        return Moment(now.timestamp() - seconds)
    if _SECONDS.fullmatch(words):
        return Moment(float(words))
    if words == "now":
        return Moment(now.timestamp())
    if words in _DAYS:
        return Moment(datetime.combine(now - timedelta(days=_DAYS[words]), time()).timestamp())
    if parts := _TIME_OF_DAY.fullmatch(words):
        clock = time.fromisoformat(parts[2] if parts[2].index(":") > 1 else f"0{parts[2]}")
        named = datetime.combine(now - timedelta(days=_DAYS.get(parts[1], 0)), clock)
        if parts[1] or named <= now:
            return Moment(named.timestamp())
        # At one in the morning, 23:15 means last night.
        return Moment((named - timedelta(days=1)).timestamp(), today=named.timestamp())
    return Moment(_date(text.strip(), now).timestamp())


def _date(text: str, now: datetime) -> datetime:
    for form in ("%Y %b %d %H:%M:%S", "%Y %b %d %H:%M", "%Y %b %d"):
        try:
            # As the command itself shows times of other days.
            named = datetime.strptime(f"{now.year} {text}", form)  # noqa: DTZ007 - a time on this machine's clock
        except ValueError:
            continue
        return named if named <= now else named.replace(year=now.year - 1)
    return datetime.fromisoformat(text)


def typed_moment(value: Any) -> Moment:
    """Return the time that somebody has typed, by this machine's clock.

    Raises:
        ValueError: it is none; the message has the possible forms.
    """
    try:
        return moment_of(str(value), datetime.now())  # noqa: DTZ005 - people mean this machine's clock
    except (ValueError, OverflowError, OSError) as error:
        raise ValueError(f"{value!r} is no time; {_FORMS}") from error


def period_of(since: Moment | None, until: Moment | None, now: float) -> Period:
    """Return the period between two times that somebody has typed.

    Raises:
        ValueError: there is no such period.
    """
    begin = None if since is None else since.at
    end = None if until is None else until.at
    if begin is not None and begin > now:
        raise ValueError(f"--since is in the future: {_shown(begin)}")
    if begin is not None and until is not None and until.today is not None and until.at < begin:
        # At half past ten in the evening, the hour from 22:00 to 23:00 is that of today.
        end = until.today
    if begin is not None and end is not None and end < begin:
        raise ValueError(f"--since {_shown(begin)} is later than --until {_shown(end)}")
    return Period(since=begin, until=end)


def _shown(at: float) -> str:
    return f"{datetime.fromtimestamp(at):%Y-%m-%d %H:%M:%S}"  # noqa: DTZ006 - by this machine's clock
