"""Which members an agent lets rest. client/test_supervised_pool_model.py has them under calls."""

from dataclasses import replace

import pytest
from support.agent_story import BACKING_OFF, RULES, SERVING, STARTING, AgentStory

from quaestor_actors.core.agent import demand
from quaestor_actors.core.agent.state import PoolsAnswered
from quaestor_actors.core.member.state import ProcessExited
from quaestor_actors.core.pool_question import PoolAnswer
from quaestor_actors.core.spec import AgentSpec

ON_DEMAND = replace(RULES, min_members=1, idle_s=10.0, has_queue=True)


def answer(story, **news):
    addresses = {(name, member.incarnation): name for name, member in story.group.members.items()}
    story.feed(PoolsAnswered(addresses, frozenset(), (PoolAnswer(**news),)))


@pytest.mark.parametrize(("failures", "other"), [(0, STARTING), (2, BACKING_OFF)])
def test__idle_member__rests_only_when_the_minimum_serves_without_it(failures, other):
    story = AgentStory(ON_DEMAND, members=2).serving(1)
    answer(story, wanted=1)
    for _ in range(failures):
        story.time(1).spawned(2).fact(2, ProcessExited(incarnation=story.member(2).incarnation, reason="exited"))
    answer(story, idle_s={"W/1": ON_DEMAND.idle_s})
    assert story.states == [SERVING, other]

    story.time(5).serving(2)
    answer(story, idle_s={"W/1": ON_DEMAND.idle_s})
    assert (story.member(1).is_resting, story.member(2).state) == (True, SERVING)


def test__queues__hear_that_members_keep_failing__only_when_none_may_start():
    story, spec = AgentStory(rules := replace(RULES, has_queue=True), members=2), AgentSpec(agent_type="W")

    def fail(number):
        story.time(5).spawned(number).fact(number, ProcessExited(story.member(number).incarnation, reason="no weights"))
        question = demand.build_inquiry(story.group, rules, spec, str, is_drained=False).question
        return demand.needs_pools(story.group, rules), question["keeps_failing"], "no weights" in question["failure"]

    assert [fail(1), fail(2), fail(1)] == [(False, False, False), (False, False, False), (True, False, True)]
    assert fail(2) == (True, True, True)
