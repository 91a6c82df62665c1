"""The part of the root that carries out a change step by step, as `core.changes` decides."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.core.changes import interim, late_runs, leaving, progress, scaling
from quaestor_actors.core.changes.leaving import Leaving
from quaestor_actors.core.changes.progress import Progress
from quaestor_actors.core.changes.verdict import Change, StepKind, Verdict
from quaestor_actors.core.member.state import AT_REST
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents


class RootChanges:
    """The specification that the launcher wants, and how far the root has come with it."""

    def __init__(self, wanted: ClusterSpec, change: Change | None, removed: Iterable[AgentSpec]) -> None:
        """Begin as `take` does; `removed` are agents whose members an earlier root may have left."""
        self.wanted = wanted
        self.progress: Progress | None = None
        self._leaving = Leaving()
        self.late_runs: late_runs.LateRuns = {}
        self._take(wanted, change, removed)
        self.held = self._find_held(ClusterAgents())
        """The agents whose members must neither start nor be replaced yet, each with the reason."""

    @property
    def change(self) -> Change | None:
        """The change that brings `wanted`; None: that is good."""
        return None if self.progress is None else self.progress.change

    @property
    def running(self) -> ClusterSpec:
        """The specification that the cluster runs now."""
        return late_runs.add_to(self._leaving.add_to(self._merged), self.late_runs)

    def take(self, wanted: ClusterSpec, change: Change | None, cluster: ClusterAgents) -> None:
        """Work towards this specification from now on; `cluster` has the last reports."""
        if (before := self.progress) is not None and (change is None or change.number != before.change.number):
            self.late_runs = {**self.late_runs, **late_runs.find(before, self.wanted, cluster)}
        self._take(wanted, change, self.wanted.agents, self._merged.agents)

    def _take(self, wanted: ClusterSpec, change: Change | None, *previous: Iterable[AgentSpec]) -> None:
        self.wanted, self._merged = wanted, interim.merge(wanted, change)
        self.configured = frozenset(agent.agent_type for agent in self._merged.agents)
        """The agents of either specification."""
        self.progress = progress.follow(self.progress, change, awaited=tuple(sorted(self.late_runs)))
        good = () if change is None or change.former is None else change.former.agents
        self.good = interim.by_type(good)
        """The agents of the last good specification, during a trial."""
        for agents in (*previous, good):
            self._leaving = leaving.note(self._leaving, agents, self._merged, wanted)

    def advance(
        self, cluster: ClusterAgents, agents: Iterable[AgentSpec], unplaced: Container[str]
    ) -> tuple[set[str], Verdict | None]:
        """Go on as `progress.advance` does; return the agents whose plans are other ones now, and a new verdict."""
        if (before := self.progress) is None:
            return set(), None
        after = self.progress = progress.advance(before, cluster, agents, unplaced)
        if after is before:
            return set(), None
        staged = (name for name in after.stages if after.stage_of(name) != before.stage_of(name))
        released = (member.rpartition("/")[0] for member in after.released - before.released)
        names = set(cluster.agents) if after.failure else {*staged, *released}
        return names, after.verdict if after.verdict != before.verdict else None

    def explain_no_scaling(self, agent: str, count: int) -> str | None:
        """Return why the change keeps an agent from having a number of members; None: it does not."""
        steps = () if self.change is None else self.change.steps
        if any(step.kind is StepKind.RUN and agent in step.agents for step in steps):
            return f"{agent} keeps its members, because the change needs its result"
        return scaling.explain_refusal(self.good[agent], count) if agent in self.good else None

    def forget_runs(self, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> bool:
        """Forget the removed jobs and the one-off steps whose last runs have ended; if there are any, call `take`."""
        finished = {job.agent_type for job in self._leaving.jobs if _is_finished(job.agent_type, cluster, members)}
        if finished:
            self._leaving = leaving.forget_jobs(self._leaving, finished)
        before, self.late_runs = self.late_runs, late_runs.keep_running(self.late_runs, cluster)
        return bool(finished) or len(before) != len(self.late_runs)

    def update_held(self, cluster: ClusterAgents, supervised: Iterable[str]) -> set[str]:
        """Return the agents that have begun or ceased to be held; `supervised` are those with a supervisor."""
        before = self.held
        if self._leaving.renamed:
            self._leaving = leaving.forget_renamed(self._leaving, set(supervised))
        self.held = self._find_held(cluster)
        return {name for name, _ in before.items() ^ self.held.items()}

    def _find_held(self, cluster: ClusterAgents) -> dict[str, str]:
        awaited = leaving.find_awaited(self._leaving, cluster).items()
        by_data = {name: f"{other} has not stopped, and may use the same data" for name, other in awaited}
        return by_data | late_runs.find_held(self.late_runs)


def _is_finished(job: str, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> bool:
    if (member := members.get(f"{job}/1")) is None:
        # It floats, and runs elsewhere.
        return cluster.agents[job].report.has_processes is False
    return member.state in AT_REST and (member.job is None or member.job.schedule is None)
