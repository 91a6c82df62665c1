"""Derives the weights of members from their load reports, for clients that balance their calls by themselves.

A member's weight is its capacity times its speed. The speed is the number of completed requests divided by the time
spent on them, so it does not depend on how many calls the member gets. Weights that followed the current load would
oscillate, because each correction would overload other members.

Equal members should have exactly equal weights. So weights change in large steps, and only when chance does not explain
the difference in speed.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.location import Location

WEIGHT_STEP_FACTOR = 1.25
"""A member's weight is its capacity times a power of this."""
TOLERATED_STEPS = 0.5
TOLERATED_STANDARD_ERRORS = 3.0
"""A weight changes only if the speed is off by more than both tolerances together."""
MIN_REQUESTS_FOR_SPEED = 20
HALF_LIFE_REQUESTS = 1_000
HALF_LIFE_S = 30.0
QUEUED_REQUEST_FRACTION = 0.1
"""A queued request counts as this part of a running one.

With 0, a member that overstates its capacity would keep getting all its calls while it is full.
"""


class MemberWeights:
    """The weights of all members, updated in place. Times are monotonic seconds."""

    __slots__ = ("_members",)

    def __init__(self) -> None:
        self._members: dict[Location, _Member] = {}

    def get_weight(self, location: Location) -> float | None:
        member = self._members.get(location)
        return None if member is None else member.capacity * WEIGHT_STEP_FACTOR**member.steps

    def record_load(self, location: Location, report: LoadReport, *, now: float) -> None:
        if (capacity := report.request_capacity) == 0:
            # Nobody calls the member.
            return
        running, successes = _count_running(report), None
        if report.started_requests is not None:
            # A member that fails quickly is not fast.
            successes = report.started_requests - report.current_requests - (report.failed_requests or 0)
        member = self._members.get(location)
        if member is None or member.capacity != capacity:
            self._members[location] = _Member(
                capacity, running, successes, report.busy_s, updated_at=now, halved_at=now
            )
            return
        member.advance(now)
        if successes is not None and member.successes is not None:
            member.recent_requests += max(0, successes - member.successes)
        if report.busy_s is not None and member.busy_s is not None:
            member.recent_busy_s += max(0.0, report.busy_s - member.busy_s)
        member.running, member.successes, member.busy_s = running, successes, report.busy_s

    def forget_member(self, location: Location) -> None:
        """Let the next process at this location start without a history."""
        self._members.pop(location, None)

    def adjust(self, locations: Iterable[Location], *, now: float) -> None:
        """Adjust the weights of one service's members to their speeds."""
        members = [member for each in locations if (member := self._members.get(each)) is not None]
        for member in members:
            member.advance(now)
        measured = [
            each for each in members if each.recent_requests >= MIN_REQUESTS_FOR_SPEED and each.recent_busy_s > 0
        ]
        if not measured:
            return
        speeds = [member.recent_requests / member.recent_busy_s for member in measured]
        mean = sum(speeds) / len(speeds)
        for member, speed in zip(measured, speeds, strict=True):
            steps = math.log(speed / mean, WEIGHT_STEP_FACTOR)
            noise = TOLERATED_STANDARD_ERRORS / math.sqrt(member.recent_requests) / math.log(WEIGHT_STEP_FACTOR)
            if abs(steps - member.steps) > TOLERATED_STEPS + noise:
                member.steps = round(steps)


@dataclass(slots=True)
class _Member:
    capacity: int
    running: float
    successes: int | None
    busy_s: float | None
    """The member's own total. Without it, `running` is added up, which is right only if each change is reported."""
    updated_at: float
    halved_at: float
    recent_requests: float = 0.0
    recent_busy_s: float = 0.0
    steps: int = 0
    """Above the average speed."""

    def advance(self, now: float) -> None:
        if self.busy_s is None:
            self.recent_busy_s += self.running * (now - self.updated_at)
        self.updated_at = now
        if self.recent_requests >= HALF_LIFE_REQUESTS or now - self.halved_at >= HALF_LIFE_S:
            self.recent_requests /= 2
            self.recent_busy_s /= 2
            self.halved_at = now


def _count_running(report: LoadReport) -> float:
    load = report.known_load_rate
    requests = report.current_requests if load is None else load * report.request_capacity
    in_work = min(requests, report.request_capacity)
    return in_work + QUEUED_REQUEST_FRACTION * (requests - in_work)
