"""The calls that wait in a pool, and which of them is next by its `Turn`.

A line keeps its order, and the oldest call of all lines is next. But the calls of a *backlog* are old because they are
many. So backlogs come after the other lines, and share the rest equally. With `shortestFirst`, the turns fall alike,
and a shorter call may then take one.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from itertools import count
from operator import attrgetter
from typing import NamedTuple

from quaestor_actors.core.balancing.calls import Call, Caller
from quaestor_actors.core.balancing.lines import Line, Lines
from quaestor_actors.core.balancing.patience import Patience
from quaestor_actors.core.balancing.shortest_first import ShortestFirst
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


class _Search(NamedTuple):
    """What holds during one choice of a call."""

    filter_startable: Callable[[Line], Iterable[Call]]
    is_backlog: Callable[[Call], bool]
    slots: int
    now: float


class WaitingCalls:
    def __init__(self, max_calls: int, *, is_shortest_first: bool) -> None:
        self._max_calls = max_calls
        self._lines = Lines(attrgetter("began_at"), get_place=attrgetter("place"))
        self.shortest_first = ShortestFirst() if is_shortest_first else None
        self._count, self._entries = 0, count()
        self._durations = RecentDurations()
        self._durations_by_timeout = DurationsByTimeout()
        self._patience = Patience()

    def __len__(self) -> int:
        return self._count

    def iter_lines(self) -> Iterator[Line]:
        """Each begins with its oldest call."""
        return iter(self._lines)

    def measure_oldest_s(self, now: float) -> float:
        return now - min((line[0].began_at for line in self._lines), default=now)

    def find_refusal(self, call: Call) -> str:
        """Return why a call may not wait, or "". For other callers, a line counts as one call."""
        line, lines = self._lines.get_line(call), self._lines.count(is_background=call.is_background)
        bound = MAX_BACKGROUND_CALLS if call.is_background else self._max_calls
        if len(line) >= bound:
            return f"{bound} calls wait already"
        return f"{bound} other clients wait already" if not line and lines >= bound else ""

    def add(self, call: Call) -> None:
        call.entry = next(self._entries)
        self._lines.add(call)
        self._count += 1
        if self.shortest_first is not None:
            self.shortest_first.add(call, timeout_s=self._expect_timeout_s(call, age_s=0.0))

    def remove(self, call: Call) -> None:
        self._lines.remove(call)
        self._count -= 1
        if self.shortest_first is not None:
            self.shortest_first.remove(call)

    def record_duration(self, call: Call, duration_s: float, *, slots: int, now: float) -> None:
        self._durations_by_timeout[call.timeout_s].record(duration_s)
        caller, capped_s = call.caller, min(duration_s, OUTLIER * self._durations.mean_s or math.inf)
        self._durations.record(capped_s)
        caller.durations.record(capped_s)
        caller.used_s, caller.used_at = self._measure_use_s(caller, slots, now) + capped_s, now

    def record_patience(self, call: Call, now: float) -> None:
        """Learn from a gateway's call that has ended. A caller that has left when it said it would teaches nothing."""
        age_s, has_left = min(call.left_s, now - call.began_at), call.left_s < FRESH_SHARE * call.patience_s
        self._patience.record(age_s, has_left=has_left)
        if self.shortest_first is not None:
            self.shortest_first.find_patience(call).record(age_s, has_left=has_left)

    def find_next(
        self, filter_startable: Callable[[Line], Iterable[Call]], *, slots: int, now: float
    ) -> tuple[Turn, Call] | None:
        """Return the next call and its turn, of those that `filter_startable` lets through."""
        search = _Search(filter_startable, self._judge_backlogs(slots, now), slots, now)
        found = self._find_first(search)
        if found is None or found[0].is_late or self.shortest_first is None:
            return found
        self.shortest_first.hurry(now)
        call = self._find_shorter(found[1], self.shortest_first.lines, search)
        return _find_turn(call, now, is_backlog=search.is_backlog(call)), call

    def estimate_places(self, asked: int, *, slots: int, now: float) -> Callable[[Call], int]:
        """Return a function for so many calls, which gives 1 for the next. It goes through the lines only once.

        Where there is a backlog, the lines are taken to have equal turns.
        """
        lines = self._lines if self.shortest_first is None else self.shortest_first.lines
        is_backlog = cache(self._judge_backlogs(slots, now))
        lengths = Counter((each[0].is_background, is_backlog(each[0]), len(each)) for each in lines)
        plain = [each for each in lines if not is_backlog(each[0])]
        merged = sorted((call for each in plain if len(each) < asked for call in each), key=lines.get_rank)
        runs = [merged, *(each for each in plain if len(each) >= asked)]

        def estimate(call: Call) -> int:
            turns, has_backlog = lines.count_before(call), is_backlog((own := lines.get_line(call))[0])
            ahead = 0
            if not has_backlog:
                ahead = turns + sum(lines.count_older(call, each) for each in runs) - lines.count_older(call, own)
            for (is_background, is_long, length), number in lengths.items():
                if (is_long or has_backlog) and is_background <= call.is_background:
                    its_turns = length if is_background < call.is_background else turns + (not is_long)
                    ahead += number * min(length, its_turns)
            return 1 + max(turns, ahead)

        return estimate

    def _judge_backlogs(self, slots: int, now: float) -> Callable[[Call], bool]:
        least_s = cache(lambda: min(self._measure_demand_s(each, slots, now) for each in self._lines))
        return partial(self._is_backlog, least_s, slots, now)

    def _find_first(self, search: _Search) -> tuple[Turn, Call] | None:
        """Return the call with the least turn."""
        best: tuple[Turn, Call] | None = None
        for line in self._lines:
            first = line[0]
            # The later lines are younger, and no call has an earlier turn than its age gives it.
            if best is not None and best[0] <= Turn(is_background=first.is_background, since=first.began_at):
                break
            is_backlog = search.is_backlog(first)
            # No call of a line has an earlier turn than its first one.
            if best is not None and best[0] <= _find_turn(first, search.now, is_backlog=is_backlog):
                continue
            if (found := self._find_in_line(line, search)) is not None:
                call, is_late = found
                turn = _find_turn(call, search.now, is_backlog=is_backlog, is_late=is_late)
                best = (turn, call) if best is None or turn < best[0] else best
        return best

    def _find_shorter(self, call: Call, by_due: Lines, search: _Search) -> Call:
        """Return the call that takes the turn of another, because it is due sooner. A backlog keeps its turns."""
        best, (_, is_backlog, slots, now) = call, search
        for line in [by_due.get_line(call)] if is_backlog(call) else by_due:
            first = line[0]
            if (first.is_background, first.due_at) >= (call.is_background, best.due_at):
                break
            is_own = first.caller is call.caller
            is_equal = (first.is_background, _yields(first, now)) == (call.is_background, _yields(call, now))
            if not is_equal or (is_backlog(first) and not is_own):
                continue
            # A caller that keeps the pool busy by itself always has one more short call. So it passes no other, and
            # neither do the calls that are due after its own.
            if not is_own and self._measure_use_s(first.caller, slots, now) > DEMAND_MARGIN_CALLS * self._usual_s:
                break
            other, is_late = self._find_in_line(line, search) or (best, False)
            best = best if is_late or other.due_at >= best.due_at else other
        return best

    def is_overloaded(self, *, slots: int, now: float) -> bool:
        """Return whether a call may lose its turn."""
        return any(
            self._estimate_wait_s(line, slots, now) > LONG_WAIT * self._expect_timeout_s(line[0], age_s=0.0)
            for line in self._lines
        )

    def _find_in_line(self, line: Line, search: _Search) -> tuple[Call, bool] | None:
        """Return the first call that can start, unless overload has left it too little time, and whether it is late.

        Served strictly in order, each call of a lasting overload would begin just before its deadline, and fail. A late
        call stays. It gets a slot that no call with more time can use, the newest first.
        """
        filter_startable, _, slots, now = search
        wait_s, newest = self._estimate_wait_s(self._lines.get_line(line[0]), slots, now), None
        for newest in filter_startable(line):
            timeout_s = self._expect_timeout_s(newest, age_s := now - newest.began_at)
            needed_s = min(self._durations_by_timeout[newest.timeout_s].ample_s, FRESH_SHARE * timeout_s)
            if wait_s <= LONG_WAIT * timeout_s or timeout_s - age_s >= needed_s:
                return newest, False
        return None if newest is None else (newest, True)

    def _expect_timeout_s(self, call: Call, age_s: float) -> float:
        """A gateway's caller may leave sooner than it says, because a proxy in front has its own timeout."""
        learned_s = self._patience.expect_timeout_s(age_s) if call.may_leave else math.inf
        return min(call.timeout_s, call.patience_s, learned_s)

    def _is_backlog(self, least_demand_s: Callable[[], float], slots: int, now: float, call: Call) -> bool:
        """Return whether a call's line is longer than chance explains.

        Its length alone would not tell: the lines of equal callers differ, and one that yields grows longer still.
        """
        if len(line := self._lines.get_line(call)) <= slots:
            return False
        span_s = line[-1].began_at - line[0].began_at
        if len(line) > slots + BURST_CALLS + span_s * slots / self._expect_s(line[0].caller):
            return True
        excess_s = self._measure_demand_s(line, slots, now) - DEMAND_MARGIN_CALLS * self._usual_s
        return excess_s > 0 and excess_s > DEMAND_FACTOR * least_demand_s()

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
        ahead = min(self._count, len(line) * len(self._lines))
        return min(ahead * self._durations.mean_s / slots, now - line[0].began_at)


def _find_turn(call: Call, now: float, *, is_backlog: bool, is_late: bool = False) -> Turn:
    held, since = 0, call.began_at
    if is_backlog:
        # A backlog that holds no slot takes turns with the other lines, so that neither starves.
        held, since = call.caller.held, max(since, call.caller.freed_at)
    return Turn(_yields(call, now), call.is_background, is_late, held, -call.began_at if is_late else since)


def _yields(call: Call, now: float) -> bool:
    return now < call.client.yields_until
