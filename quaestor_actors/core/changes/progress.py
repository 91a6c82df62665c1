"""Tracks the root actor's progress through the steps of a configuration change, up to the verdict.

This progress is not saved. Each agent saves its own trial stage, so a restarted root finds the current step again from
the agents' reports. Only the launcher commits a change, after it has written the verdict to the history.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from dataclasses import field, replace
from types import MappingProxyType

from quaestor_actors.core.agent.report import AgentReport
from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.changes.verdict import (
    ChangeStep,
    ChangeStepKind,
    ChangeVerdict,
    ConfigurationChange,
    describe_steps,
)
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, ClusterSpec
from quaestor_actors.core.tree.cluster_agents import ClusterAgents, TrackedAgent
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeProgress:
    change: ConfigurationChange
    begun: int = 0
    stages: Mapping[str, TrialStage] = field(default_factory=lambda: MappingProxyType({}))
    """How far each agent may go with the change, given the steps that have begun so far."""
    released: frozenset[str] = frozenset()
    """The members that were stopped so far because other members need their ports or their data."""
    awaited: tuple[str, ...] = ()
    """The one-off steps that still run for an earlier change. This change begins when they have ended."""
    is_finished: bool = False
    verdict: ChangeVerdict | None = None

    @property
    def failure_reason(self) -> str:
        """Why no agent may continue with the change, or "" if they may."""
        return self.change.failure_reason or ("" if self.verdict is None else self.verdict.error)

    @property
    def step_title(self) -> str:
        if self.awaited:
            return f"waiting for the previous run of {format_member_list(self.awaited)}"
        if not self.begun or self.verdict is not None or self.failure_reason:
            return ""
        titles = describe_steps(self.change.steps)
        return f"step {self.begun} of {len(titles)}: {titles[self.begun - 1]}"

    def stage_of(self, agent: str) -> TrialStage:
        if self.change.previous_spec is None or (self.is_finished and agent in self.stages):
            return TrialStage.REPLACE
        return self.stages.get(agent, TrialStage.WAIT)


def select_agents(change: ConfigurationChange, running: ClusterSpec) -> dict[str, AgentSpec]:
    """Return the agents whose supervisors take part in a change, by name.

    `running` is the configuration that runs until the commit.
    """
    old, agents = change.previous_spec, running.agents
    if old is not None and common_settings(old) == common_settings(running):
        before, after = list_unshared_agents(old.agents, running.agents)
        previous = {agent.agent_type: agent for agent in before}
        names = {agent.agent_type for agent in after if previous.get(agent.agent_type) != agent}
        for step in change.steps:
            names.update(step.agents, (MemberName.parse(member).agent for member in step.released))
        agents = tuple(agent for agent in agents if agent.agent_type in names)
    return {agent.agent_type: agent for agent in agents if not agent.is_builtin_balancer}


def common_settings(spec: ClusterSpec) -> ClusterSpec:
    """Return a specification without the settings that are known to have no effect on the rules of every member."""
    return replace(
        spec,
        agents=(),
        actors=(),
        static_agents=(),
        hosts=(),
        allowed_networks=(),
        balancer=None if spec.balancer is None else BalancerSpec(),
        remote_queues=spec.queued_services,
        metrics=None,
        api=None,
        notify=(),
        log_level="",
        origin=None,
    )


def follow_change(
    before: ChangeProgress | None, change: ConfigurationChange | None, *, awaited_one_offs: tuple[str, ...]
) -> ChangeProgress | None:
    """Return the progress of the change that the launcher has sent: new, or `before` if it is the same."""
    if change is None:
        return None
    if awaited_one_offs:
        return ChangeProgress(change=change, awaited=awaited_one_offs)
    if before is None or before.change.number != change.number or before.awaited:
        return _next_step(ChangeProgress(change=change))
    if before.change.canary == change.canary or before.failure_reason:
        return replace(before, change=change)
    # Reports from before tell nothing about the new number of members: see `AgentReport.canary_count`.
    replacing = (at for at, step in enumerate(change.steps) if step.kind is ChangeStepKind.REPLACE)
    first = min(next(replacing, len(change.steps)), before.begun - 1)
    stages = {name: min(stage, TrialStage.PROVE) for name, stage in before.stages.items()}
    return _next_step(
        ChangeProgress(
            change=change,
            begun=max(0, first),
            stages=stages,
            released=before.released,
        )
    )


def _next_step(progress: ChangeProgress) -> ChangeProgress:
    if progress.change.failure_reason:
        return progress
    if progress.begun == len(progress.change.steps):
        return replace(progress, is_finished=True)
    step = progress.change.steps[progress.begun]
    stages = MappingProxyType({**progress.stages, **dict.fromkeys(step.agents, _stage_for(step))})
    return replace(
        progress,
        begun=progress.begun + 1,
        stages=stages,
        released=progress.released | {*step.released},
    )


def _stage_for(step: ChangeStep) -> TrialStage:
    return TrialStage.REPLACE if step.kind is ChangeStepKind.REPLACE else TrialStage.PROVE


def advance(
    progress: ChangeProgress, cluster: ClusterAgents, agents: dict[str, AgentSpec], unplaced_agents: Container[str]
) -> ChangeProgress:
    """Go as far as the latest reports allow.

    `agents` take part in the change. `unplaced_agents` float, and are about to get members on this host.
    """
    change = progress.change
    if progress.failure_reason or progress.awaited:
        return progress

    def find_report(name: str) -> AgentReport | None:
        if name not in agents or name in unplaced_agents:
            return None
        report = cluster.agents[name].report
        most = None if change.canary is None else change.canary.count_for(agents[name])
        return report if (report.change, report.canary_count) == (change.number, most) else None

    def iter_unfinished(names: Iterable[str], stage: TrialStage) -> Iterator[str]:
        return (name for name in names if (report := find_report(name)) is None or report.finished < stage)

    stopped = (find_report(each.spec.agent_type) for each in cluster.agents.select(_has_stopped_change) if each.spec)
    failure = next((report.change_stopped for report in stopped if report is not None), "")
    while not failure and not progress.is_finished:
        step = change.steps[progress.begun - 1]
        stage = _stage_for(step)
        # Agents tend to finish in their order, so a search from the end is short.
        if any(iter_unfinished(reversed(step.agents), stage)):
            if cluster.agents.count(_is_stuck):
                reporting = filter(find_report, iter_unfinished(step.agents, stage))
                failure = next(_explain_stuck(cluster, reporting), "")
            break
        progress = _next_step(progress)
    if failure:
        return replace(progress, verdict=ChangeVerdict(number=change.number, error=failure))
    awaited = agents if change.previous_spec is None else dict(progress.stages)
    if not progress.is_finished or any(iter_unfinished(reversed(awaited), TrialStage.REPLACE)):
        return progress
    verdict = ChangeVerdict(number=change.number, is_canary=change.canary is not None)
    return progress if verdict == progress.verdict else replace(progress, verdict=verdict)


def find_holds(
    progress: ChangeProgress | None, agents: Mapping[str, AgentSpec], runs_old_process: Callable[[str], bool]
) -> dict[str, str]:
    """Return the agents that wait for the end of another agent's member, whose value or socket they get, and why.

    A start that needs only a port finds out by itself when that is free.
    """
    if progress is None or progress.failure_reason or not progress.begun:
        return {}
    step = progress.change.steps[progress.begun - 1]
    return {
        name: f"{member} has not stopped"
        for member in filter(runs_old_process, step.released)
        for name in step.agents
        if name != MemberName.parse(member).agent
        and name in agents
        and (agents[name].member_values or not agents[name].ports)
    }


def _has_stopped_change(agent: TrackedAgent) -> bool:
    return bool(agent.report.change_stopped)


def _is_stuck(agent: TrackedAgent) -> bool:
    return bool(agent.report.missing_prerequisite or agent.report.member_needing_operator)


def _explain_stuck(cluster: ClusterAgents, names: Iterable[str]) -> Iterator[str]:
    seen: set[str] = set()
    for name in names:
        if missing_prerequisite := cluster.agents[name].report.missing_prerequisite:
            yield f"{name}: {missing_prerequisite}"
        waiting = [name]
        while waiting:
            agent = cluster.agents[waiting.pop()]
            for other, condition in () if agent.dependencies.are_met else agent.depends_on:
                found = cluster.agents.get(other)
                if found is None or other in seen or condition in found.report.met_conditions:
                    continue
                if obstacle := found.report.member_needing_operator or found.report.missing_prerequisite:
                    yield f"{name} waits for {other} ({condition.value}): {obstacle}"
                seen.add(other)
                waiting.append(other)
