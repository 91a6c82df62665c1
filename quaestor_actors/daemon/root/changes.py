"""Keeps the configuration that the launcher has sent, and how far its change has got. It does no I/O."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence

from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.core.changes import interim, leaving, progress
from quaestor_actors.core.changes.progress import ChangeProgress
from quaestor_actors.core.changes.verdict import (
    ChangeVerdict,
    ConfigurationChange,
)
from quaestor_actors.core.member.state import TERMINAL_STATES
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents


class Changes:
    def __init__(self, desired: ClusterSpec, change: ConfigurationChange | None, removed: Sequence[AgentSpec]) -> None:
        """The members of the `removed` agents may still run from before the root's start."""
        self.progress: ChangeProgress | None = None
        self._leaving, self._queues = leaving.RemovedAgents(), leaving.RemovedQueues()
        self.late_steps: leaving.LateSteps = {}
        """The one-off steps of earlier changes that still run."""
        self._take(desired, change, removed)
        self.holds = self._find_holds(ClusterAgents(), {})
        """The agents whose members must neither start nor be replaced yet, each with the reason."""

    @property
    def change(self) -> ConfigurationChange | None:
        """The one on trial."""
        return None if self.progress is None else self.progress.change

    @property
    def last_good(self) -> ClusterSpec | None:
        """Only during a trial."""
        return None if self.progress is None else self.progress.change.previous_spec

    @property
    def running_spec(self) -> ClusterSpec:
        with_jobs = self._leaving.with_jobs(self._queues.add_to(self._interim))
        return leaving.with_late_steps(with_jobs, self.late_steps)

    def set_desired(self, desired: ClusterSpec, change: ConfigurationChange | None, cluster: ClusterAgents) -> None:
        if (before := self.progress) is not None and (change is None or change.number != before.change.number):
            unfinished = leaving.find_late_steps(before, self.desired, cluster)
            self.late_steps = {**self.late_steps, **unfinished}
        running = self._interim
        self._take(desired, change, self.desired.agents, running.agents)
        self._queues = leaving.keep_queues(self._queues, running, self._interim)

    def _take(self, desired: ClusterSpec, change: ConfigurationChange | None, *previous: Sequence[AgentSpec]) -> None:
        self.desired = desired
        self._interim = interim.merge(desired, change)
        awaited = tuple(sorted(self.late_steps))
        self.progress = progress.follow_change(self.progress, change, awaited_one_offs=awaited)
        last_good_agents = () if change is None or change.previous_spec is None else change.previous_spec.agents
        self.last_good_agents = interim.index_agents(last_good_agents)
        self.agents_on_trial = {} if change is None else progress.select_agents(change, self._interim)
        """The supervisors of the others never hear of the change."""
        for agents in filter(None, (*previous, last_good_agents)):
            self._leaving = leaving.update(self._leaving, agents, self._interim, desired)

    def advance(self, cluster: ClusterAgents, unplaced: Container[str]) -> tuple[set[str], ChangeVerdict | None]:
        """Follow the last reports. Return the agents that need a new plan, and the verdict if it is new."""
        if (before := self.progress) is None:
            return set(), None
        after = self.progress = progress.advance(before, cluster, self.agents_on_trial, unplaced)
        if after is before:
            return set(), None
        verdict = after.verdict if after.verdict != before.verdict else None
        if after.failure_reason:
            return set(self.agents_on_trial), verdict
        staged = {name for name in after.stages if after.stage_of(name) != before.stage_of(name)}
        stopped = after.released - before.released
        return staged | {MemberName.parse(member).agent for member in stopped}, verdict

    def describe_step(self, number: int) -> str | None:
        """Return None unless the change with this number is on trial."""
        if self.progress is None or self.progress.change.number != number:
            return None
        return self.progress.step_title

    def forget_finished_runs(self, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> bool:
        """Forget the removed jobs and queues and the late steps whose work has ended, and return whether any has."""
        queues = self._queues
        running = (MemberName.parse(name).agent for name, member in members.items() if member.pid is not None)
        if queues.agents and queues.agents.isdisjoint(running):
            self._queues = leaving.RemovedQueues()
        jobs = {job.agent_type for job in self._leaving.jobs if _has_finished(job.agent_type, cluster, members)}
        if jobs:
            self._leaving = leaving.forget_jobs(self._leaving, jobs)
        before, self.late_steps = self.late_steps, leaving.forget_steps(self.late_steps, cluster)
        return bool(jobs) or len(before) != len(self.late_steps) or queues != self._queues

    def update_holds(
        self, cluster: ClusterAgents, supervised: Iterable[str], members: Mapping[str, MemberView]
    ) -> set[str]:
        """Return the agents whose hold has changed."""
        if self._leaving.renamed:
            self._leaving = leaving.forget_renames(self._leaving, set(supervised))
        before, self.holds = self.holds, self._find_holds(cluster, members)
        return {name for name, _ in before.items() ^ self.holds.items()}

    def _find_holds(self, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> dict[str, str]:
        def runs_old_process(name: str) -> bool:
            if name in members:
                return members[name].pid is not None and not members[name].is_changed
            # Its supervisor may not have reported yet.
            agent = cluster.agents.get(MemberName.parse(name).agent)
            return agent is None or agent.report.has_processes is None

        by_stop = progress.find_holds(self.progress, self.agents_on_trial, runs_old_process)
        awaited = leaving.find_blockers(self._leaving, cluster).items()
        by_data = {name: f"{other} has not stopped, and may use the same data" for name, other in awaited}
        return by_stop | by_data | leaving.find_holds(self.late_steps)


def _has_finished(job: str, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> bool:
    if (member := members.get(f"{job}/1")) is None:
        # It floats, and runs elsewhere.
        return cluster.agents[job].report.has_processes is False
    return member.state in TERMINAL_STATES and (member.job is None or member.job.schedule is None)
