"""The contract test for a custom ranking of the balancer's candidates.

A ranking must sort any candidates into one order, and lose none.

It needs hypothesis, which quaestor-actors itself does not. Each method that begins with `test` checks one rule. It
takes no arguments and raises an exception on failure, so pytest, unittest and other runners can call it.
docs/reference/testing.md has an example.
"""
# ruff: noqa: S101 - the contract uses assertions; `pytest.register_assert_rewrite` makes them show values.

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import permutations
from typing import Any
from unittest import SkipTest

from quaestor_actors.core.balancing.load import LoadReport, parse_load_report
from quaestor_actors.core.balancing.ranking import Candidate, IncrementalRanking, KeyedRanking, Ranking, RankingUpdate
from quaestor_actors.core.location import Location

try:
    from hypothesis import given, note
    from hypothesis import settings as Settings  # noqa: N812 - the class has an attribute of that name
    from hypothesis import strategies as st
except ModuleNotFoundError as error:
    raise ImportError("quaestor_actors.testing.ranking needs hypothesis; pip install hypothesis") from error

NOW = 1000.0
"""The time of the first ranking, in seconds of the monotonic clock."""

LATER_S = (0.0, 0.5, 1.0, 4.9, 5.0, 5.1, 60.0, 1e6)
"""The delays in seconds after which the tests rank the same candidates again."""

PERMUTED = 4
"""The largest number of candidates that are tried in every permutation."""

_INT32 = st.integers(min_value=-(2**31), max_value=2**31 - 1)
_FLOATS = st.floats(allow_nan=True, allow_infinity=True)
_FRACTIONS = st.sampled_from([0.0, 0.5, 1.0])


class RankingContract(ABC):
    """The test cases that every ranking must pass, with further ones for a `KeyedRanking`.

    Derive a class that makes your ranking:

        class TestFewestRequests(RankingContract):
            def make_ranking(self):
                return FewestRequests()

    """

    settings: Settings | None = None
    """The hypothesis settings for these tests, or None for those of the current profile.

    They include the number of examples for each rule.
    """

    @abstractmethod
    def make_ranking(self) -> Ranking:
        """Return a new instance of the ranking under test. All instances must rank alike."""

    def locations(self) -> st.SearchStrategy[Location]:
        """Return a hypothesis strategy for the locations of one service.

        They are on a few hosts, some with names that differ only in case.
        """
        hosts = st.sampled_from(["a", "A", "b", "c", "straße"])
        return st.builds(Location, service_name=st.just("Worker"), host_name=hosts, port=st.integers(1, 4))

    def reports(self) -> st.SearchStrategy[LoadReport]:
        """Return a hypothesis strategy for load reports.

        Some reports use a few small values, so that ties are frequent. The others use arbitrary values, including
        extreme ones.
        """
        everyday = st.builds(
            LoadReport,
            request_capacity=st.integers(1, 3),
            current_requests=st.integers(0, 3),
            known_load_rate=st.one_of(st.none(), _FRACTIONS),
            server_utilization=_FRACTIONS,
        )
        anything = st.builds(
            parse_load_report,
            timestamp_ticks=st.integers(0, 2**63 - 1),
            known_load_rate=_FLOATS,
            request_capacity=st.integers(1, 2**31 - 1),
            current_requests=_INT32,
            server_utilization=_FLOATS,
            server_memory_usage_percent=_FLOATS,
            started_requests=st.one_of(st.none(), st.integers(0, 2**63 - 1)),
        )
        return st.one_of(everyday, anything)

    def candidates(self) -> st.SearchStrategy[Candidate]:
        """Return a hypothesis strategy for candidates. As in the balancer, their capacity is above 0."""
        return st.builds(
            Candidate,
            location=self.locations(),
            report=self.reports(),
            is_stale=st.booleans(),
            handed_out=st.integers(0, 5),
            last_handed_out_at=st.one_of(st.none(), st.sampled_from([0.0, NOW - 5, NOW]), st.floats(0.0, NOW)),
        )

    def services(self, *, max_size: int = 8) -> st.SearchStrategy[list[Candidate]]:
        """Return a hypothesis strategy for a service's list of candidates, with unique locations."""
        return st.lists(self.candidates(), max_size=max_size, unique_by=lambda each: each.location)

    # Every ranking

    def test__rank__loses_nobody_and_invents_nobody(self) -> None:
        def check(some: list[Candidate], later_s: float) -> None:
            ranked = self.make_ranking().rank(some, now=NOW + later_s)
            assert Counter(each.location for each in ranked) == Counter(each.location for each in some)
            assert all(each in some for each in ranked), "a candidate was changed"

        self._try_examples(check, self.services(), st.sampled_from(LATER_S))

    def test__rank__capacity_0__may_be_left_out_and_nobody_else(self) -> None:
        def check(some: list[Candidate], full: set[int]) -> None:
            mixed = [_with_zero_capacity(each) if number in full else each for number, each in enumerate(some)]
            found = Counter(each.location for each in self.make_ranking().rank(mixed, now=NOW))
            usable = Counter(each.location for each in mixed if each.report.request_capacity)
            assert usable <= found <= Counter(each.location for each in mixed)

        self._try_examples(check, self.services(), st.sets(st.integers(0, 7)))

    def test__rank__has_one_order_for_every_sequence_of_a_few(self) -> None:
        def check(some: list[Candidate]) -> None:
            ranking = self.make_ranking()
            orders = {_list_locations(ranking.rank(each, now=NOW)) for each in permutations(some)}
            assert len(orders) == 1, "it is not a total order"

        self._try_examples(check, self.services(max_size=PERMUTED))

    def test__rank__has_one_order_for_any_sequence_of_many(self) -> None:
        def check(some: list[Candidate], rng: Any) -> None:
            ranking = self.make_ranking()
            ranked = _list_locations(ranking.rank(some, now=NOW))
            shuffled = list(some)
            rng.shuffle(shuffled)
            assert _list_locations(ranking.rank(shuffled, now=NOW)) == ranked

        self._try_examples(check, self.services(max_size=20), st.randoms(use_true_random=False))

    def test__rank__remembers_nothing(self) -> None:
        """Check that the same candidates give the same order, in any instance and after other rankings."""

        def check(some: list[Candidate], others: list[Candidate], later_s: float) -> None:
            one, other = self.make_ranking(), self.make_ranking()
            first = _list_locations(one.rank(some, now=NOW))
            one.rank(others, now=NOW)
            one.rank(some, now=NOW + later_s)
            assert _list_locations(one.rank(some, now=NOW)) == first
            assert _list_locations(other.rank(some, now=NOW)) == first

        self._try_examples(check, self.services(), self.services(), st.sampled_from(LATER_S))

    def test__rank__leaves_its_argument_alone(self) -> None:
        def check(some: list[Candidate]) -> None:
            before = list(some)
            self.make_ranking().rank(some, now=NOW)
            assert some == before
            # Any sequence must work, not only a list.
            self.make_ranking().rank(tuple(some), now=NOW)

        self._try_examples(check, self.services())

    def test__rank__returns_what_can_be_cut_off(self) -> None:
        """Check that the result can be sliced, because the balancer takes the first candidates that way."""

        def check(some: list[Candidate]) -> None:
            ranked = self.make_ranking().rank(some, now=NOW)
            assert len(ranked[:1]) == min(1, len(some))
            assert len(ranked[:None]) == len(ranked) == len(some)

        self._try_examples(check, self.services())

    # Every keyed ranking

    def test__key__within_a_host__does_not_depend_on_its_load(self) -> None:
        ranking = self._make_keyed()

        def check(one: Candidate, other: Candidate, load: float, another_load: float) -> None:
            orders = []
            for host_load in (load, another_load):
                a, b = (ranking.key(each, host_load=host_load, now=NOW) for each in (one, other))
                orders.append((a < b, a == b, a > b))
                assert sum(orders[-1]) == 1, f"{a} and {b} do not compare"
            assert orders[0] == orders[1], "the load of the host decides between two candidates of the same host"

        loads = st.floats(0.0, 100.0)
        self._try_examples(check, self.candidates(), self.candidates(), loads, loads)

    def test__key__stays_until_it_is_said_to_change(self) -> None:
        ranking = self._make_keyed()

        def check(one: Candidate, load: float, share: float) -> None:
            changes_at = ranking.key_changes_at(one, now=NOW)
            assert changes_at > NOW, "key_changes_at must return a time in the future"
            until = min(changes_at, NOW + LATER_S[-1])
            then = NOW + (until - NOW) * share
            if then < changes_at:
                before = ranking.key(one, host_load=load, now=NOW)
                assert ranking.key(one, host_load=load, now=then) == before

        self._try_examples(check, self.candidates(), st.floats(0.0, 100.0), st.floats(0.0, 1.0))

    def test__kept_order__is_that_of_sorting_anew(self) -> None:
        """Check that the order which the balancer updates incrementally equals a fresh sort.

        The balancer moves only changed candidates, and does not compare the others again.
        """
        ranking = self._make_keyed()
        changes = st.one_of(self.candidates(), self.locations(), st.sampled_from(LATER_S))

        def check(steps: list[Candidate | Location | float]) -> None:
            order, now, known = IncrementalRanking(ranking), NOW, dict[Location, Candidate]()
            for step in steps:
                match step:
                    case Candidate():
                        known[step.location] = step
                        order.update([RankingUpdate(step.location, step)], now=now)
                    case Location():
                        known.pop(step, None)
                        order.update([RankingUpdate(step, None)], now=now)
                    case later_s:
                        now += later_s
                order.update([RankingUpdate(each, known[each]) for each in order.pop_due(now=now)], now=now)
                expected = _list_locations(ranking.rank(list(known.values()), now=now))
                note(f"after {step}: {expected}")
                assert _list_locations(order.list_best(0, now=now)) == expected
                assert _list_locations(order.list_best(1, now=now)) == expected[:1]

        self._try_examples(check, st.lists(changes, max_size=20))

    def _make_keyed(self) -> KeyedRanking:
        ranking = self.make_ranking()
        if not isinstance(ranking, KeyedRanking):
            raise SkipTest("this is not a KeyedRanking")
        return ranking

    def _try_examples(self, check: Callable[..., None], *strategies: st.SearchStrategy[Any]) -> None:
        """The check is decorated only now, because hypothesis needs a separate test function for each subclass."""
        test = given(*strategies)(check)
        if self.settings is not None:
            test = self.settings(test)
        test()


def _list_locations(ranked: Sequence[Candidate]) -> tuple[Location, ...]:
    return tuple(each.location for each in ranked)


def _with_zero_capacity(candidate: Candidate) -> Candidate:
    return replace(candidate, report=replace(candidate.report, request_capacity=0))
