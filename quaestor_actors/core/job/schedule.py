"""Computes the times at which a cron expression is due, in seconds since the epoch.

cronsim reads the expression as Debian's cron does. The rules for daylight saving are ours, because cron runs
`0 */2 * * *` and `*/5 2 * * *` twice in the hour that repeats:

- A schedule with all 24 hours keeps its pace through both changes.
- Any other schedule names times of day. A time that occurs twice counts the first time. A time that is left out counts
  at the end of the gap.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

from cronsim import CronSim

CRON_FIELD_COUNT: Final = 5
"""Without the seconds that may come first."""
_HOURS_PER_DAY: Final = 24
_TO_SUNDAY: Final = re.compile(r"\b([1-7]|mon|tue|wed|thu|fri|sat)-(?:0|sun)\b(?=\S*$)", re.IGNORECASE)
"""A range of weekdays such as `sat-sun`. cronsim takes it only with 7 for Sunday."""


def find_next_scheduled_time(schedule: str, after: float, zone: tzinfo) -> float | None:
    """Return the first time of a cron schedule after `after`, or None if there is none within 50 years.

    Raises:
        cronsim.CronSimError: the schedule is no cron expression.
    """
    # With seconds, cronsim applies no rules of its own to daylight saving.
    expression = f"0 {schedule}" if len(schedule.split()) == CRON_FIELD_COUNT else schedule
    expression = _TO_SUNDAY.sub(r"\1-7", expression)
    start = datetime.fromtimestamp(int(after), zone)
    paced = CronSim(expression, start)
    if len(paced.hours) == _HOURS_PER_DAY:
        times = (each.timestamp() for each in paced)
    else:
        times = (_to_timestamp(each, zone) for each in CronSim(expression, start.replace(tzinfo=None)))
    return next((at for at in times if at > after), None)


def _to_timestamp(time_of_day: datetime, zone: tzinfo) -> float:
    """Convert a local time to a timestamp, taking the first one if daylight saving repeats or skips it.

    That is the first moment at which the clocks of the zone show this time or a later one.
    """
    local = time_of_day.replace(tzinfo=zone, fold=0)
    while local.astimezone(UTC).astimezone(zone).replace(tzinfo=None) != local.replace(tzinfo=None):
        local = local.replace(second=0) + timedelta(minutes=1)
    return local.timestamp()
