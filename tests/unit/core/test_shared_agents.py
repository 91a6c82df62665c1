"""Configurations share their unchanged agents, and travel as differences."""

import pickle
from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.shared_agents import (
    AgentResultCache,
    list_unshared_agents,
    share_equal_agents,
    subtract_base,
)
from quaestor_actors.core.spec import AgentSpec, ClusterSpec

POOL = [AgentSpec(agent_type=f"A{number}", arguments=version) for number in range(6) for version in "12"]
AGENTS = st.lists(st.sampled_from(POOL), unique_by=lambda agent: agent.agent_type).map(tuple)


@given(old=AGENTS, new=AGENTS)
def test__any_two_configurations__differ_by_their_unshared_agents_and_nothing_else_travels(old, new):
    come = [each for each in new if each not in old]
    assert list_unshared_agents(old, new) == ([each for each in old if each not in new], come)

    difference = pickle.loads(pickle.dumps(subtract_base(ClusterSpec(name="shop", agents=new), old)))  # noqa: S301 - our own
    restored = difference.restore(old)
    assert restored == ClusterSpec(name="shop", agents=new)
    assert [each for each in difference.agents if isinstance(each, AgentSpec)] == come
    assert list_unshared_agents(old, restored.agents)[1] == come


@given(old=AGENTS, new=AGENTS)
def test__result_cache__computes_only_the_unshared_agents(old, new):
    computed = []
    cache = AgentResultCache(lambda agent: computed.append(agent) or (agent.agent_type, agent.arguments))
    cache.compute_all(old)

    assert cache.compute_all(new) == [(each.agent_type, each.arguments) for each in new]
    assert computed == [*old, *(each for each in new if each not in old)]


def test__agent_that_differs_in_a_field_that_is_not_compared__is_not_shared():
    first, second = POOL[0], POOL[2]
    moved = replace(second, links=(("/srv/current", "2"),))
    assert moved == second

    shared = share_equal_agents((first, second), ClusterSpec(name="shop", agents=(replace(first), moved)))

    assert (shared.agents[0] is first, shared.agents[1] is moved) == (True, True)
