"""When a member has failed last, since when it fails, and what makes these marks disappear."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.agent_story import RULES, Story, by_name

from quaestor_actors.core.agent.events import list_events
from quaestor_actors.core.agent.state import (
    AgentRestartRequested,
    AgentSpecChanged,
    Event,
    RestartMember,
    RollingRestartRequested,
)
from quaestor_actors.core.member.state import StartRequested, StopRequested
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.states import MemberState

CALM = replace(RULES, backoff=replace(RULES.backoff, stable_s=30.0))


def marks(story: Story) -> tuple[str, float | None, float | None, int]:
    member = story.member()
    return member.cause, member.failed_at, member.failing_since, member.failures


def test__ends_in_a_row__the_first_and_the_last_time_are_known() -> None:
    story = Story(CALM).time(5).exited()
    assert marks(story) == ("exited", 105.0, 105.0, 1)
    story.serving().time(5).exited()
    assert marks(story) == ("exited", 110.0, 105.0, 2)


def test__stable_again__the_last_failure_is_still_known() -> None:
    story = Story(CALM).exited().serving().time(30)
    assert marks(story) == ("exited", 100.0, None, 0)
    assert marks(story.time(10).exited()) == ("exited", 140.0, 140.0, 1)


@pytest.mark.parametrize("kind", [RestartType.TRANSIENT, RestartType.TEMPORARY])
def test__job__has_failed_only_if_it_did(kind: RestartType) -> None:
    rules = replace(RULES, restart=kind)
    assert Story(rules).exited().member().failed_at == 100.0
    assert Story(rules).fact(1, StopRequested()).exited().member().failed_at is None


@pytest.mark.parametrize(
    "by_hand",
    [
        RestartMember(member_id="W/1", reason="restarted by hand"),
        RollingRestartRequested(members=("W/1",)),
    ],
)
def test__restart_by_hand__is_a_new_beginning(by_hand: Event) -> None:
    story = Story(CALM).exited().serving().feed(by_hand)
    assert marks(story) == ("", None, None, 0)
    assert marks(story.exited().serving()) == ("", None, None, 0)


def test__start_by_hand__while_it_waits__is_a_new_beginning() -> None:
    story = Story(CALM).exited().spawned(1).exited()
    assert (story.states, story.member().failures) == ([MemberState.BACKING_OFF], 2)
    assert marks(story.fact(1, StartRequested())) == ("", None, None, 0)


def test__restart_for_other_reasons__keeps_the_marks() -> None:
    failed = ("exited", 100.0, 100.0, 1)
    assert marks(Story(CALM).exited().serving().feed(AgentRestartRequested(reason="Other has restarted"))) == failed
    outdated = AgentSpecChanged(by_name("f2", 1))
    assert marks(Story(CALM).exited().serving().feed(outdated)) == failed


def test__event__says_that_the_member_has_failed() -> None:
    story = Story(CALM)
    before = story.group
    failed, restarted = story.exited().group, story.serving().group
    assert [each.failed for each in list_events(before, failed, agent="W", at=0)] == [True]
    assert [each.failed for each in list_events(failed, restarted, agent="W", at=0)] == [None]
    by_hand = story.feed(RestartMember(member_id="W/1", reason="restarted by hand")).group
    assert [each.failed for each in list_events(restarted, by_hand, agent="W", at=0)] == [None]
