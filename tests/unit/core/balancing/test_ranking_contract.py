"""The built-in rankings pass `RankingContract`, and bad rankings fail it."""
# ruff: noqa: ARG002 - bad rankings do not look at everything.

from __future__ import annotations

import math
from collections.abc import Sequence

import pytest
from hypothesis import Phase, settings
from support.profiles import examples

from quaestor_actors.core.balancing.ranking import Candidate, Key, KeyedRanking, LeastLoaded, OriginalRanking, Ranking
from quaestor_actors.testing.ranking import RankingContract


@pytest.mark.hypothesis
class OurRanking(RankingContract):
    settings = settings(max_examples=examples(25))


class TestLeastLoaded(OurRanking):
    def make_ranking(self) -> LeastLoaded:
        return LeastLoaded(recently_used_timeout_s=5.0)


class TestLeastLoadedWithSeed(OurRanking):
    """Equal seeds give equal orders."""

    def make_ranking(self) -> LeastLoaded:
        return LeastLoaded(recently_used_timeout_s=5.0, seed=7)


class TestOriginal(OurRanking):
    def make_ranking(self) -> OriginalRanking:
        return OriginalRanking(recently_used_timeout_s=5.0)


class OneIsLost:
    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        return sorted(candidates, key=lambda each: each.location)[:3]


class OneIsTwice:
    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        return [each for each in sorted(candidates, key=lambda each: each.location) for _ in range(2)]


class AsTheyCome:
    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        return list(candidates)


class EqualOnesAsTheyCome:
    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        return sorted(candidates, key=lambda each: each.requests)


class InTurns:
    """Returns the candidates in another order each time."""

    def __init__(self) -> None:
        self.turn = 0

    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        self.turn += 1
        ordered = sorted(candidates, key=lambda each: each.location)
        start = self.turn % max(len(ordered), 1)
        return ordered[start:] + ordered[:start]


class InPlace:
    def rank(self, candidates: list[Candidate], *, now: float) -> Sequence[Candidate]:
        candidates.sort(key=lambda each: each.location)
        return candidates


class Iterates:
    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        return iter(sorted(candidates, key=lambda each: each.location))  # type: ignore[return-value] # that is its fault


class ByHostAlone(KeyedRanking):
    """The load of a host changes the order of its own candidates."""

    def key(self, candidate: Candidate, *, host_load: float, now: float) -> Key:
        return (abs(candidate.requests - host_load),)


class NotANumber(KeyedRanking):
    def key(self, candidate: Candidate, *, host_load: float, now: float) -> Key:
        return (math.nan if candidate.is_stale else candidate.requests,)


class AgesInSecret(KeyedRanking):
    """Has keys that change with time, but no `key_changes_at`."""

    def key(self, candidate: Candidate, *, host_load: float, now: float) -> Key:
        return (candidate.was_used_within(5.0, now=now),)


class AgesTooEarly(AgesInSecret):
    def key_changes_at(self, candidate: Candidate, *, now: float) -> float:
        return now


@pytest.mark.parametrize(
    ("bad", "case"),
    [
        (OneIsLost, "rank__returns_exactly_its_candidates"),
        (OneIsTwice, "rank__returns_exactly_its_candidates"),
        (OneIsLost, "rank__may_leave_out_only_capacity_0"),
        (AsTheyCome, "rank__few_candidates__have_one_order_in_every_sequence"),
        (EqualOnesAsTheyCome, "rank__few_candidates__have_one_order_in_every_sequence"),
        (EqualOnesAsTheyCome, "rank__many_candidates__have_one_order_in_any_sequence"),
        (InTurns, "rank__has_no_memory"),
        (InPlace, "rank__does_not_change_its_argument"),
        (Iterates, "rank__returns_a_sequence"),
        (ByHostAlone, "key__load_of_the_host_does_not_decide_within_it"),
        (NotANumber, "key__load_of_the_host_does_not_decide_within_it"),
        (AgesInSecret, "key__stays_the_same_until_key_changes_at"),
        (AgesTooEarly, "key__stays_the_same_until_key_changes_at"),
        (AgesInSecret, "kept_order__equals_a_new_sort"),
    ],
)
def test__bad_ranking__breaks_a_rule(bad: type[Ranking], case: str) -> None:
    class Bad(RankingContract):
        # Finding an example is enough; there is no need to simplify it.
        settings = settings(max_examples=500, phases=[Phase.generate])

        def make_ranking(self) -> Ranking:
            return bad()

    with pytest.raises((AssertionError, TypeError, AttributeError)):
        getattr(Bad(), f"test__{case}")()
