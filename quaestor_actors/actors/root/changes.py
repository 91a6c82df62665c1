"""The part of the root that carries out a change step by step, as `core.change` decides."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.core.change import interim, leaving, progress
from quaestor_actors.core.change.leaving import Leaving
from quaestor_actors.core.change.progress import Progress
from quaestor_actors.core.member.state import AT_REST
from quaestor_actors.core.operator.change import Change, Verdict
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents


class RootChanges:
    """The specification that the launcher wants, and how far the root has come with it."""

    def __init__(self, wanted: ClusterSpec, change: Change | None, removed: Iterable[AgentSpec]) -> None:
        """Begin as `take` does; `removed` are agents whose members an earlier root may have left."""
        self.wanted = wanted
        self.progress: Progress | None = None
        self.awaited: Mapping[str, str] = {}
        """The agents that must not start yet, each with the one that has to stop first."""
        self._leaving = Leaving()
        self._take(wanted, change, removed)
        self.awaited = leaving.find_awaited(self._leaving, ClusterAgents())

    @property
    def change(self) -> Change | None:
        """The change that brings `wanted`; None: that is good."""
        return None if self.progress is None else self.progress.change

    @property
    def running(self) -> ClusterSpec:
        """The specification that the cluster runs now."""
        return self._leaving.add_to(self._merged)

    def take(self, wanted: ClusterSpec, change: Change | None) -> None:
        """Work towards this specification from now on."""
        self._take(wanted, change, self.wanted.agents, self._merged.agents)

    def _take(self, wanted: ClusterSpec, change: Change | None, *previous: Iterable[AgentSpec]) -> None:
        self.wanted, self._merged = wanted, interim.merge(wanted, change)
        self.progress = progress.follow(self.progress, change)
        good = () if change is None or change.former is None else change.former.agents
        self.good = interim.by_type(good)
        """The agents of the last good specification, during a trial."""
        for agents in (*previous, good):
            self._leaving = leaving.note(self._leaving, agents, self._merged, wanted)

    def advance(self, cluster: ClusterAgents, agents: Iterable[str]) -> tuple[set[str], Verdict | None]:
        """Go on after new reports; return the agents whose plans are other ones now, and a new verdict.

        Args:
            cluster: the last reports.
            agents: those that keep members.
        """
        if (before := self.progress) is None:
            return set(), None
        after = self.progress = progress.advance(before, cluster, agents)
        if after is before:
            return set(), None
        staged = (name for name in after.stages if after.stage_of(name) != before.stage_of(name))
        released = (member.rpartition("/")[0] for member in after.released - before.released)
        names = set(cluster.agents) if after.failure else {*staged, *released}
        return names, after.verdict if after.verdict != before.verdict else None

    def forget_jobs(self, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> bool:
        """Let removed jobs go whose last run has ended; return whether `running` is another one now."""
        finished = {job.agent_type for job in self._leaving.jobs if _is_finished(job.agent_type, cluster, members)}
        if finished:
            self._leaving = leaving.forget_jobs(self._leaving, finished)
        return bool(finished)

    def update_awaited(self, cluster: ClusterAgents, supervised: Container[str]) -> set[str]:
        """Return the agents that have begun or ceased to wait for another one."""
        before = self.awaited
        self._leaving = leaving.forget_renamed(self._leaving, supervised)
        self.awaited = leaving.find_awaited(self._leaving, cluster)
        return {name for name, _ in before.items() ^ self.awaited.items()}

    @property
    def has_renamed(self) -> bool:
        """Whether `update_awaited` has anything to do."""
        return bool(self._leaving.renamed)


def _is_finished(job: str, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> bool:
    if (member := members.get(f"{job}/1")) is None:
        # It floats, and runs elsewhere.
        return cluster.agents[job].report.has_processes is False
    return member.state in AT_REST and (member.job is None or member.job.schedule is None)
