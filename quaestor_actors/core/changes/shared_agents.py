"""Lets successive configurations share the specifications of their unchanged agents, also across processes.

An agent that is the same object in two configurations is unchanged. So each part of a change finds the changed agents
at once, and works only on those.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import fields, replace
from itertools import chain
from operator import attrgetter

from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.util.data_classes import dataclass

# Unlike `==`, this includes the fields that replace no member.
_read_all_fields = attrgetter(*(each.name for each in fields(AgentSpec)))


def list_unshared_agents(old: Sequence[AgentSpec], new: Sequence[AgentSpec]) -> tuple[list[AgentSpec], list[AgentSpec]]:
    """Return the objects that only `old` has, and those that only `new` has, each in their order."""
    if old is new:
        return [], []
    start = next((at for at, (first, second) in enumerate(zip(old, new, strict=False)) if first is not second), None)
    start = min(len(old), len(new)) if start is None else start
    old, new = old[start:], new[start:]
    unshared = set(map(id, old)).symmetric_difference(map(id, new))
    return [each for each in old if id(each) in unshared], [each for each in new if id(each) in unshared]


def share_equal_agents(old: ClusterSpec, new: ClusterSpec) -> ClusterSpec:
    """Return the new specification with the old one's objects for all agents that are exactly the same."""
    gone, come = list_unshared_agents(old.agents, new.agents)
    previous = {agent.agent_type: agent for agent in gone}
    equal = {
        id(agent): other
        for agent in come
        if (other := previous.get(agent.agent_type)) and _read_all_fields(other) == _read_all_fields(agent)
    }
    return replace(new, agents=tuple(equal.get(id(agent), agent) for agent in new.agents)) if equal else new


@dataclass(frozen=True, slots=True, kw_only=True)
class SpecDifference:
    """A specification for a receiver that has another one, its base, without the agents that they share."""

    settings: ClusterSpec
    """The specification without its agents."""
    agents: tuple[AgentSpec | slice, ...]
    """The agents in order. A slice stands for those agents of the base."""

    def restore(self, base: Sequence[AgentSpec]) -> ClusterSpec:
        """Return the whole specification, which shares the unchanged agents with the base."""
        parts = (base[each] if isinstance(each, slice) else (each,) for each in self.agents)
        return replace(self.settings, agents=tuple(chain.from_iterable(parts)))


def subtract_base(spec: ClusterSpec, base: Sequence[AgentSpec]) -> SpecDifference:
    """Return a specification without the agents that it shares with the receiver's."""
    agents = (slice(None),) if spec.agents is base else tuple(_replace_shared_runs(spec.agents, base))
    return SpecDifference(settings=replace(spec, agents=()), agents=agents)


def _replace_shared_runs(agents: Sequence[AgentSpec], base: Sequence[AgentSpec]) -> Iterator[AgentSpec | slice]:
    positions = dict(zip(map(id, base), range(len(base)), strict=True))
    start = stop = 0
    for agent, position in zip(agents, map(positions.get, map(id, agents)), strict=True):
        if position == stop:
            stop += 1
            continue
        if stop > start:
            yield slice(start, stop)
        if position is None:
            yield agent
            start = stop
        else:
            start, stop = position, position + 1
    if stop > start:
        yield slice(start, stop)
