"""Keeps an overloaded server from spending its time on calls that will miss their deadlines.

Calls that wait in order, for a thread or inside their method, all begin too late once more come than the server can do.
Then it is fully busy, and nothing succeeds.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic

from quaestor_actors.core.balancing.durations import RecentDurations

OVERLOAD_MEMORY_S = 30.0
"""The seconds after a missed deadline, or after a refusal, in which a full server refuses calls."""

LATE_SHARE = 0.95
"""The share of its time after which a call counts as late. Its client's deadline passes before the server's."""


class OverloadGuard:
    """Decides which calls of one service are refused. It needs no lock, because a lost measurement is harmless.

    It acts only after a call has missed its deadline while the server was above its capacity. A server may well do more
    at once than it says.
    """

    def __init__(self) -> None:
        """Start without evidence of overload."""
        self._turns = RecentDurations()
        """The duration of each method, divided by the turns that it may have had to wait, including its own."""
        self._running: list[None] = []
        self._overloaded_until = -math.inf

    @contextmanager
    def admit(self, remaining_s: float | None, *, requests: int, capacity: int) -> Iterator[bool]:
        """Yield whether a method should run now, and measure it while it does.

        Args:
            remaining_s: The time until the call's deadline.
            requests: Those that run or wait for a thread, including this one.
            capacity: The requests that the service can work on at once.
        """
        began_at, is_full = monotonic(), requests > capacity
        remaining_s = math.inf if remaining_s is None else remaining_s
        turns = max(1.0, (len(self._running) + 1) / max(1, capacity))
        # The turns of others count twice, because they vary, too.
        needed_s = 2 * (turns - 1) * self._turns.mean_s + self._turns.ample_s
        if is_full and began_at < self._overloaded_until and remaining_s < needed_s:
            self._overloaded_until = began_at + OVERLOAD_MEMORY_S
            yield False
            return
        self._running.append(None)
        try:
            yield True
        finally:
            self._running.pop()
            duration_s = monotonic() - began_at
            self._turns.record(duration_s / turns)
            if is_full and duration_s >= LATE_SHARE * remaining_s:
                self._overloaded_until = monotonic() + OVERLOAD_MEMORY_S
