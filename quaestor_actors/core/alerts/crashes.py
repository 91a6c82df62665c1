"""Decides when the crashes of a member or an actor are a loop, however well it serves in between.

The time for which it must stay up to count as recovered follows from its own crashes. So a slow loop does not flap.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import pairwise

from quaestor_actors.core.duration import format_duration

MIN_CRASHES_OF_LOOP = 3
MIN_CRASH_INTERVAL_S = 30.0
"""The seconds within which further crashes belong to the one before. One short burst is no loop."""
MAX_CRASH_INTERVAL_S = 48 * 3600.0
"""The seconds after which a crash has nothing to do with the one before."""
QUIET_FACTOR = 3.0
"""A loop is over after this many times the longest of its recent intervals."""
_MAX_KEPT_CRASHES = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class CrashSeries:
    """The crashes of one member or actor that belong together. Times are seconds since the epoch."""

    since: float
    times: tuple[float, ...]
    """The times of the latest crashes, the oldest first."""

    @property
    def is_loop(self) -> bool:
        """Whether there were enough crashes for an incident."""
        return len(self.times) >= MIN_CRASHES_OF_LOOP

    @property
    def ends_at(self) -> float:
        """When the series is over, unless there is another crash."""
        if not self.is_loop:
            return self.times[-1] + MAX_CRASH_INTERVAL_S
        longest_s = max(later - earlier for earlier, later in pairwise(self.times))
        return self.times[-1] + min(MAX_CRASH_INTERVAL_S, QUIET_FACTOR * longest_s)


def update_crash_series(series: CrashSeries | None, crashed_at: float | None, *, at: float) -> CrashSeries | None:
    """Return the series at the time `at`, or None if there is none.

    Args:
        series: the series so far.
        crashed_at: the time of the last crash, which may be known already. None: there was none since an operator
            has started it, and earlier ones no longer count.
        at: the current time.
    """
    if crashed_at is None:
        return None
    if series is None or crashed_at >= series.ends_at:
        series = CrashSeries(since=crashed_at, times=(crashed_at,))
    elif crashed_at >= series.times[-1] + MIN_CRASH_INTERVAL_S:
        series = replace(series, times=(*series.times, crashed_at)[-_MAX_KEPT_CRASHES:])
    return series if at < series.ends_at else None


def describe_crash_loop(series: CrashSeries, last_failure: str) -> str:
    """Return the reason of the alert about a loop."""
    within = format_duration(series.times[-1] - series.times[0], in_sentence=True)
    return f"at least {len(series.times)} crashes within {within}; the last failure: {last_failure}"
