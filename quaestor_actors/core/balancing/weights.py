"""Computes member weights from load reports, for clients that balance their calls by themselves.

A member's weight is its request capacity times its speed. The speed is the number of completed requests divided by the
time spent on them, so it does not depend on how many calls the member gets. Weights that followed the current load
would oscillate, because each correction would overload other members.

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
"""The factor between two adjacent weight steps.

A member's weight is its capacity times a power of this factor.
"""

MIN_STEPS_OFF_TO_CHANGE_WEIGHT = 0.5
STANDARD_ERRORS_TO_CHANGE_WEIGHT = 3.0
"""The number of standard errors of a member's measured speed that count as noise.

The weight changes only if the speed is off by more than this plus `MIN_STEPS_OFF_TO_CHANGE_WEIGHT`.
"""

MIN_REQUESTS_FOR_SPEED = 20
"""The minimum number of ended requests from which a speed is estimated."""

SPEED_HALF_LIFE_REQUESTS = 1_000
SPEED_HALF_LIFE_S = 30.0
"""The seconds after which the counts from which a member's speed is computed are halved.

`SPEED_HALF_LIFE_REQUESTS` requests halve them, too.
"""

QUEUED_REQUEST_BUSY_FRACTION = 0.1
"""How much a queued request counts in measuring a member's speed, relative to a running one.

With 0, a member that overstates its request capacity would keep getting all its calls while it is full.
"""


@dataclass(slots=True)
class _MemberSpeed:
    """A location's last report, and the counts from which its speed is computed."""

    request_capacity: int
    requests_in_progress: float
    successful_requests: int | None
    """The number of requests that the member has ended without failure, or None if it does not count."""
    busy_s: float | None
    """The member's own total of its busy time, or None if the balancer has to add up its running requests.

    That sum is right only if the member reports each change.
    """
    updated_at: float
    last_decay_at: float
    recent_requests: float = 0.0
    total_request_time_s: float = 0.0
    weight_steps_above_average: int = 0

    def add_busy_time(self, now: float) -> None:
        """Add the busy time since the last report, and halve old counts when that is due."""
        if self.busy_s is None:
            self.total_request_time_s += self.requests_in_progress * (now - self.updated_at)
        self.updated_at = now
        if self.recent_requests >= SPEED_HALF_LIFE_REQUESTS or now - self.last_decay_at >= SPEED_HALF_LIFE_S:
            self.recent_requests, self.total_request_time_s, self.last_decay_at = (
                self.recent_requests / 2,
                self.total_request_time_s / 2,
                now,
            )


class MemberWeights:
    """The weights of all members, updated in place. Times are seconds of a monotonic clock."""

    __slots__ = ("_members",)

    def __init__(self) -> None:
        """Start without members."""
        self._members: dict[Location, _MemberSpeed] = {}

    def get_weight(self, location: Location) -> float | None:
        """Return the weight of a member, or None if it has never reported a load."""
        member = self._members.get(location)
        return (
            None if member is None else member.request_capacity * WEIGHT_STEP_FACTOR**member.weight_steps_above_average
        )

    def record_load(self, location: Location, report: LoadReport, *, now: float) -> None:
        """Record the load of a member. A capacity of 0 is ignored: nobody calls the member."""
        if report.request_capacity == 0:
            return
        successful_requests = None
        if report.started_requests is not None:
            # A member that fails quickly is not fast.
            successful_requests = report.started_requests - report.current_requests - (report.failed_requests or 0)
        member = self._members.get(location)
        if member is None or member.request_capacity != report.request_capacity:
            self._members[location] = _MemberSpeed(
                request_capacity=report.request_capacity,
                requests_in_progress=_count_requests_in_progress(report),
                successful_requests=successful_requests,
                busy_s=report.busy_s,
                updated_at=now,
                last_decay_at=now,
            )
            return
        member.add_busy_time(now)
        if successful_requests is not None and member.successful_requests is not None:
            member.recent_requests += max(0, successful_requests - member.successful_requests)
        if report.busy_s is not None and member.busy_s is not None:
            member.total_request_time_s += max(0.0, report.busy_s - member.busy_s)
        member.busy_s = report.busy_s
        member.requests_in_progress, member.successful_requests = (
            _count_requests_in_progress(report),
            successful_requests,
        )

    def forget_member(self, location: Location) -> None:
        """Forget the weight of a location, so that its next process starts without a history."""
        self._members.pop(location, None)

    def adjust_weights_to_speeds(self, locations: Iterable[Location], *, now: float) -> None:
        """Adjust the weights of a service's members to their speeds."""
        members = [member for each in locations if (member := self._members.get(each)) is not None]
        for member in members:
            member.add_busy_time(now)
        measured = [
            member
            for member in members
            if member.recent_requests >= MIN_REQUESTS_FOR_SPEED and member.total_request_time_s > 0
        ]
        if not measured:
            return
        speeds = [member.recent_requests / member.total_request_time_s for member in measured]
        mean = sum(speeds) / len(speeds)
        for member, speed in zip(measured, speeds, strict=True):
            steps = math.log(speed / mean, WEIGHT_STEP_FACTOR)
            noise_steps = (
                STANDARD_ERRORS_TO_CHANGE_WEIGHT / math.sqrt(member.recent_requests) / math.log(WEIGHT_STEP_FACTOR)
            )
            if abs(steps - member.weight_steps_above_average) > MIN_STEPS_OFF_TO_CHANGE_WEIGHT + noise_steps:
                member.weight_steps_above_average = round(steps)


def _count_requests_in_progress(report: LoadReport) -> float:
    """Return the number of requests that a member is working on, plus a fraction of those in its queue."""
    load = report.known_load_rate
    requests = report.current_requests if load is None else load * report.request_capacity
    in_work = min(requests, report.request_capacity)
    return in_work + QUEUED_REQUEST_BUSY_FRACTION * (requests - in_work)
