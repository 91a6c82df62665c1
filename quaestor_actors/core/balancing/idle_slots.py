"""Finds that a pool's slots stay idle while calls wait, because of the network between its parts."""

from __future__ import annotations

import math
from collections.abc import Sequence

from quaestor_actors.core.balancing.choice import Hindrance
from quaestor_actors.core.balancing.members import Member
from quaestor_actors.core.balancing.timing import TICK_S
from quaestor_actors.core.duration import format_duration

SPAN_S = 3.0
"""The share of idle slots is averaged over about so long."""
IDLE_SHARE = 0.15
"""The way of a far client to its member usually wastes as much again, but the queue does not see that."""
LASTING_S = 10.0


class IdleSlots:
    def __init__(self) -> None:
        self._share = 0.0
        self._since = math.inf
        self._cause = ""

    def tick(self, members: Sequence[Member], unreached: Sequence[Member], now: float) -> None:
        """`members` are the open ones, if calls wait. The oldest of these calls cannot reach the `unreached`."""
        on_the_way = [slot for each in members for slot in each.held if now < slot.since + slot.way_s]
        free = sum(max(0, each.slots - each.taken) for each in unreached)
        share = (free + len(on_the_way)) / max(1, sum(each.slots for each in members))
        self._share += (share - self._share) * TICK_S / SPAN_S
        self._since = min(self._since, now) if self._share >= IDLE_SHARE else math.inf
        if free:
            self._cause = f"for the oldest call, {Hindrance.UNREACHED} at {unreached[0].address}"
        elif on_the_way:
            trip = format_duration(on_the_way[0].way_s, in_sentence=True)
            self._cause = f"a round trip from the queue to {on_the_way[0].call.client.caller.name} takes {trip}"

    def describe(self, now: float) -> tuple[float, str] | None:
        """Return for how long that has been so, and why."""
        if now < self._since + LASTING_S:
            return None
        return now - self._since, f"at least {self._share:.0%} of its slots are idle while calls wait; {self._cause}"
