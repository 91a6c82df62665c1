"""Converts the schedules of other tools into cron expressions.

The field for the seconds is added only where it is needed. Where there is no such expression, each function raises
`UntranslatableError`.
"""

from __future__ import annotations

import re
from typing import Final

from quaestor_actors.importing.references import UntranslatableError

_WEEKDAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_SHORTHANDS: Final = {
    "minutely": "* * * * *",
    "hourly": "0 * * * *",
    "daily": "0 0 * * *",
    # Weeks begin on Monday here, and on Sunday for @weekly.
    "weekly": "0 0 * * 1",
    "monthly": "0 0 1 * *",
    "quarterly": "0 0 1 1,4,7,10 *",
    "semiannually": "0 0 1 1,7 *",
    "yearly": "0 0 1 1 *",
    "annually": "0 0 1 1 *",
}
_CALENDAR: Final = re.compile(
    r"(?:(?P<days>[a-z][a-z,.-]*?),?(?: |$))?"
    r"(?:(?:\*-)?(?P<month>[\d*,./]+)(?:-(?P<day>[\d*,./]+)|(?P<last_day>~0?1))(?: |$))?"
    r"(?:(?P<hour>[\d*,./]+):(?P<minute>[\d*,./]+)(?::(?P<second>[\d*,./]+))?)?",
    re.ASCII,
)
_NO_CRON: Final = "the import knows no cron expression for this; write `schedule` by hand"
_WEEKS_OF_MONTH: Final = {"1-7": 1, "8-14": 2, "15-21": 3, "22-28": 4}
_SECONDS_PER_MINUTE: Final = 60
_HOURS_PER_DAY: Final = 24


def convert_cron(text: str) -> str:
    """The expression may have a field for the seconds."""
    match text.split():
        case [second, *fields] if len(fields) == len("mhdmw") and re.fullmatch("0+", second):
            return " ".join(fields)
        case ([_, _, _, _, _] | [_, _, _, _, _, _]) as fields:
            return " ".join(fields)
        case ["@hourly" | "@daily" | "@weekly" | "@monthly" | "@yearly" as word]:
            return word
        case _:
            raise UntranslatableError(_NO_CRON)


def convert_interval(seconds: float) -> str:
    minutes, hours = seconds / _SECONDS_PER_MINUTE, seconds / _SECONDS_PER_MINUTE / _SECONDS_PER_MINUTE
    if minutes < 1 and float(seconds).is_integer() and seconds > 0 and _SECONDS_PER_MINUTE % seconds == 0:
        return f"*/{seconds:g} * * * * *"
    if minutes.is_integer() and 0 < minutes < _SECONDS_PER_MINUTE and _SECONDS_PER_MINUTE % minutes == 0:
        return f"*/{minutes:g} * * * *"
    if hours.is_integer() and 0 < hours < _HOURS_PER_DAY and _HOURS_PER_DAY % hours == 0:
        return f"0 */{hours:g} * * *"
    if hours in {_HOURS_PER_DAY, len(_WEEKDAYS) * _HOURS_PER_DAY}:
        return _SHORTHANDS["daily" if hours == _HOURS_PER_DAY else "weekly"]
    raise UntranslatableError(_NO_CRON)


def convert_calendar(text: str) -> tuple[str, str]:
    """Convert systemd's `OnCalendar=` into a cron expression and a time zone, which may be empty."""
    words = text.split()
    zone = words.pop() if len(words) > 1 and re.fullmatch(r"UTC|[A-Z][A-Za-z]+/[\w/+-]+", words[-1]) else ""
    event = " ".join(words).lower()
    if event in _SHORTHANDS:
        return _SHORTHANDS[event], zone
    found = _CALENDAR.fullmatch(event)
    if found is None:
        raise UntranslatableError(_NO_CRON)
    day = "L" if found["last_day"] else _convert_field(found["day"] or "*", 1, 31)
    weekdays = _convert_weekdays(found["days"]) if found["days"] else "*"
    # systemd wants both the day of the week and that of the month to match; cron is content with one.
    if "*" not in {day, weekdays}:
        if day not in _WEEKS_OF_MONTH or not weekdays.isdecimal():
            raise UntranslatableError(_NO_CRON)
        day, weekdays = "*", f"{weekdays}#{_WEEKS_OF_MONTH[day]}"
    fields = (
        _convert_field(found["minute"] or "0", 0, 59),
        _convert_field(found["hour"] or "0", 0, 23),
        day,
        _convert_field(found["month"] or "*", 1, 12),
        weekdays,
    )
    second = _convert_field(found["second"] or "0", 0, 59)
    return " ".join(fields if second == "0" else (second, *fields)), zone


def _convert_field(text: str, lowest: int, highest: int) -> str:
    parts = []
    for part in text.split(","):
        found = re.fullmatch(r"(\*|\d\d?)(?:\.\.(\d\d?))?(/\d\d?)?", part)
        if found is None:
            raise UntranslatableError(_NO_CRON)
        first, last, step = found[1] if found[1] == "*" else str(int(found[1])), found[2], found[3] or ""
        if last:
            first = f"{first}-{int(last)}"
        elif step and first != "*":
            first = "*" if int(first) == lowest else f"{first}-{highest}"
        parts.append(first + step)
    return ",".join(parts)


def _convert_weekdays(text: str) -> str:
    days: list[int] = []
    for part in text.split(","):
        names = [name[:3] for name in re.split(r"\.\.|-", part)]
        if not set(names) <= set(_WEEKDAYS):
            raise UntranslatableError(_NO_CRON)
        days += range(_WEEKDAYS.index(names[0]) + 1, _WEEKDAYS.index(names[-1]) + 2)
    return ",".join(str(day) for day in sorted({day % len(_WEEKDAYS) for day in days}))
