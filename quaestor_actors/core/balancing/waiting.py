"""The calls that wait in a pool, and which of them is next.

Each caller has a *line*, and another for its background calls. A line keeps its order, and the oldest call of all lines
is next. But a long line is a *backlog*: its calls are old because they are many. So backlogs come after the other
lines, and share the rest equally.
"""

from __future__ import annotations

import math
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from quaestor_actors.core.balancing.calls import Call, Client
from quaestor_actors.util.recent_durations import DurationsByTimeout, RecentDurations

MAX_BACKGROUND_CALLS = 100_000
MAX_ROUNDS = 3
"""A backlog has more calls than the pool has slots, times the calls of the shortest line, up to this.

If all lines are long, the pool is only busy. Letting one of them yield would lengthen its longest waits.
"""
LONG_WAIT = 0.25
"""The share of a call's timeout that its line must take, and have taken, before the call can lose its turn."""
FRESH_SHARE = 0.9
"""A call that has this share of its timeout left keeps its turn, however long similar calls take."""
OUTLIER = 5
"""A call counts as at most so many usual ones in the estimate of a wait. A pause must not look like overload."""

Line = list[Call]
"""The oldest first. It is not empty."""
_Lines = dict[tuple[Client, str], Line]


class Turn(NamedTuple):
    """The call with the least is next."""

    yields: bool = False
    """Its client has left a slot unused."""
    is_background: bool = False
    is_late: bool = False
    held: int = 0
    """The slots of its caller, if it is part of a backlog."""
    since: float = 0.0


class WaitingCalls:
    def __init__(self, max_calls: int) -> None:
        self._max_calls = max_calls
        self._lines: _Lines = {}
        self._background_lines: _Lines = {}
        self._count = 0
        self._durations = RecentDurations()
        self._durations_by_timeout = DurationsByTimeout()

    def __len__(self) -> int:
        return self._count

    def measure_oldest_s(self, now: float) -> float:
        return now - min((line[0].began_at for line in self._iter_lines()), default=now)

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
        del line[line.index(call, bisect_left(line, _get_place(call), key=_get_place))]
        self._count -= 1
        if not line:
            del lines[key]

    def record_duration(self, call: Call, duration_s: float) -> None:
        self._durations_by_timeout[call.timeout_s].record(duration_s)
        self._durations.record(min(duration_s, OUTLIER * self._durations.mean_s or math.inf))

    def find_next(
        self, filter_startable: Callable[[Line], Iterable[Call]], *, slots: int, now: float
    ) -> tuple[Turn, Call] | None:
        best: tuple[Turn, Call] | None = None
        lines = sorted(self._iter_lines(), key=lambda each: each[0].began_at)
        max_length = slots * min([MAX_ROUNDS, *map(len, lines)])
        for line in lines:
            first = line[0]
            if best is not None and best[0] <= Turn(since=first.began_at):
                break
            # No call of a line has an earlier turn than its first one.
            if first.client.is_stalled or (best is not None and best[0] <= self._rank(line, first, max_length, now)):
                continue
            found = self._find_in_line(line, filter_startable(line), slots, max_length, now)
            if found is not None and (best is None or found[0] < best[0]):
                best = found
        return best

    def is_overloaded(self, *, slots: int, now: float) -> bool:
        """Return whether a call may lose its turn."""
        return any(
            self._estimate_wait_s(line, slots, now) > LONG_WAIT * line[0].timeout_s for line in self._iter_lines()
        )

    def _find_in_line(
        self, line: Line, startable: Iterable[Call], slots: int, max_length: int, now: float
    ) -> tuple[Turn, Call] | None:
        """Return the oldest call that can start, unless overload has left it too little time.

        Served strictly in order, each call of a lasting overload would begin just before its deadline, and fail. A late
        call stays. It gets a slot that no call with more time can use, the newest first.
        """
        wait_s, newest = self._estimate_wait_s(line, slots, now), None
        for newest in startable:
            timeout_s = newest.timeout_s
            needed_s = min(self._durations_by_timeout[timeout_s].ample_s, FRESH_SHARE * timeout_s)
            if wait_s <= LONG_WAIT * timeout_s or newest.deadline - now >= needed_s:
                return self._rank(line, newest, max_length, now), newest
        if newest is None:
            return None
        return self._rank(line, newest, max_length, now)._replace(is_late=True, since=-newest.began_at), newest

    def _rank(self, line: Line, call: Call, max_length: int, now: float) -> Turn:
        client, held, since = call.client, 0, call.began_at
        if len(line) > max_length:
            caller, key = client.callers[call.caller_name], _get_key(call)
            held = caller.calls - len(self._lines.get(key, ())) - len(self._background_lines.get(key, ()))
            # A backlog that holds no slot takes turns with the other lines, so that neither starves.
            since = max(since, caller.freed_at)
        return Turn(now < client.yields_until, call.is_background, held=held, since=since)

    def _estimate_wait_s(self, line: Line, slots: int, now: float) -> float:
        ahead = min(self._count, len(line) * (len(self._lines) + len(self._background_lines)))
        return min(ahead * self._durations.mean_s / slots, now - line[0].began_at)

    def _get_lines(self, call: Call) -> _Lines:
        return self._background_lines if call.is_background else self._lines

    def _iter_lines(self) -> Iterator[Line]:
        yield from self._lines.values()
        yield from self._background_lines.values()


def _get_key(call: Call) -> tuple[Client, str]:
    return call.client, call.caller_name


def _get_place(call: Call) -> tuple[float, int]:
    """The number decides between calls of one moment, so that one which asks again keeps its place."""
    return call.began_at if call.place is None else call.place, call.number
