"""A decision about one member costs the same, however many members its agent has."""

from __future__ import annotations

import cProfile
from dataclasses import replace

import pytest
from support.agent_story import RULES, AgentStory

from quaestor_actors.core.agent import start_slots
from quaestor_actors.core.agent.events import list_events, list_restarts
from quaestor_actors.core.agent.report import build_agent_report
from quaestor_actors.core.agent.state import AgentStopRequested
from quaestor_actors.core.member.state import ProcessExited
from quaestor_actors.core.states import MemberState


def count_calls(members: int, *, is_stopping: bool) -> int:
    """Return the calls for the start, crash or stop of single members, with what a supervisor derives from each."""
    story = AgentStory(replace(RULES, start_concurrency=4), members=members).serving(1, 2, 3, 4)
    if is_stopping:
        story.feed(AgentStopRequested(reason="stop"))
    ended = ProcessExited(incarnation=1, reason="ended")
    steps = [lambda: story.fact(1, ended), lambda: story.fact(2, ended), lambda: story.time(0.1)]
    if not is_stopping:
        steps.append(lambda: story.serving(5))
    profile = cProfile.Profile()
    for step in steps:
        before = story.group
        step()
        assert list_events(before, story.group, agent="Worker", at=0) or step is steps[2]
        list_restarts(before, story.group)
        build_agent_report(story.group)
        _ = story.group.next_deadline, story.group.is_at_rest
        start_slots.list_start_times(story.group)
        start_slots.is_waiting_for_slot(story.group)
        # The first queries visit all members.
        if step is steps[0]:
            profile.enable()
    profile.disable()
    assert story.member(members).state is (MemberState.STOPPED if is_stopping else MemberState.PENDING)
    return sum(each.callcount for each in profile.getstats())


@pytest.mark.parametrize("is_stopping", [False, True])
def test__ten_times_the_members__hardly_more_calls(*, is_stopping: bool) -> None:
    assert count_calls(640, is_stopping=is_stopping) < 1.1 * count_calls(64, is_stopping=is_stopping)
