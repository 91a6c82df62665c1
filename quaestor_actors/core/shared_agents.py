"""Lets successive configurations share the specifications of their unchanged agents, also across processes.

An agent that is the same object in two configurations is unchanged. So each part of a change finds the changed agents
at once, and works only on those.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import fields, replace
from itertools import chain, compress, count
from operator import attrgetter, is_not
from typing import Generic, TypeVar

from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.util.data_classes import dataclass

ResultT = TypeVar("ResultT")

# Unlike `==`, this includes the fields that replace no member.
_read_all_fields = attrgetter(*(each.name for each in fields(AgentSpec)))


def list_unshared_agents(old: Sequence[AgentSpec], new: Sequence[AgentSpec]) -> tuple[list[AgentSpec], list[AgentSpec]]:
    """Return the objects that only `old` has, and those that only `new` has, each in their order."""
    if old is new:
        return [], []
    start, end = _count_shared_at_ends(old, new)
    old, new = old[start : len(old) - end], new[start : len(new) - end]
    unshared = set(map(id, old)).symmetric_difference(map(id, new))
    return [each for each in old if id(each) in unshared], [each for each in new if id(each) in unshared]


def _count_shared_at_ends(first: Sequence[AgentSpec], second: Sequence[AgentSpec]) -> tuple[int, int]:
    """Return how many objects two sequences share at their start and at their end. Most changes are in one place."""
    start = _count_shared(first, second)
    return start, _count_shared(first[start:][::-1], second[start:][::-1])


def _count_shared(first: Sequence[AgentSpec], second: Sequence[AgentSpec]) -> int:
    return next(compress(count(), map(is_not, first, second, strict=False)), min(len(first), len(second)))


def share_equal_agents(base: Sequence[AgentSpec], new: ClusterSpec) -> ClusterSpec:
    """Return a specification with the objects of `base` for all agents that are exactly the same."""
    gone, come = list_unshared_agents(base, new.agents)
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
    return SpecDifference(settings=replace(spec, agents=()), agents=_split_runs(spec.agents, base))


def _split_runs(agents: Sequence[AgentSpec], base: Sequence[AgentSpec]) -> tuple[AgentSpec | slice, ...]:
    """Return the agents, with a slice of the base for each run of objects that the base has, too."""
    start, end = _count_shared_at_ends(base, agents)
    positions = {id(base[at]): at for at in range(start, len(base) - end)}
    parts: list[AgentSpec | slice] = [slice(0, start)]
    for agent in agents[start : len(agents) - end]:
        if (at := positions.get(id(agent))) is None:
            parts.append(agent)
        elif isinstance(last := parts[-1], slice) and last.stop == at:
            parts[-1] = slice(last.start, at + 1)
        else:
            parts.append(slice(at, at + 1))
    return (*parts, slice(len(base) - end, None))


class AgentResultCache(Generic[ResultT]):
    """The results of a pure function for the agents of the last specification."""

    def __init__(self, compute: Callable[[AgentSpec], ResultT]) -> None:
        self._compute = compute
        self._last: tuple[Sequence[AgentSpec], list[ResultT]] = (), []

    def compute_all(self, agents: Sequence[AgentSpec]) -> Sequence[ResultT]:
        """Return the result for each agent, and call the function only for those that the last call did not have."""
        known, results = self._last
        new: list[ResultT] = []
        for part in _split_runs(agents, known):
            new += results[part] if isinstance(part, slice) else (self._compute(part),)
        self._last = agents, new
        return new
