"""Tracks the agents that a change has removed, but whose processes may still run.

There are two reasons to track them. A removed job may finish its current run. And a renamed agent must not start under
its new name while a process under its old name still uses the same data.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace

from quaestor_actors.core.changes.conflicts import find_renamed_agent_pairs
from quaestor_actors.core.changes.interim import index_agents_by_type_name
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovedAgents:
    """The agents that were removed from the configuration, but whose processes may still be running."""

    jobs: tuple[AgentSpec, ...] = ()
    """The removed jobs, without their schedules."""
    possibly_renamed_agent_pairs: frozenset[tuple[str, str]] = frozenset()
    """The pairs of an added and a removed agent that may be one renamed agent, and use the same data."""

    def add_jobs_to_spec(self, spec: ClusterSpec) -> ClusterSpec:
        """Return a specification with the removed jobs added."""
        return replace(spec, agents=(*spec.agents, *self.jobs)) if self.jobs else spec


def update_removed_agents(
    before: RemovedAgents, previous: Sequence[AgentSpec], running: ClusterSpec, wanted: ClusterSpec
) -> RemovedAgents:
    """Return the removed agents to track after a new specification has arrived.

    Args:
        before: the agents that were leaving so far.
        previous: the agents that were wanted or kept until now.
        running: what the cluster runs now.
        wanted: what it runs after the commit.
    """
    old, new = map(index_agents_by_type_name, list_unshared_agents(previous, wanted.agents))
    removed = [agent for name, agent in old.items() if name not in new]
    kept = index_agents_by_type_name(running.agents if before.jobs or removed else ())
    jobs = [
        replace(agent, job=replace(agent.job, schedule=None), depends_on=())
        for agent in index_agents_by_type_name((*before.jobs, *removed)).values()
        if agent.job is not None and agent.agent_type not in kept
    ]
    pairs = find_renamed_agent_pairs((agent for name, agent in new.items() if name not in old), removed)
    return RemovedAgents(
        jobs=tuple(jobs),
        possibly_renamed_agent_pairs=before.possibly_renamed_agent_pairs
        | {(a.agent_type, b.agent_type) for a, b in pairs},
    )


def forget_finished_removed_jobs(before: RemovedAgents, finished: Container[str]) -> RemovedAgents:
    """Return the removed agents without the jobs whose last run has finished."""
    return replace(before, jobs=tuple(job for job in before.jobs if job.agent_type not in finished))


def forget_completed_agent_renames(before: RemovedAgents, supervised: Container[str]) -> RemovedAgents:
    """Stop tracking the pairs of renamed agents in which one agent no longer has a supervisor."""
    return replace(
        before,
        possibly_renamed_agent_pairs=frozenset(
            two for two in before.possibly_renamed_agent_pairs if all(name in supervised for name in two)
        ),
    )


def find_blockers_of_renamed_agents(leaving: RemovedAgents, cluster: ClusterAgents) -> Mapping[str, str]:
    """Return the renamed agents that must not start yet, each with the agent that must stop first."""

    def has_processes(name: str) -> bool | None:
        # The supervisor of a removed agent ends with its last process.
        return cluster.agents[name].report.has_processes if name in cluster.agents else None

    # In a fixed order: another answer is another plan for the agent, whose report leads here again.
    pairs = (
        each
        for first, second in sorted(leaving.possibly_renamed_agent_pairs)
        for each in ((first, second), (second, first))
    )
    return {name: other for name, other in pairs if not has_processes(name) and has_processes(other) is not False}
