"""Parses the times and periods that users give to `--since` and `--until` to select events and output."""

from __future__ import annotations

import re
from datetime import datetime, time, timedelta

from quaestor_actors.util.data_classes import dataclass

_UNITS = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604_800}
_NUMBER = r"[0-9]{1,9}(?:\.[0-9]{1,9})?"
_LONG_UNIT = re.compile(r"(?<=\d) *(?:(s)(?:ec|econd)?|(m)in(?:ute)?|(h)(?:r|our)?|(d)ay|(w)eek)s?\b", re.ASCII)
_DURATION = re.compile(rf"-?({_NUMBER}|(?:{_NUMBER}[smhdw] ?)+)(?: *ago)?", re.ASCII)
_DURATION_PART = re.compile(rf"({_NUMBER})([smhdw]?)", re.ASCII)
_TIME_OF_DAY = re.compile(r"(?:(today|yesterday) *)?(\d{1,2}:\d\d(?::\d\d(?:\.\d{1,6})?)?)", re.ASCII)
_EPOCH_SECONDS = re.compile(r"\d{10}(?:\.\d+)?", re.ASCII)
_DAYS_AGO = {"today": 0, "yesterday": 1}
_HINT = "write 10m (ago), 03:15, yesterday, or 2026-12-22 03:15"


@dataclass(frozen=True, slots=True)
class ParsedTime:
    epoch_s: float
    later_today_s: float | None = None
    """The other reading of a time such as `23:15` that is still to come today. `epoch_s` is then yesterday's."""


@dataclass(frozen=True, slots=True)
class Period:
    """The time range to show, in seconds since the epoch. A limit that is None does not apply."""

    since: float | None = None
    until: float | None = None

    def __bool__(self) -> bool:
        return self.since is not None or self.until is not None

    def contains(self, at: float) -> bool:
        return (self.since is None or at >= self.since) and (self.until is None or at <= self.until)


UNLIMITED_PERIOD = Period()


def parse_time(text: str, now: datetime) -> ParsedTime:
    """Parse a relative or absolute time, such as `10m` or `yesterday 03:15`.

    Args:
        text: a duration before now (`10m`, `1h30m`), a time of day (`03:15`), a day (`yesterday`, `2026-12-22`), both
            (`yesterday 03:15`, `2026-12-22 03:15`, `Dec 22 03:15:07`), or seconds since the epoch.
        now: the time on this machine's clock, without a zone.

    Raises:
        ValueError: the text is not a time.
    """
    words = text.strip().lower()
    if (seconds := _parse_seconds(words)) is not None:
        return ParsedTime(now.timestamp() - seconds)
    if _EPOCH_SECONDS.fullmatch(words):
        return ParsedTime(float(words))
    if words == "now":
        return ParsedTime(now.timestamp())
    if words in _DAYS_AGO:
        return ParsedTime(datetime.combine(now - timedelta(days=_DAYS_AGO[words]), time()).timestamp())
    if parts := _TIME_OF_DAY.fullmatch(words):
        clock = time.fromisoformat(parts[2] if parts[2].index(":") > 1 else f"0{parts[2]}")
        named = datetime.combine(now - timedelta(days=_DAYS_AGO.get(parts[1], 0)), clock)
        if parts[1] or named <= now:
            return ParsedTime(named.timestamp())
        # At one in the morning, 23:15 means last night.
        return ParsedTime((named - timedelta(days=1)).timestamp(), later_today_s=named.timestamp())
    return ParsedTime(_parse_date(text.strip(), now).timestamp())


def _parse_seconds(words: str) -> float | None:
    parts = _DURATION.fullmatch(_LONG_UNIT.sub(lambda unit: unit[unit.lastindex or 0], words))
    if parts is None:
        return None
    return sum(float(amount) * _UNITS[unit] for amount, unit in _DURATION_PART.findall(parts[1]))


def parse_duration_with_unit(text: str) -> float:
    """Return the seconds of a duration such as `2h` or `1h30m`, or raise `ValueError`."""
    words = text.strip().lower()
    seconds = _parse_seconds(words)
    if not seconds or words.startswith("-") or words.endswith("ago") or words[-1].isdigit():
        raise ValueError(f"{text!r} is not a duration; write 90s, 30m, 2h or 1d")
    return seconds


def _parse_date(text: str, now: datetime) -> datetime:
    for form in ("%Y %b %d %H:%M:%S", "%Y %b %d %H:%M", "%Y %b %d"):
        try:
            # As the command itself shows times of other days.
            named = datetime.strptime(f"{now.year} {text}", form)  # noqa: DTZ007 - a time on this machine's clock
        except ValueError:
            continue
        return named if named <= now else named.replace(year=now.year - 1)
    return datetime.fromisoformat(text)


def parse_time_argument(value: object) -> ParsedTime:
    """Parse a time by this machine's clock, or raise a `ValueError` that names the possible forms."""
    try:
        return parse_time(str(value), datetime.now())  # noqa: DTZ005 - people mean this machine's clock
    except (ValueError, OverflowError, OSError) as error:
        raise ValueError(f"{value!r} is not a time; {_HINT}") from error


def build_period(since: ParsedTime | None, until: ParsedTime | None, now: float) -> Period:
    """Return the period of `--since` and `--until`, or raise `ValueError` if there is none."""
    begin = None if since is None else since.epoch_s
    end = None if until is None else until.epoch_s
    if begin is not None and begin > now:
        raise ValueError(f"--since is in the future: {_format(begin)}")
    if begin is not None and until is not None and until.later_today_s is not None and until.epoch_s < begin:
        # At half past ten in the evening, the hour from 22:00 to 23:00 is that of today.
        end = until.later_today_s
    if begin is not None and end is not None and end < begin:
        raise ValueError(f"--since {_format(begin)} is later than --until {_format(end)}")
    return Period(since=begin, until=end)


def _format(at: float) -> str:
    return f"{datetime.fromtimestamp(at):%Y-%m-%d %H:%M:%S}"  # noqa: DTZ006 - by this machine's clock
