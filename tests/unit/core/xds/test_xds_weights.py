"""Weights from loads: faster members get more calls, and equal ones keep equal weights however busy they are."""

from __future__ import annotations

import heapq
import math
import random
from dataclasses import replace

import pytest

from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.location import Location
from quaestor_actors.core.xds.weights import WEIGHT_STEP_FACTOR, MemberWeights

CAPACITY = 2
PERIOD_S = 2.0
"""Between two looks at the speeds."""


def location(port: int) -> Location:
    return Location(service_name="A", host_name="h", port=port)


def report(*, current: int = 0, started: int | None = 0, capacity: int = CAPACITY) -> LoadReport:
    return LoadReport(request_capacity=capacity, current_requests=current, started_requests=started)


class Members:
    """Members with places for two calls each, and a line before them. They report each change of their load."""

    def __init__(self, *speeds: float) -> None:
        self.speeds = {location(port): speed for port, speed in enumerate(speeds)}
        self.weights = MemberWeights()
        self.changes = 0
        self._free_at = {each: [0.0] * CAPACITY for each in self.speeds}
        self._current = dict.fromkeys(self.speeds, 0)
        self._started = dict.fromkeys(self.speeds, 0)
        self._credit = dict.fromkeys(self.speeds, 0.0)
        self._ends: list[tuple[float, Location]] = []
        self._random = random.Random(1)
        self.now = 0.0

    def work(self, seconds: float, *, utilization: float) -> None:
        """Let calls of 100 ms come. The members take turns by their weights."""
        end, look_at = self.now + seconds, self.now + PERIOD_S
        rate = utilization * CAPACITY * sum(self.speeds.values()) / 0.1
        while self.now < end:
            self.now += self._random.expovariate(rate)
            self._finish()
            if self.now >= look_at:
                look_at += PERIOD_S
                before = list(map(self.weights.get_weight, self.speeds))
                self.weights.adjust(self.speeds, now=self.now)
                self.changes += before != list(map(self.weights.get_weight, self.speeds))
            chosen = self._next()
            places = self._free_at[chosen]
            done_at = max(self.now, places[0]) + self._random.expovariate(self.speeds[chosen] / 0.1)
            heapq.heapreplace(places, done_at)
            heapq.heappush(self._ends, (done_at, chosen))
            self._started[chosen] += 1
            self._change(chosen, 1, self.now)

    def _next(self) -> Location:
        weights = {each: self.weights.get_weight(each) or CAPACITY for each in self.speeds}
        for each, weight in weights.items():
            self._credit[each] += weight
        chosen = max(self._credit, key=self._credit.__getitem__)
        self._credit[chosen] -= sum(weights.values())
        return chosen

    def _finish(self) -> None:
        while self._ends and self._ends[0][0] <= self.now:
            at, member = heapq.heappop(self._ends)
            self._change(member, -1, at)

    def _change(self, member: Location, by: int, at: float) -> None:
        self._current[member] += by
        self.weights.record_load(member, report(current=self._current[member], started=self._started[member]), now=at)

    def shares(self) -> list[float]:
        """Return each member's weight by its speed, compared with the first one's."""
        found = [(self.weights.get_weight(each) or 0) / speed for each, speed in self.speeds.items()]
        return [each / found[0] for each in found]


@pytest.mark.parametrize("utilization", [0.3, 0.8])
def test__faster_members__get_more_calls(utilization: float) -> None:
    members = Members(1, 2, 3, 4)
    members.work(60, utilization=utilization)
    assert members.shares() == pytest.approx([1] * 4, rel=0.4)


@pytest.mark.parametrize("utilization", [0.3, 0.85])
def test__equal_members__keep_equal_weights_however_long_their_lines_are(utilization: float) -> None:
    members = Members(*[1] * 8)
    members.work(120, utilization=utilization)
    assert members.changes == 0


def test__capacity__counts_from_the_first_report() -> None:
    weights = MemberWeights()
    weights.record_load(location(1), report(capacity=2), now=0)
    weights.record_load(location(2), report(capacity=8), now=0)
    weights.record_load(location(3), report(capacity=0), now=0)
    assert [weights.get_weight(location(port)) for port in (1, 2, 3)] == [2, 8, None]


def test__members_that_do_not_count_their_requests__keep_their_capacity_as_weight() -> None:
    weights = MemberWeights()
    for second in range(100):
        weights.record_load(location(1), report(current=1, started=None), now=second)
        weights.record_load(location(2), report(current=2, started=None), now=second)
    weights.adjust([location(1), location(2)], now=100)
    assert weights.get_weight(location(1)) == weights.get_weight(location(2)) == CAPACITY


def test__member_that_becomes_slow__gets_fewer_calls() -> None:
    members = Members(1, 1, 1)
    members.work(60, utilization=0.3)
    members.speeds[location(0)] = 0.4
    members.work(120, utilization=0.3)
    slow, *others = (members.weights.get_weight(each) or 0 for each in members.speeds)
    assert slow <= min(others) / WEIGHT_STEP_FACTOR**2


def test__replaced_member__begins_anew() -> None:
    members = Members(1, 4)
    members.work(30, utilization=0.5)
    slow, fast = members.speeds
    assert (members.weights.get_weight(fast) or 0) > 2 * (members.weights.get_weight(slow) or math.inf)
    members.weights.forget_member(fast)
    members.weights.record_load(fast, report(), now=members.now)
    assert members.weights.get_weight(fast) == CAPACITY


def test__rare_reports_with_busy_time__give_the_speeds_although_no_request_is_seen_running() -> None:
    weights, seconds_per_request = MemberWeights(), {location(1): 0.001, location(2): 0.003}
    for step in range(20):
        for each, duration_s in seconds_per_request.items():
            counted = replace(report(started=step * 40), busy_s=step * 40 * duration_s)
            weights.record_load(each, counted, now=step * 0.2)
    weights.adjust(seconds_per_request, now=4.0)
    fast, slow = (weights.get_weight(each) or 0.0 for each in seconds_per_request)
    assert 3 / WEIGHT_STEP_FACTOR <= fast / slow <= 3 * WEIGHT_STEP_FACTOR
