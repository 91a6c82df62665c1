"""Ejection on streams of simulated calls, with seeded chance."""

from __future__ import annotations

import copy
import random
from collections import Counter

import pytest

from quaestor_actors.core.balancing.ejection import (
    CallCounts,
    EjectionTracker,
    is_clearly_worse,
)


class Service:
    """Members that get calls by their shares, and fail them with given probabilities."""

    def __init__(self, per_s, seed=1):
        self.ejections = EjectionTracker()
        self.now = 0.0
        self.ever_ejected = set()
        self._per_s = per_s
        self._random = random.Random(seed)

    def run(self, seconds, *rates):
        """Return each member's part of the calls in this time."""
        calls, count = Counter(), int(seconds * self._per_s)
        for _ in range(count):
            self.now += 1 / self._per_s
            if self.ejections.reduced_shares:
                self.ejections.advance(self.now)
            shares = [self.ejections.reduced_shares.get(each, 1.0) for each in range(len(rates))]
            (member,) = self._random.choices(range(len(rates)), shares)
            self.ejections.record_calls([(member, CallCounts(1, self._random.random() < rates[member]))], now=self.now)
            self.ever_ejected.update(self.ejections.reduced_shares)
            calls[member] += 1
        return [calls[each] / count for each in range(len(rates))]


@pytest.mark.parametrize(
    ("per_s", "rates"),
    [(20, (1, 0)), (20, (1, 0, 0)), (70, (1, *[0] * 7)), (100, (0.5, 0, 0)), (200, (0.6, 0.2, 0.2)), (100, (1, 1, 0))],
)
def test__member_that_fails_clearly_more__gets_few_calls_after_two_seconds_and_its_share_when_well(per_s, rates):
    service, well = Service(per_s), [min(rates)] * len(rates)
    service.run(2, *rates)
    assert 0 < service.run(40, *rates)[0] <= 0.05
    for _ in range(2):
        service.run(45, *well)
        assert service.run(20, *well)[0] == pytest.approx(1 / len(rates), rel=0.25)
        assert service.ejections.describe_member(0).ejection is None
        # A member that has recovered is judged like any other.
        began = service.now
        service.run(5, *rates)
        assert service.ejections.describe_member(0).ejection.since > began


@pytest.mark.parametrize("members", [2, 8])
@pytest.mark.parametrize("rate", [0.01, 0.125, 0.5, 1])
def test__all_members_begin_to_fail_alike__none_is_ejected(members, rate):
    service = Service(500)
    service.run(2, *[0] * members)
    service.run(15, *[rate] * members)
    assert not service.ever_ejected


def test__member_that_stays_broken__is_tried_ever_more_rarely_and_shows_its_rate():
    service = Service(100)
    service.run(10, 0, 0, 0)
    service.run(120, 1, 0, 0)
    errors = service.ejections.describe_member(0, now=service.now)
    assert 8 <= errors.total_calls.failed_calls <= 14
    assert errors.error_rate == 1
    assert errors.ejection.since < 11
    assert errors.ejection.reason.startswith(
        f"{errors.total_calls.failed_calls} of {errors.total_calls.failed_calls} calls failed, and 0 of "
    )
    assert service.ejections.describe_member(1, now=service.now).error_rate == 0
    assert service.ejections.describe_member(1, now=service.now + 600).error_rate is None


def test__siblings_fail_alike_later__the_member_is_back_before_its_delay_is_over():
    service = Service(200)
    service.run(25, 1, 0, 0)
    unchanged = copy.deepcopy(service)
    assert unchanged.run(10, 0, 0, 0)[0] == 0, "its delay is not over"
    service.run(2, 1, 1, 1)
    assert not service.ejections.reduced_shares


def test__last_sound_member_leaves__the_ejected_one_gets_its_share():
    service = Service(100)
    service.run(2, 1, 0)
    assert service.ejections.reduced_shares == {0: 0}
    service.ejections.forget_member(1)
    assert not service.ejections.reduced_shares


def test__only_member__is_never_ejected_and_not_for_old_failures_when_a_sibling_comes():
    service = Service(10)
    service.run(60, 1)
    service.run(70, 0)
    service.run(30, 0, 0)
    assert not service.ever_ejected


def test__small_difference__is_not_clear_however_many_calls_show_it():
    assert not is_clearly_worse(CallCounts(10**6, 40_000), CallCounts(10**6, 0))
    assert not is_clearly_worse(CallCounts(10**6, 600_000), CallCounts(10**6, 500_000))
    assert not is_clearly_worse(CallCounts(2, 2), CallCounts(2, 0))
    assert is_clearly_worse(CallCounts(1000, 60), CallCounts(1000, 0))
