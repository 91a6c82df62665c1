"""The periods of the clock for which a job's times have been dealt with, so that none of them counts twice.

One mark for the latest time would do if clocks were only set back. But a clock that was wrong by years into the future
would then keep the job from running until that year. So a leap of more than a day begins another period, and the time
that it has left out stays open.
"""

from __future__ import annotations

from typing import Final

Periods = tuple[tuple[float, float], ...]
"""Beginning and end of each period in seconds since the epoch, the one that was extended last at the end."""

LEAP_S: Final = 24 * 3600.0
_KEPT: Final = 8


def covered_until(periods: Periods, now: float) -> float | None:
    """Return the moment after which times are open. It lies ahead if the clock was set back. None: nothing is known."""
    return max((end for start, end in periods if start <= now), default=None)


def extended(periods: Periods, now: float, *, first_open: float | None = None) -> Periods:
    """Return the periods with everything until now dealt with.

    Args:
        periods: so far.
        now: seconds since the epoch.
        first_open: the first time of the job that was open; None: there was none.
    """
    until = covered_until(periods, now)
    if until is None:
        return (*periods, (now, now))[-_KEPT:]
    if until >= now:
        return periods
    if first_open is not None and now - first_open > LEAP_S:
        return (*periods, (now - LEAP_S, now))[-_KEPT:]
    start = min(start for start, end in periods if end == until)
    return (*(each for each in periods if each != (start, until)), (start, now))
