"""Carries out a configuration change step by step in the root actor, as `core.changes` decides."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from typing import NamedTuple

from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.core.changes import interim, late_runs, leaving, progress, scaling
from quaestor_actors.core.changes.leaving import RemovedAgents
from quaestor_actors.core.changes.plan import ChangePlan, build_plan
from quaestor_actors.core.changes.progress import ChangeProgress
from quaestor_actors.core.changes.verdict import (
    ChangeStepKind,
    ChangeVerdict,
    ConfigurationChange,
    apply_edit_to_last_good_spec,
)
from quaestor_actors.core.member.state import TERMINAL_STATES
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents


class PlannedScaling(NamedTuple):
    """The result of scaling an agent: the new configuration, the updated change on trial, and the plan."""

    desired_spec: ClusterSpec
    change: ConfigurationChange | None
    plan: ChangePlan


class ConfigurationChangeRunner:
    """Rolls out the configuration that the launcher has sent, and tracks the progress of that change."""

    def __init__(
        self, desired_spec: ClusterSpec, change: ConfigurationChange | None, removed: Sequence[AgentSpec]
    ) -> None:
        """Create the runner with the configuration to roll out.

        `removed` are agents that are no longer configured, but whose members may still run from before the root
        started.
        """
        self.desired_spec = desired_spec
        self.change_progress: ChangeProgress | None = None
        self._agents_being_removed = RemovedAgents()
        self.still_running_one_off_steps: late_runs.UnfinishedOneOffSteps = {}
        self._apply_desired_spec(desired_spec, change, removed)
        self.start_delay_reasons_by_agent = self._compute_start_delay_reasons(ClusterAgents(), {})
        """The agents whose members must neither start nor be replaced yet, each with the reason."""

    @property
    def change(self) -> ConfigurationChange | None:
        """The configuration change that is being rolled out, or None if no change is on trial."""
        return None if self.change_progress is None else self.change_progress.change

    @property
    def running_spec(self) -> ClusterSpec:
        """The specification that the cluster runs now."""
        return late_runs.add_agents_needed_by_running_steps(
            self._agents_being_removed.add_jobs_to_spec(self._spec_until_commit), self.still_running_one_off_steps
        )

    def set_desired_spec(
        self, desired_spec: ClusterSpec, change: ConfigurationChange | None, cluster: ClusterAgents
    ) -> None:
        """Set the configuration to roll out from now on.

        `cluster` holds the last reported state of each agent, which shows which one-off steps are still running.
        """
        if (before := self.change_progress) is not None and (change is None or change.number != before.change.number):
            self.still_running_one_off_steps = {
                **self.still_running_one_off_steps,
                **late_runs.find_unfinished_one_off_steps(before, self.desired_spec, cluster),
            }
        self._apply_desired_spec(desired_spec, change, self.desired_spec.agents, self._spec_until_commit.agents)

    def _apply_desired_spec(
        self, desired_spec: ClusterSpec, change: ConfigurationChange | None, *previous: Sequence[AgentSpec]
    ) -> None:
        self.desired_spec, self._spec_until_commit = (
            desired_spec,
            interim.build_spec_to_run_during_change(desired_spec, change),
        )
        self.change_progress = progress.start_or_continue_change_progress(
            self.change_progress, change, awaited_one_offs=tuple(sorted(self.still_running_one_off_steps))
        )
        last_good_agents = () if change is None or change.previous_spec is None else change.previous_spec.agents
        self.last_good_agents = interim.index_agents_by_type_name(last_good_agents)
        """The agents of the last good configuration by name, or empty if no change is on trial."""
        self.agents_in_change = (
            {} if change is None else progress.select_agents_in_change(change, self._spec_until_commit)
        )
        """The agents that take part in the change on trial, by name. The supervisors of the others never hear of it."""
        for agents in filter(None, (*previous, last_good_agents)):
            self._agents_being_removed = leaving.update_removed_agents(
                self._agents_being_removed, agents, self._spec_until_commit, desired_spec
            )

    def advance(self, cluster: ClusterAgents, unplaced: Container[str]) -> tuple[set[str], ChangeVerdict | None]:
        """Advance the configuration change according to the agents' last reports.

        Return the names of the agents whose supervisors need a new plan, and the verdict if the trial has just reached
        one.
        """
        if (before := self.change_progress) is None:
            return set(), None
        after = self.change_progress = progress.advance_progress(before, cluster, self.agents_in_change, unplaced)
        if after is before:
            return set(), None
        staged = (name for name in after.stage_by_agent if after.get_agent_stage(name) != before.get_agent_stage(name))
        released = (
            MemberName.parse(member).agent
            for member in after.members_stopped_for_conflict - before.members_stopped_for_conflict
        )
        names = set(self.agents_in_change) if after.failure_reason else {*staged, *released}
        return names, after.verdict if after.verdict != before.verdict else None

    def describe_step(self, change_number: int) -> str | None:
        """Return a description of the current step of a change, or None if that change is not in progress."""
        if self.change_progress is None or self.change_progress.change.number != change_number:
            return None
        return self.change_progress.step_description

    def plan_scaling(self, agent: str, count: int) -> PlannedScaling | scaling.Unscalable:
        """Return what scaling an agent to a number of members would change, or why it is refused."""
        after = scaling.scale_agent(self.desired_spec, agent, count)
        if isinstance(after, scaling.Unscalable):
            if after.is_unknown and agent in self.last_good_agents:
                return scaling.Unscalable(reason=f"the configuration on trial removes {agent}; abort it first")
            return after
        if reason := self._explain_scaling_refusal(agent, count):
            return scaling.Unscalable(reason=f"until the change is in force, {reason}")
        # During a change both configurations have the number, so added members start with the last good one.
        change = apply_edit_to_last_good_spec(
            self.change, lambda previous: scaling.scale_agent_if_possible(previous, agent, count)
        )
        old, new = (None if each is None else each.previous_spec for each in (self.change, change))
        if old is None or new is None or old == new:
            old, new = self.desired_spec, after
        return PlannedScaling(desired_spec=after, change=change, plan=build_plan(old, new))

    def _explain_scaling_refusal(self, agent: str, count: int) -> str | None:
        """Return why the change in progress forbids scaling an agent, or None if it does not."""
        steps = () if self.change is None else self.change.steps
        if any(step.kind is ChangeStepKind.RUN and agent in step.agents for step in steps):
            return f"{agent} keeps its members, because the change needs its result"
        return (
            scaling.explain_scaling_refusal(self.last_good_agents[agent], count)
            if agent in self.last_good_agents
            else None
        )

    def forget_finished_runs(self, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> bool:
        """Forget the removed jobs and one-off steps whose last runs have ended, and return whether any have."""
        finished = {
            job.agent_type
            for job in self._agents_being_removed.jobs
            if _is_removed_job_finished(job.agent_type, cluster, members)
        }
        if finished:
            self._agents_being_removed = leaving.forget_finished_removed_jobs(self._agents_being_removed, finished)
        before, self.still_running_one_off_steps = (
            self.still_running_one_off_steps,
            late_runs.select_running_one_off_steps(self.still_running_one_off_steps, cluster),
        )
        return bool(finished) or len(before) != len(self.still_running_one_off_steps)

    def update_start_delay_reasons(
        self, cluster: ClusterAgents, supervised: Iterable[str], members: Mapping[str, MemberView]
    ) -> set[str]:
        """Recompute why each agent's members must not start yet, and return the agents whose reason changed.

        `supervised` names the agents that currently have a supervisor.
        """
        before = self.start_delay_reasons_by_agent
        if self._agents_being_removed.possibly_renamed_agent_pairs:
            self._agents_being_removed = leaving.forget_completed_agent_renames(
                self._agents_being_removed, set(supervised)
            )
        self.start_delay_reasons_by_agent = self._compute_start_delay_reasons(cluster, members)
        return {name for name, _ in before.items() ^ self.start_delay_reasons_by_agent.items()}

    def _compute_start_delay_reasons(self, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> dict[str, str]:
        def runs_old_process(name: str) -> bool:
            if name in members:
                return members[name].pid is not None and not members[name].is_changed
            # Its supervisor may not have reported yet.
            agent = cluster.agents.get(MemberName.parse(name).agent)
            return agent is None or agent.report.has_processes is None

        by_stop = progress.find_agents_awaiting_stops(self.change_progress, self.agents_in_change, runs_old_process)
        awaited = leaving.find_blockers_of_renamed_agents(self._agents_being_removed, cluster).items()
        by_data = {name: f"{other} has not stopped, and may use the same data" for name, other in awaited}
        return by_stop | by_data | late_runs.find_agents_blocked_by_running_steps(self.still_running_one_off_steps)


def _is_removed_job_finished(job: str, cluster: ClusterAgents, members: Mapping[str, MemberView]) -> bool:
    if (member := members.get(f"{job}/1")) is None:
        # It floats, and runs elsewhere.
        return cluster.agents[job].report.has_processes is False
    return member.state in TERMINAL_STATES and (member.job is None or member.job.schedule is None)
