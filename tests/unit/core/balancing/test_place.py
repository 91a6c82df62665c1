"""Balancers that exchange their standings once a second agree on the holder of a queue, and keep it."""

import math
from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.balancing.place import FAILED_ROUNDS, FIRST_SHUN_S, Place, adopt, review

USUAL = {"is_named": False, "members": 4, "is_cut_off": False, "has_members": True, "has_far_callers": False}
IDLE = {"used_s": math.inf, "called_s": math.inf}
BUSY = {"used_s": 0.0, "called_s": 0.0}


class Cluster:
    def __init__(self, names="abc"):
        self.names, self.now, self.cut, self.reasons, self.has_earlier_version = names, 0.0, set(), [], False
        self.facts = {each: {**USUAL, **IDLE} for each in names}
        self.places = {each: Place(own=each, order=tuple(names)) for each in names}
        self.run(1)

    def restart(self, name):
        self.places[name] = Place(own=name, order=tuple(self.names))

    def describe(self, name):
        place = self.places[name]
        return {"service": "S", "balancer": name, "term": place.term, "order": place.order, **self.facts[name]}

    def run(self, rounds):
        """Return the holders that the balancers name afterwards."""
        for _ in range(rounds):
            for name in self.names:
                self.now += 1 / len(self.names)
                heard = [each for each in self.names if frozenset((name, each)) not in self.cut]
                standings = [self.describe(each) for each in heard]
                before = adopt(self.places[name], standings)
                self.places[name], reason = review(
                    before, standings, has_earlier_version=self.has_earlier_version, now=self.now
                )
                self.reasons += [reason] * bool(reason)
                for each in heard:
                    self.places[each] = adopt(self.places[each], [self.describe(name)])
        return "".join(sorted({each.holder for each in self.places.values()}))

    def unplug(self, name, rounds, *, then=2):
        self.cut = {frozenset((name, each)) for each in self.names if each != name}
        self.run(rounds)
        self.cut = set()
        return self.run(then)


def test__holder_is_lost__the_next_gets_the_queue__and_keeps_it():
    cluster = Cluster()
    assert cluster.unplug("a", 3, then=1000) == "b"
    assert (cluster.places["a"].order, cluster.reasons) == (("b", "c", "a"), ["does not answer"])


def test__holder_restarts__keeps_the_queue():
    cluster = Cluster()
    cluster.unplug("a", 3)
    cluster.restart("b")
    assert cluster.unplug("b", FAILED_ROUNDS - 1) == "b"


@pytest.mark.parametrize("name", "bc")
def test__flapping_host__never_takes_the_queue__even_with_callers_of_its_own(name):
    cluster = Cluster()
    cluster.facts[name] |= BUSY
    assert {cluster.unplug(name, 5) for _ in range(5)} == {"a"}


def test__holder_is_lost__a_host_that_has_just_flapped_is_passed_over():
    cluster = Cluster("abcde")
    cluster.unplug("b", 3)
    assert cluster.unplug("a", 3) == "c"


@pytest.mark.parametrize(("loose", "good"), ["ab", "ba"])
def test__one_of_two_hosts_flaps__the_queue_is_where_the_calls_arrive(loose, good):
    cluster = Cluster("ab")
    cluster.facts[good] |= BUSY
    assert {cluster.unplug(loose, 3) for _ in range(5)} == {good}


def test__only_one_link_is_broken__all_agree():
    cluster = Cluster()
    cluster.cut = {frozenset("ab")}
    assert (cluster.run(5), cluster.run(100), len(cluster.reasons)) == ("b", "b", 1)


@pytest.mark.parametrize(("others", "holder"), [(5, "b"), (1, "a")], ids=["others reach more", "the members are down"])
def test__holder_that_reaches_few_members__is_left_only_for_a_better_one(others, holder):
    cluster = Cluster()
    for name in "abc":
        cluster.facts[name] |= {"members": 1 if name == "a" else others, "is_cut_off": name == "a" or others == 1}
    assert cluster.run(FAILED_ROUNDS) == holder
    cluster.facts["a"] |= USUAL
    assert cluster.run(100) == holder


@pytest.mark.parametrize(
    ("is_far", "has_members", "holder"), [(True, False, "c"), (False, False, "a"), (True, True, "a")]
)
def test__holder_without_members__is_left_if_its_callers_are_far(is_far, has_members, holder):
    cluster = Cluster()
    cluster.facts["a"] |= {"has_far_callers": is_far, "has_members": has_members}
    cluster.facts["b"] |= {"has_members": False}
    assert (cluster.run(1), cluster.run(100)) == (holder, holder)


def test__host_is_lost_with_its_members__the_queue_does_not_go_to_one_that_has_yet_to_notice():
    cluster = Cluster()
    cluster.cut = {frozenset("ac"), frozenset("bc")}
    cluster.facts["a"] |= {"members": 2, "is_cut_off": True}
    assert cluster.run(12) == "a"


def test__flapping_host_reaches_the_members_first_after_its_return__the_queue_stays_away():
    cluster = Cluster("ab")
    cluster.facts["b"] |= BUSY | {"members": 2, "is_cut_off": True}
    assert {cluster.unplug("a", 5, then=6) for _ in range(3)} == {"b"}


def test__named_host__gets_the_queue_back__later_after_each_failure():
    cluster, waits = Cluster(), []
    cluster.facts["c"] |= {"is_named": True, "has_far_callers": True, "has_members": False}
    assert cluster.run(1) == "c"
    for _ in range(3):
        assert cluster.unplug("c", 3, then=1) != "c"
        waits.append(next(each for each in range(2, 100) if cluster.run(1) == "c"))
    assert waits == pytest.approx([FIRST_SHUN_S, 2 * FIRST_SHUN_S, 4 * FIRST_SHUN_S], abs=1)


def test__named_host_starts_late__gets_the_queue_at_once():
    cluster = Cluster()
    cluster.facts["c"] |= {"is_named": True}
    for name in "abc":
        cluster.restart(name)
    assert cluster.unplug("c", 30, then=1) == "c"


def test__host_of_an_earlier_version__has_all_take_the_order_of_the_addresses():
    cluster = Cluster()
    cluster.unplug("a", 3)
    cluster.has_earlier_version = True
    assert cluster.run(1) == cluster.unplug("a", 5) == "a"
    assert {each.order for each in cluster.places.values()} == {tuple("abc")}


def test__order_of_a_host_with_another_list__keeps_only_known_addresses():
    place = adopt(Place(own="a", order=tuple("abc")), [{"term": 1, "order": tuple("xba")}])
    assert place.order == tuple("bac")


def test__two_balancers_keep_having_calls__both_say_so__until_that_ends():
    cluster = Cluster()
    cluster.facts["a"] |= BUSY
    cluster.facts["c"] |= BUSY
    cluster.run(6)
    assert [each.is_split(cluster.now) and each.rival for each in cluster.places.values()] == ["c", False, "a"]
    cluster.facts["c"] |= IDLE
    cluster.run(30)
    assert not any(each.is_split(cluster.now) for each in cluster.places.values())


def test__calls_move_from_one_balancer_to_another__that_is_no_split():
    cluster = Cluster()
    cluster.facts["b"] |= BUSY
    for second in range(20):
        # A round that waits for a silent host gets the answers of the others late.
        cluster.facts["a"]["used_s"] = second - second % 2
        cluster.run(1)
        assert not any(each.is_split(cluster.now) for each in cluster.places.values())


@st.composite
def stories(draw):
    names = "abcde"[: draw(st.integers(2, 5))]
    links = st.sets(st.sampled_from([frozenset(each) for each in combinations(names, 2)]))
    flags = {key: st.booleans() for key in USUAL if key != "members"}
    facts = st.fixed_dictionaries({**flags, "members": st.integers(0, 3), "called_s": st.sampled_from([0, math.inf])})
    step = st.tuples(links, st.sampled_from(names), facts, st.booleans(), st.integers(1, 4))
    return names, draw(st.lists(step, max_size=8))


@given(stories())
def test__after_any_faults__all_agree_on_a_holder_that_works__and_it_stays(story):
    names, steps = story
    cluster = Cluster(names)
    for cluster.cut, name, facts, restarts, rounds in steps:
        cluster.facts[name] |= facts
        if restarts:
            cluster.restart(name)
        cluster.run(rounds)
    cluster.cut = set()
    # Only the time matters for which hosts are shunned.
    cluster.run(FAILED_ROUNDS)
    cluster.now += 600
    holder, moves = cluster.run(2 * len(names)), len(cluster.reasons)
    assert (cluster.run(5), len(cluster.reasons)) == (holder, moves)
    facts = cluster.facts[holder]
    assert not facts["is_cut_off"] or facts["members"] == max(each["members"] for each in cluster.facts.values())
