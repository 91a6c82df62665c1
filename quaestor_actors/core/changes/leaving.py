"""Tracks the agents that a change has removed or abandoned, but whose processes may still run.

- A removed job may finish its current run.
- The queue of a removed service must outlast its members, because it says when their calls have ended.
- A renamed agent must not start under its new name while a process under its old name still uses the same data.
- A one-off step may finish after its change is over, so all agents that it depends on have to stay.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace

from quaestor_actors.core.changes.conflicts import find_renamed
from quaestor_actors.core.changes.interim import index_agents
from quaestor_actors.core.changes.order import build_graph, with_dependencies
from quaestor_actors.core.changes.progress import ChangeProgress
from quaestor_actors.core.changes.verdict import ChangeStepKind
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, ServiceSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovedAgents:
    jobs: tuple[AgentSpec, ...] = ()
    """Without their schedules."""
    renamed: frozenset[tuple[str, str]] = frozenset()
    """The pairs of an added and a removed agent that may be one renamed agent, and use the same data."""

    def with_jobs(self, spec: ClusterSpec) -> ClusterSpec:
        return replace(spec, agents=(*spec.agents, *self.jobs)) if self.jobs else spec


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovedQueues:
    services: tuple[ServiceSpec, ...] = ()
    agents: frozenset[str] = frozenset()
    """The removed agents that may serve them."""

    def add_to(self, spec: ClusterSpec) -> ClusterSpec:
        if not self.services or spec.balancer is None:
            return spec
        services = sorted((*spec.balancer.services, *self.services), key=lambda each: each.name)
        return replace(spec, balancer=replace(spec.balancer, services=tuple(services)))


def keep_queues(kept: RemovedQueues, before: ClusterSpec, after: ClusterSpec) -> RemovedQueues:
    """`before` and `after` are what the cluster runs, without what is kept."""
    if before.balancer is None or after.balancer is None:
        return RemovedQueues()
    names = {each.name for each in after.balancer.services}
    services = [
        each for each in (*kept.services, *before.balancer.services) if each.has_queue and each.name not in names
    ]
    if not services:
        return RemovedQueues()
    serving = {each.agent_type for each in before.agents if each.service_names}
    removed = (kept.agents | serving) - index_agents(after.agents).keys()
    return RemovedQueues(services=tuple(services), agents=frozenset(removed)) if removed else RemovedQueues()


def update(
    before: RemovedAgents, previous: Sequence[AgentSpec], running: ClusterSpec, wanted: ClusterSpec
) -> RemovedAgents:
    """Return the removed agents to track after a new specification has arrived.

    Args:
        before: the agents that were leaving so far.
        previous: the agents that were wanted or kept until now.
        running: what the cluster runs now.
        wanted: what it runs after the commit.
    """
    old, new = map(index_agents, list_unshared_agents(previous, wanted.agents))
    removed = [agent for name, agent in old.items() if name not in new]
    kept = index_agents(running.agents if before.jobs or removed else ())
    jobs = [
        replace(agent, job=replace(agent.job, schedule=None), depends_on=())
        for agent in index_agents((*before.jobs, *removed)).values()
        if agent.job is not None and agent.agent_type not in kept
    ]
    pairs = find_renamed((agent for name, agent in new.items() if name not in old), removed)
    return RemovedAgents(jobs=tuple(jobs), renamed=before.renamed | {(a.agent_type, b.agent_type) for a, b in pairs})


def forget_jobs(before: RemovedAgents, finished: Container[str]) -> RemovedAgents:
    return replace(before, jobs=tuple(job for job in before.jobs if job.agent_type not in finished))


def forget_renames(before: RemovedAgents, supervised: Container[str]) -> RemovedAgents:
    """Drop the pairs in which one agent no longer has a supervisor."""
    return replace(before, renamed=frozenset(two for two in before.renamed if all(name in supervised for name in two)))


def find_blockers(leaving: RemovedAgents, cluster: ClusterAgents) -> Mapping[str, str]:
    """Return the renamed agents that must not start yet, each with the agent that must stop first."""

    def has_processes(name: str) -> bool | None:
        # The supervisor of a removed agent ends with its last process.
        return cluster.agents[name].report.has_processes if name in cluster.agents else None

    # In a fixed order: another answer is another plan for the agent, whose report leads here again.
    pairs = (each for first, second in sorted(leaving.renamed) for each in ((first, second), (second, first)))
    return {name: other for name, other in pairs if not has_processes(name) and has_processes(other) is not False}


# One-off steps

LateSteps = Mapping[str, tuple[AgentSpec, ...]]
"""For each one-off step that still runs after its change, by name: its own agent, and those that it depends on."""


def find_late_steps(progress: ChangeProgress, abandoned: ClusterSpec, cluster: ClusterAgents) -> LateSteps:
    steps = (name for step in progress.change.steps if step.kind is ChangeStepKind.RUN for name in step.agents)
    running = [name for name in steps if name in progress.stages and cluster.agents[name].report.has_processes]
    if not running:
        return {}
    agents = index_agents(each for each in abandoned.agents if not each.is_builtin_balancer)
    graph = build_graph(agents, running)
    return {step: tuple(agents[name] for name in sorted(with_dependencies(graph, [step]))) for step in running}


def forget_steps(late: LateSteps, cluster: ClusterAgents) -> LateSteps:
    """Keep those that may still have a process."""
    return {step: agents for step, agents in late.items() if cluster.agents[step].report.has_processes is not False}


def with_late_steps(spec: ClusterSpec, late: LateSteps) -> ClusterSpec:
    if not late:
        return spec
    known, needed = index_agents(spec.agents), index_agents(agent for agents in late.values() for agent in agents)
    extra = (replace(each, depends_on=(), essential=False) for name, each in needed.items() if name not in known)
    return replace(spec, agents=(*spec.agents, *extra))


def find_holds(late: LateSteps) -> dict[str, str]:
    """Return the agents whose members must neither start nor be replaced yet, each with the reason."""
    return {each.agent_type: f"{step} has not finished its run" for step, agents in late.items() for each in agents}
