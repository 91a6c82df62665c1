"""Orders the steps of a configuration change by the agents' dependencies and risk of downtime.

One-off steps come first, then agents that keep serving during their trial, then agents whose members must stop before
they are replaced.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from enum import IntEnum
from graphlib import TopologicalSorter

from quaestor_actors.core.changes.conflicts import Conflict
from quaestor_actors.core.changes.verdict import ChangeStep, ChangeStepKind
from quaestor_actors.core.spec import AgentSpec


class Risk(IntEnum):
    """What an agent's trial may cost its clients. Agents with a lower risk come first."""

    ONE_OFF = 0
    NONE = 1
    GAP = 2


def order_steps(
    agents: Mapping[str, AgentSpec],
    risks: Mapping[str, Risk],
    replaced: AbstractSet[str],
    conflicts: Sequence[Conflict],
    first: Sequence[str] = (),
    resting: Sequence[str] = (),
) -> tuple[ChangeStep, ...]:
    """Return the steps of a change before its commit, in the order of the agents' dependencies.

    An agent comes after all that it depends on, also through unchanged agents.

    Args:
        agents: all agents of the new configuration.
        risks: the risk of each agent that has something to prove.
        replaced: the agents among these whose members get other processes.
        conflicts: the members that stop early.
        first: the agents that come as early as the one-off steps.
        resting: the agents whose members all rest. They may not fit in memory together, so they take turns.
    """
    graph = build_graph(agents, risks)
    urgent = with_dependencies(graph, [name for name, risk in risks.items() if risk is Risk.ONE_OFF or name in first])
    turns = {name: turn for turn, name in enumerate(resting)}
    groups = list(_group(graph, {name: (name not in urgent, risk, turns.get(name, 0)) for name, risk in risks.items()}))
    all_but_last = [name for names in groups for name in names if name in turns][:-1]
    proofs = [
        ChangeStep(
            kind=ChangeStepKind.RUN if risks[names[0]] is Risk.ONE_OFF else ChangeStepKind.PROVE,
            agents=names,
            released=tuple(dict.fromkeys(each.member for each in conflicts if each.agent in names)),
            resting=tuple(name for name in names if name in all_but_last),
        )
        for names in groups
    ]
    replacements = _group(graph, {name: (risks[name],) for name in replaced})
    return (*proofs, *(ChangeStep(kind=ChangeStepKind.REPLACE, agents=names) for names in replacements))


def build_graph(agents: Mapping[str, AgentSpec], names: Iterable[str]) -> dict[str, list[str]]:
    """Return the dependencies among `agents` of the named ones and of all that these need, in the order of `agents`."""
    graph, left = {}, list(names)
    while left:
        if (name := left.pop()) not in graph:
            graph[name] = [other for other, _ in agents[name].depends_on if other in agents]
            left += graph[name]
    return {name: graph[name] for name in filter(graph.__contains__, agents)}


def with_dependencies(graph: Mapping[str, list[str]], names: list[str]) -> set[str]:
    found, left = set(names), list(names)
    while left:
        new = set(graph[left.pop()]) - found
        found |= new
        left += new
    return found


def _group(graph: Mapping[str, list[str]], ranks: Mapping[str, tuple[int, ...]]) -> Iterator[tuple[str, ...]]:
    """Yield groups of agents that can change together, each group after the agents that it depends on.

    Among the agents whose dependencies are done, those with the lowest value in `ranks` form the next group.
    """
    places = {name: place for place, name in enumerate(graph)}
    sorter = TopologicalSorter(graph)
    sorter.prepare()
    ready: dict[tuple[int, ...], list[str]] = {}
    while sorter.is_active():
        while found := sorter.get_ready():
            for name in found:
                if name in ranks:
                    ready.setdefault(ranks[name], []).append(name)
                else:
                    sorter.done(name)
        if ready:
            names = ready.pop(min(ready))
            yield tuple(sorted(names, key=places.__getitem__))
            sorter.done(*names)
