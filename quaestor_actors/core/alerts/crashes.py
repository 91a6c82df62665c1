"""Decides when the crashes of a member or an actor are a loop, however well it serves in between.

The time for which it must stay up to count as recovered follows from its own crashes. So a slow loop does not flap.
"""

from __future__ import annotations

import math
from dataclasses import replace

from quaestor_actors.core.duration import format_duration
from quaestor_actors.util.data_classes import dataclass

_MIN_CRASHES = 3
_MIN_INTERVAL_S = 30.0
"""Further crashes within this time belong to the one before. One short burst is no loop."""
_MAX_INTERVAL_S = 48 * 3600.0
"""After this time, a crash has nothing to do with the one before."""
_QUIET_FACTOR = 3.0
"""A loop is over after this many times the longest of its recent intervals."""
_MAX_KEPT_INTERVALS = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class CrashSeries:
    """The crashes of one member or actor that belong together. Times are seconds since the epoch."""

    since: float
    last_at: float
    counted_at: float
    """The time of the last crash that did not belong to the one before."""
    intervals_s: tuple[float, ...] = ()
    """For each of the latest counted crashes but the first, the seconds without a crash before it."""

    @property
    def is_loop(self) -> bool:
        return len(self.intervals_s) + 1 >= _MIN_CRASHES

    @property
    def ends_at(self) -> float:
        """When the series is over, unless there is another crash."""
        quiet_s = max(_MIN_INTERVAL_S, _QUIET_FACTOR * max(self.intervals_s)) if self.is_loop else math.inf
        return self.last_at + min(_MAX_INTERVAL_S, quiet_s)


def update_series(series: CrashSeries | None, crashed_at: float | None, *, at: float) -> CrashSeries | None:
    """Return the series at the time `at`, or None if there is none.

    `crashed_at` is the time of the last crash, which may be known already. If it is None, there was none since an
    operator has started the member or actor, and earlier ones no longer count.
    """
    if crashed_at is None:
        return None
    if series is None or crashed_at >= series.ends_at:
        series = CrashSeries(since=crashed_at, last_at=crashed_at, counted_at=crashed_at)
    elif crashed_at >= series.counted_at + _MIN_INTERVAL_S:
        intervals_s = (*series.intervals_s, crashed_at - series.last_at)[-_MAX_KEPT_INTERVALS:]
        series = replace(series, last_at=crashed_at, counted_at=crashed_at, intervals_s=intervals_s)
    elif crashed_at > series.last_at:
        series = replace(series, last_at=crashed_at)
    return series if at < series.ends_at else None


def describe_loop(series: CrashSeries, last_failure: str) -> str:
    within = format_duration(series.last_at - series.since, in_sentence=True)
    return f"at least {len(series.intervals_s) + 1} crashes within {within}; the last failure: {last_failure}"
