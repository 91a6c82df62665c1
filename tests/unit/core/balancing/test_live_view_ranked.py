"""The live view and its ranking: many locations, old reports, new workers, and users' rankings."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

import pytest
from support.census import find_mentions
from support.live_view_story import IDLE, RANKING, LoadRequested, Story, registration

from quaestor_actors.core.balancing.live_view import LoadReported, LocationListReplaced
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.ranking import Candidate, Key, KeyedRanking, LeastLoaded, Ranking
from quaestor_actors.core.location import Registration

ROOMY = LoadReport(request_capacity=10, current_requests=0)
MANY = 32


def story_of(count: int, report: LoadReport = IDLE, ranking: Ranking = RANKING) -> tuple[Story, list[Registration]]:
    some = [registration(port) for port in range(1, count + 1)]
    story = Story(*some, ranking=ranking)
    story.serve(*some, report=report)
    return story, some


@dataclass(frozen=True, slots=True)
class Sorting:
    """The default order, sorted at each request."""

    inner: LeastLoaded

    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        return self.inner.rank(candidates, now=now)


def test__many_locations__each_client_gets_a_different_one() -> None:
    story, _ = story_of(MANY)
    assert [story.top() for _ in range(MANY)] == [[port] for port in range(1, MANY + 1)]


def test__many_locations__kept_order_equals_a_new_sort() -> None:
    kept, some = story_of(MANY, ROOMY)
    sorted_anew, _ = story_of(MANY, ROOMY, Sorting(RANKING))
    for step in range(400):
        kept.now = sorted_anew.now = step * 0.3
        one = some[step * 7 % MANY]
        report = replace(ROOMY, current_requests=step * 5 % 12, request_capacity=step % 4 * 5)
        for story in (kept, sorted_anew):
            story.on(LoadRequested(registration=one), LoadReported(registration=one, report=report))
        count = (1, 1, 1, 2, 0)[step % 5]
        assert kept.top(count) == sorted_anew.top(count)


def test__many_locations__order_follows_added_and_removed_ones() -> None:
    story, some = story_of(MANY)
    assert story.top() == [1]
    new = registration(99)
    story.on(LocationListReplaced(registrations=(*some[2:], new)))
    assert story.top() == [3]
    story.serve(new, report=replace(IDLE, known_load_rate=0.0))
    assert sorted(story.top(0)) == [*range(3, MANY + 1), 99]


def test__report_too_old__ranks_between_locations_with_free_capacity_and_full_ones() -> None:
    old, roomy, full = registration(1), registration(2), registration(3)
    story = Story(old, roomy, full)
    story.serve(old, report=ROOMY)
    story.now = 9.9
    story.serve(roomy, report=replace(ROOMY, current_requests=9))
    story.serve(full, report=replace(ROOMY, current_requests=10))
    assert story.top(0) == [1, 2, 3]
    story.now = 16.0
    assert story.top(0) == [2, 1, 3]


@pytest.mark.parametrize("count", [3, MANY])
def test__report_too_old__counts_again_when_renewed(count: int) -> None:
    story, some = story_of(count, ROOMY)
    story.top()
    story.now = 6.0
    story.on(*(LoadReported(registration=one, report=ROOMY) for one in some[1:]))
    story.now = 10.0
    assert story.top(0)[-1] == 1
    story.now = 15.5
    story.on(*(LoadReported(registration=one, report=ROOMY) for one in some))
    assert story.top() == [1]


def test__all_reports_too_old__are_still_handed_out_in_turn() -> None:
    story, _ = story_of(3, ROOMY)
    story.now = 60.0
    assert [story.top() for _ in range(4)] == [[1], [2], [3], [1]]


def test__new_worker__gets_clients_until_it_is_as_loaded_as_the_others() -> None:
    story, some = story_of(3, replace(ROOMY, current_requests=4))
    new = registration(9)
    story.on(LocationListReplaced(registrations=(*some, new)))
    assert story.top() == [1], "it has not said yet how busy it is"
    story.serve(new, report=ROOMY)
    assert [story.top() for _ in range(4)] == [[9]] * 4
    assert {story.top()[0] for _ in range(3)} == {2, 3, 9}


def test__load_counts_before_recency() -> None:
    story, _ = story_of(1, ROOMY)
    busy = registration(2)
    story.on(LocationListReplaced(registrations=(registration(1), busy)))
    story.serve(busy, report=replace(ROOMY, current_requests=5))
    assert [story.top() for _ in range(5)] == [[1]] * 5


def test__requests_that_end_at_once__go_to_the_locations_in_turn() -> None:
    story, some = story_of(3, ROOMY)
    seen = []
    for step in range(6):
        story.now += 0.5
        (port,) = story.top()
        seen.append(port)
        done = LoadReported(registration=some[port - 1], report=replace(ROOMY, timestamp_ticks=step + 1))
        story.on(LoadRequested(registration=some[port - 1]), done)
    assert seen == [1, 2, 3, 1, 2, 3]


class Fails(KeyedRanking):
    """A user's ranking with a fault."""

    def __init__(self) -> None:
        self.is_broken = False

    def key(self, candidate: Candidate, *, host_load: float, now: float) -> Key:  # noqa: ARG002 - the port is all
        if self.is_broken:
            raise ZeroDivisionError
        return (candidate.handed_out, candidate.location.port)


def test__ranking_that_raises__fails_only_the_request() -> None:
    ranking = Fails()
    story, some = story_of(MANY, ranking=ranking)
    assert story.top() == [1]
    ranking.is_broken = True
    with pytest.raises(ZeroDivisionError):
        story.top()
    story.on(LoadRequested(registration=some[4]), LoadReported(registration=some[4], report=ROOMY))
    ranking.is_broken = False
    assert [story.top() for _ in range(2)] == [[2], [3]]


class Counting(KeyedRanking):
    def __init__(self) -> None:
        self.keys = 0

    def key(self, candidate: Candidate, *, host_load: float, now: float) -> Key:  # noqa: ARG002 - one host, no expiry
        self.keys += 1
        return (candidate.handed_out, candidate.location.port)


def test__request__ranks_only_the_locations_that_have_changed() -> None:
    ranking = Counting()
    story, some = story_of(MANY, ranking=ranking)
    story.top()
    ranking.keys = 0
    story.top()
    assert ranking.keys == 1
    story.on(LoadReported(registration=some[9], report=ROOMY), LoadReported(registration=some[8], report=IDLE))
    story.top()
    # The changed location takes one more key for the order of the hosts.
    assert ranking.keys == 1 + 2 + 1


def test__second_host__is_compared_with_the_load_of_the_first() -> None:
    story, some = story_of(2, ROOMY)
    story.serve(some[1], report=replace(ROOMY, current_requests=9))
    assert story.top() == [1]
    other = Registration(location=replace(some[0].location, host_name="other", port=3))
    story.on(LocationListReplaced(registrations=(*some, other)))
    story.serve(other, report=ROOMY)
    story.now = 1.0
    assert [story.top() for _ in range(2)] == [[3], [3]]


def test__a_thousand_locations_come_and_go_after_the_last_request__leave_nothing() -> None:
    story, some = story_of(2)
    for number in range(1000):
        one = Registration(location=replace(some[0].location, host_name=f"gone{number}"))
        story.on(LocationListReplaced(registrations=(*some, one)))
        story.serve(one)
        if number < 10:
            story.top(3)
    story.on(LocationListReplaced(registrations=tuple(some)))
    assert find_mentions(story.top_locations, "gone") == []
