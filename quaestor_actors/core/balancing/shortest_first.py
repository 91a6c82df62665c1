"""The order of `shortestFirst`: a call is *due* as if it had been made later, by a delay that grows with its length.

The delay is fixed when the call comes, so only calls that come within that time can pass it, and none starves.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Hashable
from operator import attrgetter

from quaestor_actors.core.balancing.calls import Call
from quaestor_actors.core.balancing.lengths import Lengths, classify
from quaestor_actors.core.balancing.lines import Lines, remove_sorted
from quaestor_actors.core.balancing.patience import Patience
from quaestor_actors.util.recently_used import RecentlyUsed

DELAY_FACTOR = 20
"""A call's delay, in its expected durations."""
YIELDED_SHARE = 0.25
"""A call loses its delay after this share of the time that it can wait. An overload takes longer, and so has the order
of first come."""
MAX_CLASSES = 500

_get_hurry = attrgetter("hurries_at", "entry")


class ShortestFirst:
    def __init__(self) -> None:
        self.lengths = Lengths()
        self.lines = Lines(attrgetter("due_at"))
        self._patience = RecentlyUsed[Hashable, Patience](MAX_CLASSES)
        """Among all calls of a pool, the few long ones whose callers leave would go unnoticed."""
        self._delayed: list[Call] = []
        """The first is the next to lose its delay."""

    def add(self, call: Call, *, timeout_s: float) -> None:
        expected_s = self.lengths.expect_s(call)
        if call.may_leave:
            timeout_s = min(timeout_s, self.find_patience(call).expect_timeout_s(age_s=0.0))
        call.delay_s = DELAY_FACTOR * expected_s
        call.hurries_at = call.began_at + YIELDED_SHARE * min(timeout_s - expected_s, call.max_wait_s)
        self.lines.add(call)
        if call.delay_s:
            insort(self._delayed, call, key=_get_hurry)

    def remove(self, call: Call) -> None:
        self.lines.remove(call)
        if call.delay_s:
            remove_sorted(self._delayed, call, _get_hurry)
            call.delay_s = 0.0

    def find_patience(self, call: Call) -> Patience:
        """Return that of the calls of its kind and size. One departure is enough, because it only costs the order."""
        return self._patience.use(classify(call), lambda: Patience(min_departures=1))

    def hurry(self, now: float) -> None:
        """Take the delay from the calls that can no longer afford it."""
        while self._delayed and (call := self._delayed[0]).hurries_at <= now:
            self.remove(call)
            self.lines.add(call)
