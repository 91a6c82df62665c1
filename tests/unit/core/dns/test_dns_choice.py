"""Which locations an answer of DNS has, in which order, and with which weights."""

from __future__ import annotations

from collections.abc import Collection

import pytest
from support.live_view_story import Story, registration

from quaestor_actors.core.balancing.live_view import HealthChanged, LiveLocation, LoadRequestFailed
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.dns import choice
from quaestor_actors.core.dns.choice import choose_locations
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import Health

ONE, TWO, THREE = (registration(port) for port in (1, 2, 3))


def chosen(story: Story, *, others: Collection[Registration] = ()) -> dict[int, int]:
    """Return the weights by port, in per cent and in the order of the answer."""

    def in_order(entries: list[LiveLocation]) -> None:
        entries.sort(key=lambda each: each.registration.location)

    found = choose_locations(story.view, ("", "Worker"), non_grpc_servers=others, shuffle=in_order)
    return {each.location.port: max(each.weight // 100, 1) for each in found}


def report(capacity: int, requests: int) -> LoadReport:
    return LoadReport(request_capacity=capacity, current_requests=requests)


def test__some_serve__free_capacity_decides() -> None:
    story = Story(ONE, TWO, THREE, registration(4))
    story.serve(ONE, report=report(10, 8))
    story.serve(TWO, report=report(10, 5))
    story.serve(THREE, report=report(10, 0))
    assert list(chosen(story).items()) == [(3, 100), (2, 50), (1, 20)]


def test__the_best_was_handed_out__its_weight_does_not_sink() -> None:
    story = Story(ONE, TWO)
    story.serve(ONE, TWO)
    assert story.top() == [1]
    assert chosen(story) == {1: 100, 2: 100}


def test__full_locations__still_get_some_clients() -> None:
    story = Story(ONE, TWO)
    story.serve(ONE, report=report(1, 3))
    assert chosen(story) == {1: 1}
    story.serve(TWO, report=report(1, 0))
    assert list(chosen(story).items()) == [(2, 100), (1, 1)]


def test__servers_without_loads__are_equal() -> None:
    story = Story(ONE, TWO, THREE)
    story.serve(ONE)
    story.on(LoadRequestFailed(registration=ONE, reason="unknown method", reports_no_load=True))
    for each in (TWO, THREE):
        story.on(HealthChanged(registration=each, health=Health.UNREACHABLE, detail="Socket closed"))
    assert chosen(story, others={TWO}) == {1: 100, 2: 100}


def test__all_are_busy__they_are_named() -> None:
    story = Story(ONE, TWO)
    story.on(HealthChanged(registration=ONE, health=Health.BUSY, detail="no answer"))
    assert chosen(story) == {1: 1}


def test__very_many__the_answer_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(choice, "MAX_LOCATIONS_PER_ANSWER", 2)
    story = Story(ONE, TWO, THREE)
    story.serve(ONE, TWO, THREE)
    assert list(chosen(story)) == [1, 2]
