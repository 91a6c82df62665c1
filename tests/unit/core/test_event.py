"""Events of an agent's decisions, and their form on disk."""

from __future__ import annotations

import json
from types import MappingProxyType
from typing import Any

import pytest

from quaestor_actors.core.agent.events import list_events
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.event import Event, EventKind, decode_event, encode_event
from quaestor_actors.core.member.state import Member
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import AgentPhase, MemberState

EVENT = Event(
    at=1234.5, kind=EventKind.MEMBER, subject="W/1", before="serving", after="stopping", reason="by hand", pid=7
)


def group(*members: Member, phase: AgentPhase = AgentPhase.RUNNING, reason: str = "") -> AgentState:
    return AgentState(members=MappingProxyType({each.member_id: each for each in members}), phase=phase, reason=reason)


def member(state: MemberState, **fields: Any) -> Member:
    return Member(member_id="W/1", state=state, reason="why", **fields)


def test__new_state_of_a_member__is_an_event_with_its_reason() -> None:
    process = ProcessId(pid=7, start_ticks=1)
    before = group(member(MemberState.STARTING, incarnation=2))
    after = group(member(MemberState.SERVING, incarnation=2, process=process))
    assert list_events(before, after, agent="W", at=1.0) == [
        Event(
            at=1.0,
            kind=EventKind.MEMBER,
            subject="W/1",
            before="starting",
            after="serving",
            reason="why",
            pid=7,
            incarnation=2,
            restarts=after.members["W/1"].restarts,
        )
    ]


def test__immediate_restart__is_an_event_although_the_state_is_the_same() -> None:
    before, after = (group(member(MemberState.STARTING, incarnation=number)) for number in (1, 2))
    assert [event.incarnation for event in list_events(before, after, agent="W", at=1.0)] == [2]


def test__new_deadline_alone__is_no_event() -> None:
    before = group(member(MemberState.SERVING, deadline=1.0))
    after = group(member(MemberState.SERVING, deadline=2.0))
    assert list_events(before, after, agent="W", at=1.0) == []


def test__removed_member__has_a_last_event() -> None:
    [event] = list_events(group(member(MemberState.STOPPED)), group(), agent="W", at=1.0)
    assert (event.subject, event.before, event.after) == ("W/1", "stopped", "gone")


def test__agent_that_gives_up__has_its_event_after_those_of_its_members() -> None:
    before = group(member(MemberState.SERVING))
    after = group(member(MemberState.STOPPING), phase=AgentPhase.GAVE_UP, reason="too many restarts")
    events = list_events(before, after, agent="W", at=1.0)
    assert [(event.kind, event.after, event.reason) for event in events] == [
        (EventKind.MEMBER, "stopping", "why"),
        (EventKind.AGENT, "gave_up", "too many restarts"),
    ]


def test__event__survives_json_and_later_versions() -> None:
    document = json.loads(json.dumps(encode_event(EVENT)))
    assert "restarts" not in document
    assert decode_event(document | {"host": "of a later version"}) == EVENT


@pytest.mark.parametrize(
    "change",
    [
        {"kind": "unheard of"},
        {"at": "late"},
        {"subject": None},
        {"reason": 3},
        {"before": ["serving"]},
        {"pid": "seven"},
    ],
    ids=str,
)
def test__invalid_document__is_no_event(change: dict[str, Any]) -> None:
    with pytest.raises((KeyError, TypeError, ValueError)):
        decode_event(encode_event(EVENT) | change)
