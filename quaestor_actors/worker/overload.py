"""Keeps an overloaded server from spending its time on calls that will miss their deadlines.

Calls that wait in order, for a thread or inside their method, all begin too late once more come than the server can do.
Then it is fully busy, and nothing succeeds.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic

from quaestor_actors.util.recent_durations import DurationsByTimeout

MISSES_TO_REFUSE = 3
"""Refusals begin when crowded calls have missed so many deadlines. Each that is met takes back `SUCCESS_WEIGHT`."""
SUCCESS_WEIGHT = 0.1

MIN_REFUSING_S = 30.0
REFUSING_TIMEOUTS = 20
"""Refusals end after so many timeouts, and at least `MIN_REFUSING_S`, without a sign that the overload lasts."""

LASTING_SHARE = 0.4
"""The share of its timeout from which a crowded call is such a sign. Refusals are none, or they would never end."""

LATE_SHARE = 0.95
"""The share of its timeout after which a call counts as late. Its client's deadline passes before the server's."""

LONG_WAIT_SHARE = 0.1
"""The share of its timeout from which a call's wait for a thread shows a backlog."""


class OverloadGuard:
    """Decides which calls of one service are refused. It needs no lock, because a lost measurement is harmless.

    A call is *crowded* if the service is above its capacity, and the call may have to wait for other unary ones, or has
    waited. Only such calls are refused, and only after several have missed their deadlines: a server may well do more
    at once than it says.
    """

    def __init__(self) -> None:
        self._turns = DurationsByTimeout()
        """The duration of each method, divided by the turns that it may have had to wait, including its own."""
        self._running: list[None] = []
        self._misses = 0.0
        self._refuses_until = -math.inf

    @contextmanager
    def admit(self, *, arrived_at: float, remaining_s: float | None, requests: int, capacity: int) -> Iterator[bool]:
        """Yield whether a method should run now, and measure it while it does.

        `arrived_at` is on the monotonic clock. `requests` run or wait for a thread, and include this one.
        """
        began_at, remaining_s = monotonic(), math.inf if remaining_s is None else remaining_s
        timeout_s = began_at - arrived_at + remaining_s
        turns, turn = max(1.0, (len(self._running) + 1) / max(1, capacity)), self._turns[timeout_s]
        is_crowded = requests > capacity and (turns > 1 or began_at - arrived_at > LONG_WAIT_SHARE * timeout_s)
        # The turns of others count twice, because they vary, too.
        if is_crowded and began_at < self._refuses_until and remaining_s < 2 * (turns - 1) * turn.mean_s + turn.ample_s:
            yield False
            return
        self._running.append(None)
        try:
            yield True
        finally:
            self._running.pop()
            now = monotonic()
            turn.record((now - began_at) / turns)
            used = (now - arrived_at) / timeout_s if is_crowded and timeout_s > 0 else 0.0
            self._misses = max(0.0, self._misses + (1 if used >= LATE_SHARE else -SUCCESS_WEIGHT))
            if self._misses >= MISSES_TO_REFUSE or (now < self._refuses_until and used >= LASTING_SHARE):
                self._misses, self._refuses_until = 0.0, now + max(MIN_REFUSING_S, REFUSING_TIMEOUTS * timeout_s)
