"""The calls that wait in a pool, and which of them is next by its `Turn`.

A caller has a *line* at each client that it calls through, and another for its background calls. A line keeps its
order, and the oldest call of all lines is next. But the calls of a *backlog* are old because they are many. So backlogs
come after the other lines, and share the rest equally.
"""

from __future__ import annotations

import math
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator
from operator import attrgetter

from quaestor_actors.core.balancing.calls import Call, Caller, Client
from quaestor_actors.core.balancing.patience import Patience
from quaestor_actors.core.balancing.turn import Turn
from quaestor_actors.util.recent_durations import DurationsByTimeout, RecentDurations

MAX_BACKGROUND_CALLS = 100_000
BURST_CALLS = 4
DEMAND_FACTOR = 1.5
DEMAND_MARGIN_CALLS = 14
USE_CALLS = 20
"""A caller's use of the pool fades over the time that the pool needs for so many calls."""
MIN_TIMED_CALLS = 8
"""Of a caller. With fewer, its calls are taken to be as long as the pool's."""
LONG_WAIT = 0.25
"""The share of a call's timeout that its line must take, and have taken, before the call can lose its turn."""
FRESH_SHARE = 0.9
"""A call that has this share of its timeout left keeps its turn, however long similar calls take."""
OUTLIER = 5
"""A call counts as at most so many usual ones in the estimate of a wait. A pause must not look like overload."""

Line = list[Call]
"""The oldest first. It is not empty."""
_Lines = dict[tuple[Client, Caller], Line]

_get_place = attrgetter("place")


class WaitingCalls:
    def __init__(self, max_calls: int) -> None:
        self._max_calls = max_calls
        self._lines: _Lines = {}
        self._background_lines: _Lines = {}
        self._count = 0
        self._durations = RecentDurations()
        self._durations_by_timeout = DurationsByTimeout()
        self._patience = Patience()

    def __len__(self) -> int:
        return self._count

    def iter_lines(self) -> Iterator[Line]:
        yield from self._lines.values()
        yield from self._background_lines.values()

    def measure_oldest_s(self, now: float) -> float:
        return now - min((line[0].began_at for line in self.iter_lines()), default=now)

    def find_refusal(self, call: Call) -> str:
        """Return why a call may not wait, or "". For other callers, a line counts as one call."""
        lines, key = self._get_lines(call), _get_key(call)
        bound = MAX_BACKGROUND_CALLS if call.is_background else self._max_calls
        if len(lines.get(key, ())) >= bound:
            return f"{bound} calls wait already"
        return f"{bound} other clients wait already" if key not in lines and len(lines) >= bound else ""

    def add(self, call: Call) -> None:
        insort(self._get_lines(call).setdefault(_get_key(call), []), call, key=_get_place)
        self._count += 1

    def remove(self, call: Call) -> None:
        lines, key = self._get_lines(call), _get_key(call)
        line = lines[key]
        del line[bisect_left(line, call.place, key=_get_place)]
        self._count -= 1
        if not line:
            del lines[key]

    def record_duration(self, call: Call, duration_s: float, *, slots: int, now: float) -> None:
        self._durations_by_timeout[call.timeout_s].record(duration_s)
        caller, capped_s = call.caller, min(duration_s, OUTLIER * self._durations.mean_s or math.inf)
        self._durations.record(capped_s)
        caller.durations.record(capped_s)
        caller.used_s, caller.used_at = self._measure_use_s(caller, slots, now) + capped_s, now

    def record_patience(self, call: Call, now: float) -> None:
        """Learn from a gateway's call that has ended. A caller that has left when it said it would teaches nothing."""
        has_left = call.left_s < FRESH_SHARE * call.patience_s
        self._patience.record(min(call.left_s, now - call.began_at), has_left=has_left)

    def find_next(
        self, filter_startable: Callable[[Line], Iterable[Call]], *, slots: int, now: float
    ) -> tuple[Turn, Call] | None:
        """Return the call with the least turn, of those that `filter_startable` lets through."""
        best: tuple[Turn, Call] | None = None
        lines = sorted(self.iter_lines(), key=lambda each: each[0].began_at)
        least_s = min(self._measure_demand_s(each, slots, now) for each in lines) if len(lines) > 1 else math.inf
        for line in lines:
            first = line[0]
            # The later lines are younger, and no call has an earlier turn than its age gives it.
            if best is not None and best[0] <= Turn(since=first.began_at):
                break
            is_backlog = self._is_backlog(line, least_s, slots, now)
            # No call of a line has an earlier turn than its first one.
            if best is not None and best[0] <= _find_turn(first, now, is_backlog=is_backlog):
                continue
            if (found := self._find_in_line(line, filter_startable(line), slots, now)) is not None:
                call, is_late = found
                turn = _find_turn(call, now, is_backlog=is_backlog, is_late=is_late)
                best = (turn, call) if best is None or turn < best[0] else best
        return best

    def is_overloaded(self, *, slots: int, now: float) -> bool:
        """Return whether a call may lose its turn."""
        return any(
            self._estimate_wait_s(line, slots, now) > LONG_WAIT * self._expect_timeout_s(line[0], age_s=0.0)
            for line in self.iter_lines()
        )

    def _find_in_line(self, line: Line, startable: Iterable[Call], slots: int, now: float) -> tuple[Call, bool] | None:
        """Return the oldest call that can start, unless overload has left it too little time, and whether it is late.

        Served strictly in order, each call of a lasting overload would begin just before its deadline, and fail. A late
        call stays. It gets a slot that no call with more time can use, the newest first.
        """
        wait_s, newest = self._estimate_wait_s(line, slots, now), None
        for newest in startable:
            timeout_s = self._expect_timeout_s(newest, age_s := now - newest.began_at)
            needed_s = min(self._durations_by_timeout[newest.timeout_s].ample_s, FRESH_SHARE * timeout_s)
            if wait_s <= LONG_WAIT * timeout_s or timeout_s - age_s >= needed_s:
                return newest, False
        return None if newest is None else (newest, True)

    def _expect_timeout_s(self, call: Call, age_s: float) -> float:
        """A gateway's caller may leave sooner than it says, because a proxy in front has its own timeout."""
        learned_s = self._patience.expect_timeout_s(age_s) if call.is_proxied else math.inf
        return min(call.timeout_s, call.patience_s, learned_s)

    def _is_backlog(self, line: Line, least_demand_s: float, slots: int, now: float) -> bool:
        """Return whether a line is longer than chance explains.

        Its length alone would not tell: the lines of equal callers differ, and one that yields grows longer still.
        """
        if len(line) <= slots:
            return False
        span_s = line[-1].began_at - line[0].began_at
        is_burst = len(line) > slots + BURST_CALLS + span_s * slots / self._expect_s(line[0].caller)
        fair_s = DEMAND_FACTOR * least_demand_s + DEMAND_MARGIN_CALLS * self._usual_s
        return is_burst or self._measure_demand_s(line, slots, now) > fair_s

    def _measure_demand_s(self, line: Line, slots: int, now: float) -> float:
        """Return the work that waits in a line, and that which its caller has lately had."""
        return len(line) * self._expect_s(line[0].caller) + self._measure_use_s(line[0].caller, slots, now)

    def _expect_s(self, caller: Caller) -> float:
        is_timed = caller.durations.count >= MIN_TIMED_CALLS and caller.durations.mean_s
        return caller.durations.mean_s if is_timed else self._usual_s

    def _measure_use_s(self, caller: Caller, slots: int, now: float) -> float:
        return caller.used_s * math.exp((caller.used_at - now) * slots / (USE_CALLS * self._usual_s))

    @property
    def _usual_s(self) -> float:
        """Until a call has shown how long they take, a second is assumed."""
        return self._durations.mean_s or 1.0

    def _estimate_wait_s(self, line: Line, slots: int, now: float) -> float:
        ahead = min(self._count, len(line) * (len(self._lines) + len(self._background_lines)))
        return min(ahead * self._durations.mean_s / slots, now - line[0].began_at)

    def _get_lines(self, call: Call) -> _Lines:
        return self._background_lines if call.is_background else self._lines


def _find_turn(call: Call, now: float, *, is_backlog: bool, is_late: bool = False) -> Turn:
    held, since = 0, call.began_at
    if is_backlog:
        # A backlog that holds no slot takes turns with the other lines, so that neither starves.
        held, since = call.caller.held, max(since, call.caller.freed_at)
    return Turn(now < call.client.yields_until, call.is_background, is_late, held, -call.began_at if is_late else since)


def _get_key(call: Call) -> tuple[Client, Caller]:
    return call.client, call.caller
