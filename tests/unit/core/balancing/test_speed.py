"""The fastest free member gets the call, in a real pool whose calls follow each other."""

from collections import Counter
from random import Random

import pytest
from support.pool_calls import find_address, make_call

from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.balancing.members import Offer
from quaestor_actors.core.balancing.pool import Orders, Pool

WORK = {
    "constant": lambda _: 1.0,
    "exponential": lambda chance: chance.expovariate(1),
    "short or long": lambda chance: chance.choice([0.2, 0.2, 0.2, 3.4]),
}


class Calls:
    def __init__(self, work="constant", seed=0, **slowness):
        """Each member has a host of its own, unless its name begins like another's."""
        self.pool, self.now, self.chance, self.draw = Pool([], max_waiting=10), 0.0, Random(seed), WORK[work]
        self.slowness = slowness
        self.offer()

    def offer(self, incarnation=1):
        offers = {f"{each[0]}:{each}": Offer(1, name=f"W/{each}", incarnation=incarnation) for each in self.slowness}
        self.pool.set_members(offers, now=self.now)

    def begin(self, method="/A/Work"):
        self.pool.enter(call := make_call(began_at=self.now, method=method), now=self.now)
        self.pool.grant(self.chance.random, now=self.now)
        return call

    def make(self, count, *, rejecting="", **fields):
        """Return how many of the calls each member has got."""
        names = Counter()
        for _ in range(count):
            call = self.begin(**fields)
            names[name := find_address(call).partition(":")[2]] += 1
            self.now += self.slowness[name] * self.draw(self.chance)
            self.pool.end(call, End.REJECTED if name == rejecting else End.ANSWERED, now=self.now)
        return names


@pytest.mark.long
@pytest.mark.parametrize("work", WORK)
@pytest.mark.parametrize("slowness", [1.5, 3, 5])
@pytest.mark.parametrize("names", ["a1 a2 b1 b2", "a1 a2 a3 a4"], ids=["two hosts", "one host"])
def test__slower_members__cost_a_light_load_little(names, slowness, work):
    costs = []
    for seed in range(4):
        calls = Calls(work, seed, **dict(zip(names.split(), [slowness, slowness, 1, 1], strict=True)))
        calls.make(100)
        costs += [calls.slowness[each] for each in calls.make(500).elements()]
    # Widely varied calls hide a small difference.
    assert sum(costs) / len(costs) <= (1.25 if slowness < 2 and work != "constant" else 1.1)


def test__much_slower_member__is_tried_ever_more_rarely():
    calls = Calls(fast=1, slow=50)
    assert [calls.make(each)["slow"] for each in (100, 1000, 3000)] == [5, 3, 1]


@pytest.mark.parametrize("work", WORK)
def test__equal_members__share_the_calls(work):
    for seed in range(4):
        assert min(Calls(work, seed, a1=1, a2=1, b1=1.05, b2=1.05).make(600).values()) > 120


def test__slow_member__gets_a_call_that_would_wait():
    calls = Calls(fast=1, slow=50)
    calls.make(20)
    assert [find_address(calls.begin()) for _ in range(2)] == ["f:fast", "s:slow"]


@pytest.mark.parametrize(("before", "long_calls"), [(0, 1), (0, 3), (40, 6)])
def test__long_calls_at_the_fast_member__do_not_mislead(before, long_calls):
    calls = Calls(fast=1, slow=3)
    calls.make(before)
    calls.slowness["fast"] = 100
    while long_calls:
        long_calls -= calls.make(1)["fast"]
    calls.slowness["fast"] = 1
    calls.make(20)
    assert calls.make(30)["fast"] >= 28


def test__calls_of_another_method__do_not_count():
    calls = Calls(fast=1, slow=3)
    calls.make(20)
    calls.slowness["fast"] = 100
    assert calls.make(20, method="/A/Other")["slow"] > 12
    calls.slowness["fast"] = 1
    assert calls.make(20)["fast"] >= 19


def test__members_change_their_speeds__the_calls_follow():
    calls = Calls(a=1, b=3)
    calls.make(300)
    calls.slowness["a"] = 9
    calls.make(30)
    assert calls.make(50)["b"] >= 46
    calls.slowness["a"] = 3
    calls.make(150)
    assert calls.make(50)["a"] == 25


def test__new_process__has_the_speed_of_its_member():
    calls = Calls(fast=1, slow=3)
    calls.make(150)
    calls.offer(incarnation=2)
    assert calls.make(20)["slow"] <= 1


def test__member_that_rejects_each_call_at_once__is_not_taken_for_fast():
    assert Calls(good=1, wrong=0.01).make(40, rejecting="wrong")["good"] == 20


def test__slow_member__gets_its_share_during_its_trial():
    calls = Calls(fast=0.1, slow=0.3)
    calls.make(50)
    calls.pool.members["s:slow"].mark_tried(calls.now)
    assert calls.make(10)["slow"] == 5
    calls.now += 3
    assert calls.make(10)["slow"] == 0


def test__slow_member_on_demand__is_not_tried_again__so_that_it_can_rest():
    calls = Calls(slow=3, fast=1)
    calls.make(6)
    calls.pool.orders = Orders(packs=True)
    assert calls.make(300) == {"fast": 300}
