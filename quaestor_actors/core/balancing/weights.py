"""Weights of members for clients that choose by themselves, from the loads that the balancer hears.

A member's weight is its request capacity times its speed: the requests that it ends while one of its places is busy.
So it does not depend on how many calls the member gets. Weights that followed the present load would swing with the
queues, and each correction would overload other members.

Equal members shall have exactly equal weights. So the steps are large, and a weight changes only when chance does not
explain the difference.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.location import Location

STEP = 1.25
"""Weights differ from the capacity by powers of this factor."""

TOLERATED_STEPS = 0.5
DOUBT = 3.0
"""A weight changes if the speed is further away than the tolerated steps, and this many standard errors."""

FEW_REQUESTS = 20
"""Fewer ended requests say nothing about the speed."""

MANY_REQUESTS = 1_000
MEMORY_S = 30.0
"""After as many requests, or this time, what was counted before counts half."""

WAITING_SHARE = 0.1
"""How much a waiting request counts of one in work. Without any, all calls would go on coming to a member that is full,
if it can do less at the same time than it says."""


@dataclass(slots=True)
class _Member:
    """One location, with its last report and what was counted until then."""

    capacity: int
    busy_places: float
    done: int | None
    """The requests that it has ended well since its start; None: it does not count them."""
    at: float
    halved_at: float
    ended: float = 0.0
    busy_s: float = 0.0
    steps: int = 0

    def advance(self, now: float) -> None:
        """Let the last report count until now."""
        self.busy_s += self.busy_places * (now - self.at)
        self.at = now
        if self.ended >= MANY_REQUESTS or now - self.halved_at >= MEMORY_S:
            self.ended, self.busy_s, self.halved_at = self.ended / 2, self.busy_s / 2, now


class Weights:
    """The weights of all members, updated in place. Times are seconds of a monotonic clock."""

    __slots__ = ("_members",)

    def __init__(self) -> None:
        """Start without members."""
        self._members: dict[Location, _Member] = {}

    def of(self, location: Location) -> float | None:
        """Return the weight of a member; None: it has never reported a load."""
        member = self._members.get(location)
        return None if member is None else member.capacity * STEP**member.steps

    def reported(self, location: Location, report: LoadReport, *, now: float) -> None:
        """Take the load of a member. A capacity of 0 is ignored: nobody calls the member."""
        if report.request_capacity == 0:
            return
        done = None
        if report.started_requests is not None:
            # A member that fails quickly is not fast.
            done = report.started_requests - report.current_requests - (report.failed_requests or 0)
        member = self._members.get(location)
        if member is None or member.capacity != report.request_capacity:
            self._members[location] = _Member(
                capacity=report.request_capacity, busy_places=_busy_places(report), done=done, at=now, halved_at=now
            )
            return
        member.advance(now)
        if done is not None and member.done is not None:
            member.ended += max(0, done - member.done)
        member.busy_places, member.done = _busy_places(report), done

    def forget(self, location: Location) -> None:
        """Drop a location; its next process begins anew."""
        self._members.pop(location, None)

    def adjust(self, locations: Iterable[Location], *, now: float) -> None:
        """Adjust the weights of a service's members to their speeds."""
        members = [member for each in locations if (member := self._members.get(each)) is not None]
        for member in members:
            member.advance(now)
        measured = [member for member in members if member.ended >= FEW_REQUESTS and member.busy_s > 0]
        if not measured:
            return
        speeds = [member.ended / member.busy_s for member in measured]
        mean = sum(speeds) / len(speeds)
        for member, speed in zip(measured, speeds, strict=True):
            steps = math.log(speed / mean, STEP)
            doubt = DOUBT / math.sqrt(member.ended) / math.log(STEP)
            if abs(steps - member.steps) > TOLERATED_STEPS + doubt:
                member.steps = round(steps)


def _busy_places(report: LoadReport) -> float:
    """Return how many of the member's places are busy, and a share of what waits for one."""
    load = report.known_load_rate
    requests = report.current_requests if load is None else load * report.request_capacity
    in_work = min(requests, report.request_capacity)
    return in_work + WAITING_SHARE * (requests - in_work)
