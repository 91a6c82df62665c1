"""Finds out whether a service has clients whose calls this host cannot count.

It compares the calls that the members report with those that the host has sent. The running calls alone cannot tell,
because a report also has this host's calls that have ended since.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from quaestor_actors.rpc.service_discovery_pb2 import MemberMsg

MEMORY_S = 60.0
"""The seconds for which a call that this host has not sent shows that there are other clients."""

MIN_PERIOD_S = 0.5
"""The shortest time between two comparisons. It is longer than a report lags."""


class OtherClients:
    """The evidence of other clients of one service. Times are monotonic seconds."""

    def __init__(self) -> None:
        """Start without any."""
        self.exist_until = -math.inf
        self.host_calls = 0
        """The calls that this host has started since the last comparison. The owner adds to it."""
        self.host_calls_per_s = 0.0
        self._compared_at = -math.inf
        self._started: dict[tuple[str, int], int] = {}
        self._unreported = 0
        """The earlier calls of this host that the members' next reports may count."""
        self._host_running: int | None = None

    def compare(self, members: Sequence[MemberMsg], *, host_running: int, now: float) -> None:
        """Take the members of a balancer's answer, and the calls that this host has running there."""
        if now < self._compared_at + MIN_PERIOD_S:
            return
        before, self._started = self._started, {(each.host_name, each.port): each.started for each in members}
        sent = self._unreported + self.host_calls
        unreported = sent - sum(max(0, count - before.get(at, count)) for at, count in self._started.items())
        may_run = sent + (host_running if self._host_running is None else self._host_running)
        is_countable = all(each.HasField("started") and not each.HasField("load_rate") for each in members)
        if not is_countable or unreported < 0 or sum(each.running for each in members) > may_run:
            self.exist_until = now + MEMORY_S
        self.host_calls_per_s = self.host_calls / (now - self._compared_at)
        self._unreported = max(0, min(unreported, self.host_calls))
        self._compared_at, self._host_running, self.host_calls = now, host_running, 0
