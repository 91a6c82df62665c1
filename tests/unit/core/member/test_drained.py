"""Members that an operator has drained stay up and undiscoverable, through restarts and takeovers."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.agent_story import DRAINED, RULES, SERVING, STOPPED, Story, by_name

from quaestor_actors.core.agent.report import build_agent_report
from quaestor_actors.core.agent.state import (
    AgentRestartRequested,
    AgentSpecChanged,
    AgentStartRequested,
    RestartMember,
    ToMember,
)
from quaestor_actors.core.agent.supervision import resume_agent
from quaestor_actors.core.member.state import (
    DeregisterMember,
    DrainRequested,
    ForeignProcessFound,
    Health,
    ProcessBecameIdle,
    RegisterMember,
    StartProbe,
    StartRequested,
    StopProbe,
    StopRequested,
    TerminateProcess,
    UndrainRequested,
    WatchIdle,
)
from quaestor_actors.core.spec import Condition
from quaestor_actors.core.states import MemberState

BY_HAND = DrainRequested(reason="drained by hand")
BACK = UndrainRequested(reason="put back by hand")
OUT = MemberState.DRAINED


def drained(*, members: int = 1) -> Story:
    return Story(members=members).fact(1, BY_HAND)


def test__drain__serving__is_deregistered_and_goes_on() -> None:
    story = drained(members=2)
    assert (story.states, story.kinds) == ([OUT, SERVING], [DeregisterMember, WatchIdle])
    assert story.member().process is not None
    assert story.member().reason == "drained by hand"


def test__drain__twice__changes_nothing() -> None:
    story = drained().idle()
    before = story.group
    assert (story.fact(1, BY_HAND).group, story.effects) == (before, ())


def test__drain__idle__says_so_and_goes_on() -> None:
    story = drained()
    assert story.member().idle_watched
    assert (story.idle().states, story.kinds) == ([OUT], [])
    assert (story.member().reason, story.member().idle_watched) == ("drained by hand; no request", False)


def test__drain__idle_of_an_older_incarnation__says_nothing() -> None:
    assert drained().fact(1, ProcessBecameIdle(incarnation=0, detail="late")).member().idle_watched


def test__put_back__is_registered_again() -> None:
    story = drained().fact(1, BACK)
    assert (story.states, story.kinds) == ([SERVING], [RegisterMember])
    assert story.member().reason == "put back by hand"


def test__put_back__not_drained__changes_nothing() -> None:
    story = Story()
    before = story.group
    assert (story.fact(1, BACK).group, story.effects) == (before, ())


def test__start_alone__does_not_put_it_back() -> None:
    assert drained().fact(1, StartRequested()).states == [OUT]


@pytest.mark.parametrize("verdict", [Health.UNREACHABLE, Health.TIMEOUT])
def test__health__goes_on_being_checked_and_decides_as_ever(verdict: Health) -> None:
    story = drained().health(verdict)
    if verdict is Health.UNREACHABLE:
        assert story.states == [MemberState.DEGRADED]
        assert story.health(Health.SERVING).states == [OUT]
        assert story.member().reason == "drained by hand"
        assert RegisterMember not in story.kinds
    else:
        assert (story.states, story.kinds) == ([MemberState.STOPPING], [DeregisterMember, StopProbe, TerminateProcess])


def test__exit__is_restarted_and_stays_drained() -> None:
    story = drained().exited().serving(1)
    assert (story.states, story.member().incarnation) == ([OUT], 2)
    assert RegisterMember not in story.kinds
    assert story.member().reason == "drained by hand; exited; restarted"


def test__restart_by_hand__comes_back_drained() -> None:
    story = drained().feed(RestartMember(member_id="W/1", reason="by hand")).exited().serving(1)
    assert (story.states, story.kinds) == ([OUT], [DeregisterMember, WatchIdle])


def test__drain__not_up__takes_effect_when_it_is() -> None:
    story = Story().exited().fact(1, BY_HAND)
    assert (story.states, story.effects) == ([MemberState.STARTING], ())
    assert story.serving(1).states == [OUT]


def test__drain__stopped__takes_effect_when_it_is_restarted() -> None:
    story = Story().fact(1, StopRequested()).exited().fact(1, BY_HAND)
    assert story.states == [STOPPED]
    assert story.feed(RestartMember(member_id="W/1", reason="by hand")).serving(1).states == [OUT]


def test__drained__stop__waits_for_requests_as_if_it_served() -> None:
    story = Story(DRAINED).fact(1, BY_HAND).fact(1, StopRequested())
    assert (story.states, story.kinds) == ([MemberState.DRAINING], [DeregisterMember, StopProbe, WatchIdle])


def test__drained__agent_starts_afresh__stays_drained() -> None:
    story = drained().feed(AgentRestartRequested(reason="afresh")).exited().serving(1)
    assert story.states == [OUT]


def test__drained__next_start_of_the_cluster__serves() -> None:
    story = drained()
    assert story.feed(AgentStartRequested(is_fresh_launch=True)).states == [MemberState.DRAINED], (
        "its launcher was killed"
    )
    story.group = replace(story.group, is_supervised=False)
    assert story.feed(AgentStartRequested(is_fresh_launch=True)).states == [SERVING]
    assert drained().feed(AgentStartRequested(is_fresh_launch=False)).states == [OUT]


def test__drained__changed_configuration__is_replaced_at_once_and_nobody_waits_for_it() -> None:
    story = drained(members=3).feed(AgentSpecChanged(by_name("f2", 3)))
    assert [state is MemberState.STOPPING for state in story.states] == [True, True, False]
    assert story.exited(1).serving(1).states[0] is OUT


def test__drained__is_not_missed_when_another_one_is_replaced() -> None:
    story = drained(members=2).feed(AgentSpecChanged({"W/1": "f1", "W/2": "f2"}))
    assert story.states == [OUT, MemberState.STOPPING]


def test__drained__foreign_process__is_let_be() -> None:
    story = Story().exited()
    story.fact(1, ForeignProcessFound(incarnation=2, process=None, port=5161, description="somebody")).health(
        Health.SERVING
    )
    assert (story.fact(1, BY_HAND).states, story.kinds) == ([OUT], [DeregisterMember, WatchIdle])


def test__drained__supervisor_is_replaced__is_withdrawn_again_and_watched() -> None:
    story = drained().idle()
    resumed, effects = resume_agent(story.group, ["W/1"], story.now, RULES, 0.5)
    assert resumed.members["W/1"].idle_watched
    assert [type(effect) for effect in effects] == [DeregisterMember, StartProbe, WatchIdle]


def test__drained__serves_not_in_the_eyes_of_those_who_depend_on_it() -> None:
    assert Condition.SERVING not in build_agent_report(drained().group).met_conditions
    assert Condition.SERVING in build_agent_report(drained().feed(ToMember("W/1", BACK)).group).met_conditions
