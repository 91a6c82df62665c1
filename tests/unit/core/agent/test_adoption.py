"""Which processes a new supervisor adopts, also if its predecessor's state file is late or lost."""

from __future__ import annotations

from dataclasses import replace
from types import MappingProxyType

import pytest

from quaestor_actors.core.agent.adoption import Adoption, FoundProcess, plan_adoption
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import Member, MemberRules
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import MemberState

NOTED = ProcessId(pid=10, start_ticks=1)
OTHER = ProcessId(pid=11, start_ticks=2)
SERVING = Member(member_id="W/1", state=MemberState.SERVING, incarnation=3, process=NOTED, port=5161, fingerprint="a")
WANTED = {"W/1": "now"}


def found(incarnation: int, process: ProcessId) -> FoundProcess:
    return FoundProcess(member_id="W/1", incarnation=incarnation, port=5161, process=process)


def adopted(*members: Member, alive: tuple[str, ...] = (), processes: tuple[FoundProcess, ...] = ()) -> Adoption:
    known = AgentState(members=MappingProxyType({member.member_id: member for member in members}))
    return plan_adoption(known, WANTED, alive=alive, found=processes, now=100.0, rules=MemberRules())


def test__noted_process_alive__is_taken_over_as_noted() -> None:
    result = adopted(SERVING, alive=("W/1",), processes=(found(3, NOTED),))
    assert result.state.members["W/1"] == SERVING
    assert result.state.configured == WANTED
    assert result.duplicates == ()


def test__noted_process_alive_and_a_second_one__the_second_is_a_duplicate() -> None:
    second = found(4, OTHER)
    assert adopted(SERVING, alive=("W/1",), processes=(found(3, NOTED), second)).duplicates == (second,)


@pytest.mark.parametrize("state", [MemberState.STARTING, MemberState.STOPPING])
def test__process_not_yet_noted__is_the_member_s_own(state: MemberState) -> None:
    in_doubt = replace(SERVING, state=state, process=None, port=None)
    result = adopted(in_doubt, processes=(found(3, OTHER),))
    assert result.state.members["W/1"] == replace(in_doubt, process=OTHER, port=5161)


def test__notes_lost__process_is_checked_anew_under_its_own_number() -> None:
    member = adopted(processes=(found(7, OTHER),)).state.members["W/1"]
    assert (member.state, member.incarnation, member.process, member.port) == (MemberState.STARTING, 7, OTHER, 5161)
    assert member.fingerprint == "now"
    assert member.deadline == 100.0 + MemberRules().startup_deadline_s


def test__notes_too_old__the_newest_process_goes_on_and_older_ones_go() -> None:
    older, newer = found(4, ProcessId(pid=12, start_ticks=3)), found(5, OTHER)
    result = adopted(SERVING, processes=(newer, older))
    assert result.state.members["W/1"].process == OTHER
    assert result.state.members["W/1"].incarnation == 5
    assert result.duplicates == (older,)


def test__notes_too_old__what_somebody_drained_stays_drained() -> None:
    drained = replace(SERVING, state=MemberState.STOPPING, drained="by hand")
    assert adopted(drained, processes=(found(4, OTHER),)).state.members["W/1"].drained == "by hand"


def test__noted_process_alive__without_its_mark__nothing_is_a_duplicate() -> None:
    result = adopted(SERVING, alive=("W/1",), processes=(found(3, OTHER),))
    assert (result.state.members["W/1"], result.duplicates) == (SERVING, ())


def test__member_was_forgotten__what_it_has_left_is_not_taken_for_it() -> None:
    known = AgentState(retired=MappingProxyType({"W/9": 4}))
    left = found(4, OTHER)._replace(member_id="W/9")
    result = plan_adoption(known, WANTED, alive=(), found=[left], now=100.0, rules=MemberRules())
    assert ("W/9" in result.state.members, result.duplicates) == (False, ())


def test__process_of_nobody_configured__is_known_so_that_it_can_be_ended() -> None:
    nobody = found(1, OTHER)._replace(member_id="W/9")
    result = adopted(SERVING, alive=("W/1",), processes=(nobody,))
    assert result.state.members["W/9"].process == OTHER
    assert "W/9" not in result.state.configured


def test__noted_process_gone__is_left_to_the_resumption() -> None:
    assert adopted(SERVING).state.members["W/1"] == SERVING
