"""Remembers the time periods in which a job's scheduled runs were already handled, so that none happens twice.

Storing only the latest handled time would be enough if clocks were only ever set back. But a clock that was briefly
years ahead would then keep the job from running until that year. So a jump forward by more than a day begins a new
period, and the skipped time does not count as handled.
"""

from __future__ import annotations

from typing import Final

HandledSchedulePeriods = tuple[tuple[float, float], ...]
"""The start and end of each period in which a job's scheduled times were handled.

Times are seconds since the epoch. The period that was extended last comes last.
"""

CLOCK_LEAP_THRESHOLD_S: Final = 24 * 3600.0
_MAX_REMEMBERED_SCHEDULE_PERIODS: Final = 8


def find_time_schedule_is_handled_until(periods: HandledSchedulePeriods, now: float) -> float | None:
    """Return the time up to which a job's scheduled times have been handled, or None if it is unknown.

    If the clock was set back, that time is in the future.
    """
    return max((end for start, end in periods if start <= now), default=None)


def mark_schedule_handled_until_now(
    periods: HandledSchedulePeriods, now: float, *, first_open: float | None = None
) -> HandledSchedulePeriods:
    """Return the periods, extended so that no run that was scheduled until `now` is due any more.

    Args:
        periods: the periods so far.
        now: seconds since the epoch.
        first_open: the job's first scheduled time that was not handled yet, or None if there was none.
    """
    until = find_time_schedule_is_handled_until(periods, now)
    if until is None:
        return (*periods, (now, now))[-_MAX_REMEMBERED_SCHEDULE_PERIODS:]
    if until >= now:
        return periods
    if first_open is not None and now - first_open > CLOCK_LEAP_THRESHOLD_S:
        return (*periods, (now - CLOCK_LEAP_THRESHOLD_S, now))[-_MAX_REMEMBERED_SCHEDULE_PERIODS:]
    start = min(start for start, end in periods if end == until)
    return (*(each for each in periods if each != (start, until)), (start, now))
