"""Locations that are too busy to report their load: they are left out only while others can take the requests."""

from __future__ import annotations

from support.live_view_story import IDLE, Story, registration

from quaestor_actors.core.balancing.live_view import HealthChanged, LoadReported, LoadRequestFailed, LocationWithheld
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import Health

ONE, TWO = registration(1), registration(2)


def busy(one: Registration) -> LoadRequestFailed:
    return LoadRequestFailed(registration=one, reason="no load report within 2 s", is_busy=True)


def offered(*registrations: Registration) -> Story:
    story = Story(*registrations)
    story.serve(*registrations)
    return story


def test__busy__is_left_out_while_another_location_is_free() -> None:
    story = offered(ONE, TWO)
    reason = "busy: no load report within 2 s"
    assert story.on(busy(ONE)) == (LocationWithheld(registration=ONE, reason=reason),)
    assert story.all() == story.top(0) == [2]


def test__all_are_busy__clients_get_them_in_turn() -> None:
    story = offered(ONE, TWO)
    story.on(busy(ONE), busy(TWO))
    assert sorted(story.all()) == [1, 2]
    assert [story.top() for _ in range(4)] == [[1], [2], [1], [2]]
    assert sorted(story.top(0)) == [1, 2]


def test__all_but_one_hang__only_the_busy_one_is_handed_out() -> None:
    story = offered(ONE, TWO)
    story.on(busy(ONE), LoadRequestFailed(registration=TWO, reason="no load report within 2 s"))
    assert story.all() == story.top(0) == [1]
    story.on(LoadRequestFailed(registration=ONE, reason="no load report within 2 s"))
    assert story.all() == story.top(0) == []


def test__busy_for_several_load_requests__then_answers__is_offered_as_before() -> None:
    story = offered(ONE, TWO)
    story.on(busy(ONE), busy(ONE), busy(TWO))
    assert sorted(story.all()) == [1, 2]
    story.on(LoadReported(registration=ONE, report=IDLE))
    assert story.all() == story.top(0) == [1]


def test__busy_before_its_first_report__is_offered_after_it() -> None:
    story = Story(ONE)
    story.on(HealthChanged(registration=ONE, health=Health.SERVING, detail="serving"), busy(ONE))
    assert story.all() == story.top() == []
    assert story.reason(ONE) == "no load report within 2 s"


def test__health_check_finds_it_busy__its_load_decides() -> None:
    story = offered(ONE)
    assert story.on(HealthChanged(registration=ONE, health=Health.BUSY, detail="accepts connections")) == ()
    assert story.all() == [1]


def test__busy_from_the_first_check_on__is_handed_out_if_there_is_no_other() -> None:
    story = Story(ONE, TWO)
    story.on(*(HealthChanged(registration=one, health=Health.BUSY, detail="accepts connections") for one in (ONE, TWO)))
    assert story.reason(ONE) == "busy: accepts connections"
    assert sorted(story.all()) == sorted(story.top(0)) == [1, 2]
    story.serve(TWO)
    assert story.all() == story.top(0) == [2]


def test__lost_while_busy__is_withheld() -> None:
    story = offered(ONE)
    story.on(busy(ONE), HealthChanged(registration=ONE, health=Health.UNREACHABLE, detail="no connection"))
    assert story.all() == story.top() == []
