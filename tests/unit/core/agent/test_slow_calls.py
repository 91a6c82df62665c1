"""Trials of slower versions, with a real pool under simulated calls."""

import heapq
import math
from itertools import count
from random import Random

import pytest
from support.pool_calls import make_call

from quaestor_actors.core.agent.failing_calls import POLL_INTERVAL_S
from quaestor_actors.core.agent.slow_calls import Growth, PaceComparison, compare_pace
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.calls import Client
from quaestor_actors.core.balancing.effects import Grant
from quaestor_actors.core.balancing.members import Offer
from quaestor_actors.core.balancing.pool import Pool
from quaestor_actors.core.balancing.pool_views import measure_member
from quaestor_actors.core.offer_question import LocationCallCounts

SETTLE_S = 10
DURATIONS = {
    "equal": lambda _: 1.0,
    "varied": lambda chance: chance.lognormvariate(-0.125, 0.5),
    "widely varied": lambda chance: chance.expovariate(1),
}
"""Each has a mean of 1."""


class Trial:
    """Old members get calls for a minute. Then a new one joins, whose calls take `factor` times as long."""

    def __init__(self, factor, *, members=2, work_s=0.2, kind="equal", seed=0, timeout_s=math.inf):
        self.factor, self.members, self.work_s, self.timeout_s = factor, members, work_s, timeout_s
        self.chance, self.draw = Random(seed), DURATIONS[kind]
        self.pool, self.client = Pool([], max_waiting=10**6), Client()
        self.now, self.events, self.numbers, self.then = 1.0, [], count(1), {}
        self.first_call_s = self.after = self.later_work_s = None
        self.elsewhere = ()
        self.slowness = {}
        """By address."""

    def arrive(self, busy):
        """Send calls at random times, so that this part of the old members is busy."""
        self.call()
        self.later(self.chance.expovariate(busy * self.members / self.work_s), lambda: self.arrive(busy))
        return self

    def loop(self, threads, think_s=0.001):
        def go_on():
            self.call(then=lambda: self.later(think_s, go_on))

        for _ in range(threads):
            go_on()
        return self

    def call(self, then=bool):
        call = make_call(client=self.client, began_at=self.now, deadline=self.now + self.timeout_s)
        self.then[call] = then
        self.pool.enter(call, now=self.now)

    def later(self, seconds, function):
        heapq.heappush(self.events, (self.now + seconds, next(self.numbers), function))

    def run(self, seconds):
        end = self.now + seconds
        self._grant()
        while self.events and self.events[0][0] <= end:
            self.now, _, function = heapq.heappop(self.events)
            function()
            self._grant()
        self.now = end

    def _grant(self):
        for grant in self.pool.grant(self.chance.random, now=self.now):
            if isinstance(grant, Grant):
                work_s = self.work_s * self.draw(self.chance) * (self.factor if grant.slot.address == "new" else 1)
                work_s *= self.slowness.get(grant.slot.address, 1)
                if grant.slot.address == "new" and self.first_call_s:
                    work_s, self.first_call_s = self.first_call_s, None
                self.later(work_s, lambda call=grant.slot.call: self._end(call))

    def _end(self, call):
        self.pool.end(call, End.ANSWERED, now=self.now)
        self.then.pop(call)()

    def judge(self, *, rests=False):
        """Return the comparison when the change would go on, or has failed. The new process is that of `old0`."""
        offers = {f"old{number}": Offer(1, name=f"W/{number}", release="1") for number in range(self.members)}
        self.pool.set_members(offers, now=self.now)
        self.run(60)
        if rests:
            del offers["old0"]
        self.work_s = self.later_work_s or self.work_s
        self.pool.set_members(offers := {**offers, "new": Offer(1, name="W/0", release="2")}, now=self.now)
        comparison, self.began_at = PaceComparison(), self.now
        here = self.members - len(self.elsewhere)
        while not comparison.failure and (comparison.is_in_doubt or self.now <= self.began_at + SETTLE_S):
            comparison = compare_pace(
                comparison,
                list(map(self._count, offers)),
                new=["new"],
                shared=[],
                growth=Growth(here, self.after or here),
                settle_s=SETTLE_S,
                now=self.now,
            )
            self.run(POLL_INTERVAL_S)
        return comparison

    def _count(self, address):
        if address not in self.elsewhere:
            self.pool.members[address].mark_tried(self.now)
        pace, running, stuck_s, slots, former = measure_member(self.pool, address, self.pool.kinds.all, self.now)
        return LocationCallCounts(
            service="S",
            address=address,
            pace=pace,
            running=running,
            former={"": former},
            stuck_s=stuck_s,
            slots=(slots, self.pool.members.count_slots()),
            is_elsewhere=address in self.elsewhere,
        )


def count_failures(factor, busy, **options):
    return sum(bool(Trial(factor, seed=seed, **options).arrive(busy).judge().failure) for seed in range(20))


@pytest.mark.long
@pytest.mark.parametrize("kind", DURATIONS)
@pytest.mark.parametrize(("factor", "busy"), [(1, 0.9), (1.5, 0.4), (3, 0.2)])
def test__version_that_carries_the_calls__passes(factor, busy, kind):
    assert count_failures(factor, busy, kind=kind) == 0


@pytest.mark.parametrize("kind", DURATIONS)
@pytest.mark.parametrize("factor", [8, 20])
def test__version_that_cannot_carry_them__fails(factor, kind):
    assert count_failures(factor, 0.4, kind=kind) >= (17 if kind == "widely varied" else 20)


def test__failure__names_both_times_and_the_slots():
    failure = Trial(20).arrive(0.4).judge().failure
    assert failure.startswith("a call takes 4.0 s with the new version, and 0.20 s with the old one; the present calls")
    assert failure.endswith("slots, and get 2")


def test__calls_that_outlast_the_settle_time__are_waited_for():
    assert Trial(15, work_s=1).arrive(0.4).judge().failure


@pytest.mark.parametrize(("work_s", "busy"), [(0.2, 0.4), (0.2, 0.05), (5, 0.9)])
def test__version_that_hangs__fails_after_two_minutes(work_s, busy):
    failure = Trial(10_000, work_s=work_s).arrive(busy).judge().failure
    assert failure.startswith("a call has not ended after 2 min")


def test__calls_that_hang_in_both_versions__fail_nothing():
    trial = Trial(1).loop(8, think_s=1)
    trial.later_work_s = 10_000
    assert not trial.judge().failure


def test__calls_that_get_longer_with_the_deploy__are_compared_with_those_of_the_same_time():
    trial = Trial(1, work_s=0.05).loop(8, think_s=1)
    trial.later_work_s = 1
    comparison = trial.judge()
    assert not comparison.is_slower(comparison.new), comparison.describe_times()


@pytest.mark.parametrize(("members", "threads", "think_s"), [(1, 1, 0.001), (1, 1, 0.1), (2, 2, 0.001), (2, 8, 0.001)])
def test__callers_that_wait_for_their_answers__only_get_slower(members, threads, think_s):
    comparison = Trial(3, members=members).loop(threads, think_s).judge()
    assert comparison.describe_times() == "a call takes 0.60 s with the new version, and 0.20 s with the old one"
    assert not comparison.failure


def test__such_callers_would_miss_their_timeouts__fails():
    assert Trial(10, timeout_s=5).loop(12).judge().failure


def test__slow_first_call__fails_nothing():
    trial = Trial(1).arrive(0.6)
    trial.first_call_s = 100
    assert not trial.judge().failure


@pytest.mark.parametrize(
    ("elsewhere", "after", "fails"),
    [((), 4, True), ((), 16, False), (("old0", "old1"), 2, True), (("old0", "old1"), 8, False)],
)
def test__further_members_of_the_same_change__count__also_for_other_hosts(elsewhere, after, fails):
    trial = Trial(6, members=4).arrive(0.4)
    trial.elsewhere, trial.after = elsewhere, after
    comparison = trial.judge()
    assert (comparison.slots, bool(comparison.failure)) == (4 if fails else 16, fails)


def slow_member(factor, *, is_alone, kind="equal", seed=0):
    """The member on trial is five times slower than the three others, which may be on another host."""
    trial = Trial(factor, members=4, kind=kind, seed=seed).arrive(0.5)
    trial.slowness, trial.elsewhere = {"old0": 5, "new": 5}, ("old1", "old2", "old3") * is_alone
    return trial


@pytest.mark.long
@pytest.mark.parametrize("kind", DURATIONS)
@pytest.mark.parametrize("rests", [False, True])
@pytest.mark.parametrize("is_alone", [False, True], ids=["beside fast members", "on a slow host"])
def test__unchanged_code__passes_at_a_slow_member(is_alone, rests, kind):
    assert not any(
        slow_member(1, is_alone=is_alone, kind=kind, seed=each).judge(rests=rests).failure for each in range(5)
    )


@pytest.mark.parametrize("rests", [False, True])
def test__slower_version_on_a_slow_host__fails_only_if_the_whole_pool_would_not_keep_up(rests):
    harmless = slow_member(1.4, is_alone=True).judge(rests=rests)
    assert harmless.is_slower(harmless.new)
    assert not harmless.failure
    assert slow_member(4, is_alone=True).judge(rests=rests).failure.endswith("slots, and get 4")


def test__host_that_has_never_had_a_call__passes__and_says_that_nothing_was_compared():
    trial = Trial(5, members=3).arrive(0.5)
    trial.elsewhere, trial.slowness = ("old1", "old2"), {"old0": 10_000}
    comparison = trial.judge(rests=True)
    assert not comparison.failure
    assert comparison.describe_times().endswith(
        "to compare that with, because this host has too few calls of the old one"
    )
