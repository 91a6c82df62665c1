"""Tracks one-off steps that still run after their change is over.

They are allowed to finish, so all agents that they depend on have to stay.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from quaestor_actors.core.changes.interim import index_agents_by_type_name
from quaestor_actors.core.changes.order import build_dependency_graph, collect_agents_and_dependencies
from quaestor_actors.core.changes.progress import ChangeProgress
from quaestor_actors.core.changes.verdict import ChangeStepKind
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents

UnfinishedOneOffSteps = Mapping[str, tuple[AgentSpec, ...]]
"""For each one-off step that still runs, by name: its `AgentSpec` and those of its dependencies."""


def find_unfinished_one_off_steps(
    progress: ChangeProgress, abandoned_spec: ClusterSpec, cluster: ClusterAgents
) -> UnfinishedOneOffSteps:
    """Return the one-off steps that are still running for an abandoned change."""
    steps = (name for step in progress.change.steps if step.kind is ChangeStepKind.RUN for name in step.agents)
    if not (
        running := [
            name for name in steps if name in progress.stage_by_agent and cluster.agents[name].report.has_processes
        ]
    ):
        return {}
    agents = index_agents_by_type_name(each for each in abandoned_spec.agents if not each.is_builtin_balancer)
    graph = build_dependency_graph(agents, running)
    return {
        step: tuple(agents[name] for name in sorted(collect_agents_and_dependencies(graph, [step]))) for step in running
    }


def select_running_one_off_steps(runs: UnfinishedOneOffSteps, cluster: ClusterAgents) -> UnfinishedOneOffSteps:
    """Return the unfinished one-off steps that may still have a process."""
    return {step: agents for step, agents in runs.items() if cluster.agents[step].report.has_processes is not False}


def add_agents_needed_by_running_steps(spec: ClusterSpec, runs: UnfinishedOneOffSteps) -> ClusterSpec:
    """Return a cluster specification extended by the agents that unfinished one-off steps need."""
    if not runs:
        return spec
    known, needed = (
        index_agents_by_type_name(spec.agents),
        index_agents_by_type_name(_list_agents_needed_by_running_steps(runs)),
    )
    extra = (replace(each, depends_on=(), essential=False) for name, each in needed.items() if name not in known)
    return replace(spec, agents=(*spec.agents, *extra))


def _list_agents_needed_by_running_steps(runs: UnfinishedOneOffSteps) -> Iterable[AgentSpec]:
    return (agent for agents in runs.values() for agent in agents)


def find_agents_blocked_by_running_steps(runs: UnfinishedOneOffSteps) -> dict[str, str]:
    """Return the agents that an unfinished one-off step blocks, each with the reason.

    Their members must neither start nor be replaced yet.
    """
    return {each.agent_type: f"{step} has not finished its run" for step, agents in runs.items() for each in agents}
