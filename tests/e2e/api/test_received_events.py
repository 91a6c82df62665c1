"""The id of an event: a client that sends it back gets what it has not got, whatever order the events came in."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.operations.views.events import HostEvent
from quaestor_actors.web.api.received_events import ReceivedEvents, parse_received_events

EVENT = Event(at=100.25, kind=EventKind.MEMBER, subject="W/1", before=None, after="starting", reason="cluster start")


def event(at: float, subject: str = "W/1", host: str = "a1") -> HostEvent:
    return HostEvent(host=host, event=replace(EVENT, at=at, subject=subject))


def test__client_that_comes_back__gets_late_events_and_no_event_twice() -> None:
    before = ReceivedEvents({"a1": 95.0, "a2": 90.0})
    first, second = event(100.25), event(101.5)
    assert before.add([first, second]) == [first, second]
    back = parse_received_events(before.to_token())
    long_ago, late, of_a2 = event(94.0), event(100.25, "W/2"), event(91.0, host="a2")
    assert back.add_missed([long_ago, first, late, second, of_a2]) == [late, of_a2]
    assert parse_received_events(back.to_token()).add_missed([first, late, second, of_a2]) == []


def test__another_host_with_another_clock__its_events_are_the_same() -> None:
    received = ReceivedEvents({"a1": 95.0})
    received.add([event(100.25)])
    assert received.add([event(101.25)]) == []


def test__text__does_not_grow_with_the_stream() -> None:
    received = ReceivedEvents({"a1": 0.0})
    for second in range(0, 3000, 10):
        received.add(event(second + part / 100) for part in range(100))
        received.forget_before({"a1": second + 5.0})
    assert len(received.to_token()) < 50
    received.add(event(4000 + part / 1000) for part in range(1000))
    assert len(received.to_token()) < 5000


@pytest.mark.parametrize(
    "text",
    [
        "7",
        "[]",
        "{",
        '{"since": 1, "got": ""}',
        '{"since": {"": "x"}, "got": ""}',
        "NaN",
        f'{{"since": {{"": 1{"0" * 400}}}, "got": ""}}',
    ],
)
def test__any_other_text__is_no_id(text: str) -> None:
    with pytest.raises(ValueError, match="is no id of an event"):
        parse_received_events(text)
