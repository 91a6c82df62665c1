"""Members that have done their work, and a configuration that changes afterwards."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.agent_story import RULES, SERVING, STOPPED, AgentStory, by_name

from quaestor_actors.core.agent.state import AgentSpecChanged
from quaestor_actors.core.member.state import ProcessExited, StopRequested
from quaestor_actors.core.restart import RestartType

JOB = replace(RULES, has_health_check=False, restart=RestartType.TRANSIENT)


def done() -> AgentStory:
    return AgentStory(JOB).spawned(1).fact(1, ProcessExited(incarnation=1, reason="exited with code 0", is_normal=True))


@pytest.mark.parametrize(("fingerprint", "incarnation"), [("f1", 1), ("f2", 2)])
def test__job_that_is_done__runs_again_when_it_has_changed(fingerprint: str, incarnation: int) -> None:
    story = done().feed(AgentSpecChanged(by_name(fingerprint, 1)))
    assert story.member().incarnation == incarnation
    assert story.member().completed is (incarnation == 1)


def test__member_that_was_stopped_by_hand__stays_so_when_it_has_changed() -> None:
    story = AgentStory(JOB).spawned(1)
    assert story.states == [SERVING]
    story.fact(1, StopRequested()).fact(1, ProcessExited(incarnation=1, reason="exited with code 0", is_normal=True))
    assert story.feed(AgentSpecChanged(by_name("f2", 1))).states == [STOPPED]
