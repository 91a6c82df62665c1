"""Tracks the root actor's progress through the steps of a configuration change, up to the verdict.

This progress is not saved. Each agent saves its own trial stage, so a restarted root finds the current step again from
the agents' reports. Only the launcher commits a change, after it has written the verdict to the history.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from types import MappingProxyType

from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.changes.verdict import (
    ChangeStep,
    ChangeStepKind,
    ChangeVerdict,
    ConfigurationChange,
    describe_steps,
)
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.tree.cluster_agents import AgentReport, ClusterAgents


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeProgress:
    """The progress of a configuration change through its steps."""

    change: ConfigurationChange
    started_step_count: int = 0
    """The number of the change's steps that have begun."""
    stage_by_agent: Mapping[str, TrialStage] = field(default_factory=lambda: MappingProxyType({}))
    """How far each agent may go with the change, given the steps that have begun so far."""
    members_stopped_for_conflict: frozenset[str] = frozenset()
    """The members that were stopped so far because other members need their ports or their data."""
    one_off_steps_of_earlier_change: tuple[str, ...] = ()
    """The one-off steps that still run for an earlier change. This change begins when they have ended."""
    is_finished: bool = False
    verdict: ChangeVerdict | None = None

    @property
    def failure_reason(self) -> str:
        """The reason why the change has failed and no agent may continue with it, or "" if they may."""
        return self.change.failure_reason or ("" if self.verdict is None else self.verdict.error)

    @property
    def step_description(self) -> str:
        """A readable description of the change's current step, or "" if there is none."""
        if self.one_off_steps_of_earlier_change:
            return f"waiting for the previous run of {format_member_list(self.one_off_steps_of_earlier_change)}"
        if not self.started_step_count or self.verdict is not None or self.failure_reason:
            return ""
        titles = describe_steps(self.change.steps)
        return f"step {self.started_step_count} of {len(titles)}: {titles[self.started_step_count - 1]}"

    def get_agent_stage(self, agent: str) -> TrialStage:
        """Return the stage up to which an agent may apply the change."""
        if self.change.previous_spec is None or (self.is_finished and agent in self.stage_by_agent):
            return TrialStage.REPLACE
        return self.stage_by_agent.get(agent, TrialStage.WAIT)


def start_or_continue_change_progress(
    before: ChangeProgress | None, change: ConfigurationChange | None, *, awaited_one_offs: tuple[str, ...]
) -> ChangeProgress | None:
    """Return the progress of the change that the launcher has sent: new, or `before` if it is the same."""
    if change is None:
        return None
    if awaited_one_offs:
        return ChangeProgress(change=change, one_off_steps_of_earlier_change=awaited_one_offs)
    if before is None or before.change.number != change.number or before.one_off_steps_of_earlier_change:
        return _begin_next_step(ChangeProgress(change=change))
    if before.change.canary == change.canary or before.failure_reason:
        return replace(before, change=change)
    # Reports from before tell nothing about the new number of members: see `AgentReport.canary_count`.
    replacing = (at for at, step in enumerate(change.steps) if step.kind is ChangeStepKind.REPLACE)
    first = min(next(replacing, len(change.steps)), before.started_step_count - 1)
    stages = {name: min(stage, TrialStage.PROVE) for name, stage in before.stage_by_agent.items()}
    return _begin_next_step(
        ChangeProgress(
            change=change,
            started_step_count=max(0, first),
            stage_by_agent=stages,
            members_stopped_for_conflict=before.members_stopped_for_conflict,
        )
    )


def _begin_next_step(progress: ChangeProgress) -> ChangeProgress:
    if progress.change.failure_reason:
        return progress
    if progress.started_step_count == len(progress.change.steps):
        return replace(progress, is_finished=True)
    step = progress.change.steps[progress.started_step_count]
    stages = MappingProxyType(
        {**progress.stage_by_agent, **dict.fromkeys(step.agents, _get_trial_stage_for_step(step))}
    )
    return replace(
        progress,
        started_step_count=progress.started_step_count + 1,
        stage_by_agent=stages,
        members_stopped_for_conflict=progress.members_stopped_for_conflict | {*step.released},
    )


def _get_trial_stage_for_step(step: ChangeStep) -> TrialStage:
    return TrialStage.REPLACE if step.kind is ChangeStepKind.REPLACE else TrialStage.PROVE


def advance_progress(
    progress: ChangeProgress, cluster: ClusterAgents, agents: Iterable[AgentSpec], unplaced_agents: Container[str]
) -> ChangeProgress:
    """Return the change's progress, advanced according to the agents' latest reports.

    Args:
        progress: the progress so far.
        cluster: the last reports.
        agents: the agents that manage members.
        unplaced_agents: floating agents that are about to get members on this host.
    """
    change = progress.change
    if progress.failure_reason or progress.one_off_steps_of_earlier_change:
        return progress
    max_members_by_agent = {
        each.agent_type: None if change.canary is None else change.canary.count_canaries_for_agent(each)
        for each in agents
    }
    reports = ((name, cluster.agents[name].report) for name in max_members_by_agent if name not in unplaced_agents)
    current = {
        name: each
        for name, each in reports
        if (each.change, each.canary_count) == (change.number, max_members_by_agent[name])
    }
    failure = next((each.change_stopped for each in current.values() if each.change_stopped), "")
    while not failure and not progress.is_finished:
        step = change.steps[progress.started_step_count - 1]
        unfinished = [
            name
            for name in step.agents
            if not _has_agent_finished_trial_stage(current.get(name), _get_trial_stage_for_step(step))
        ]
        if unfinished:
            failure = next(
                _find_reasons_agents_are_stuck(cluster, (name for name in unfinished if name in current)), ""
            )
            break
        progress = _begin_next_step(progress)
    if failure:
        return replace(progress, verdict=ChangeVerdict(number=change.number, error=failure))
    awaited = max_members_by_agent if change.previous_spec is None else progress.stage_by_agent
    if not progress.is_finished or not all(
        _has_agent_finished_trial_stage(current.get(n), TrialStage.REPLACE) for n in awaited
    ):
        return progress
    verdict = ChangeVerdict(number=change.number, is_canary=change.canary is not None)
    return progress if verdict == progress.verdict else replace(progress, verdict=verdict)


def _has_agent_finished_trial_stage(report: AgentReport | None, stage: TrialStage) -> bool:
    return report is not None and report.finished >= stage


def _find_reasons_agents_are_stuck(cluster: ClusterAgents, names: Iterable[str]) -> Iterator[str]:
    """Yield why these agents are stuck, such as a missing prerequisite or a halted dependency."""
    seen: set[str] = set()
    for name in names:
        if missing_prerequisite := cluster.agents[name].report.missing_prerequisite:
            yield f"{name}: {missing_prerequisite}"
        waiting = [name]
        while waiting:
            agent = cluster.agents[waiting.pop()]
            for other, condition in () if agent.may_start else agent.depends_on:
                found = cluster.agents.get(other)
                if found is None or other in seen or condition in found.report.met_conditions:
                    continue
                if obstacle := found.report.member_needing_operator or found.report.missing_prerequisite:
                    yield f"{name} waits for {other} ({condition.value}): {obstacle}"
                seen.add(other)
                waiting.append(other)
