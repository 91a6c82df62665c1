"""The root's way through the steps of a change, and its verdict.

Nothing here is stored. Each agent keeps its stage in its state file, so a new root comes to the same step from their
reports. Only the launcher commits a change, after it has written the verdict to the history.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from types import MappingProxyType

from quaestor_actors.core.agent.trial import Stage
from quaestor_actors.core.changes.verdict import Change, ChangeStep, StepKind, Verdict, describe_steps
from quaestor_actors.core.hosts.selector import named
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.tree.cluster_agents import AgentReport, ClusterAgents


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """How far a change has come."""

    change: Change
    begun: int = 0
    """How many steps have begun."""
    stages: Mapping[str, Stage] = field(default_factory=lambda: MappingProxyType({}))
    """Of the agents in those steps."""
    released: frozenset[str] = frozenset()
    """The members that those steps have stopped."""
    awaited: tuple[str, ...] = ()
    """One-off steps of an earlier change that have to end before the first step begins."""
    is_finished: bool = False
    verdict: Verdict | None = None

    @property
    def failure(self) -> str:
        """Why no agent may go on; empty: they may."""
        return self.change.failure or ("" if self.verdict is None else self.verdict.fault)

    @property
    def step(self) -> str:
        """The step under way, for people; empty: there is none."""
        if self.awaited:
            return f"waiting for the previous run of {named(self.awaited)}"
        if not self.begun or self.verdict is not None or self.failure:
            return ""
        titles = describe_steps(self.change.steps)
        return f"step {self.begun} of {len(titles)}: {titles[self.begun - 1]}"

    def stage_of(self, agent: str) -> Stage:
        """Return how far an agent may go."""
        if self.change.former is None or (self.is_finished and agent in self.stages):
            return Stage.REPLACE
        return self.stages.get(agent, Stage.WAIT)


def follow(before: Progress | None, change: Change | None, *, awaited: tuple[str, ...]) -> Progress | None:
    """Return the progress of the change that the launcher has sent, which may be the current one."""
    if change is None:
        return None
    if awaited:
        return Progress(change=change, awaited=awaited)
    if before is None or before.change.number != change.number or before.awaited:
        return _begin_next(Progress(change=change))
    if before.change.canary == change.canary or before.failure:
        return replace(before, change=change)
    # Reports from before tell nothing about the new number of members: see `AgentReport.most`.
    replacing = (at for at, step in enumerate(change.steps) if step.kind is StepKind.REPLACE)
    first = min(next(replacing, len(change.steps)), before.begun - 1)
    stages = {name: min(stage, Stage.PROVE) for name, stage in before.stages.items()}
    return _begin_next(Progress(change=change, begun=max(0, first), stages=stages, released=before.released))


def _begin_next(progress: Progress) -> Progress:
    if progress.change.failure:
        return progress
    if progress.begun == len(progress.change.steps):
        return replace(progress, is_finished=True)
    step = progress.change.steps[progress.begun]
    stages = MappingProxyType({**progress.stages, **dict.fromkeys(step.agents, _stage_of(step))})
    return replace(progress, begun=progress.begun + 1, stages=stages, released=progress.released | {*step.released})


def _stage_of(step: ChangeStep) -> Stage:
    return Stage.REPLACE if step.kind is StepKind.REPLACE else Stage.PROVE


def advance(
    progress: Progress, cluster: ClusterAgents, agents: Iterable[AgentSpec], unplaced: Container[str]
) -> Progress:
    """Return the progress after new reports.

    Args:
        progress: so far.
        cluster: the last reports.
        agents: those that keep members.
        unplaced: floating agents that are about to get members on this host.
    """
    change = progress.change
    if progress.failure or progress.awaited:
        return progress
    mosts = {each.agent_type: None if change.canary is None else change.canary.members_of(each) for each in agents}
    reports = ((name, cluster.agents[name].report) for name in mosts if name not in unplaced)
    current = {name: each for name, each in reports if (each.change, each.most) == (change.number, mosts[name])}
    failure = next((each.change_stopped for each in current.values() if each.change_stopped), "")
    while not failure and not progress.is_finished:
        step = change.steps[progress.begun - 1]
        unfinished = [name for name in step.agents if not _has_finished(current.get(name), _stage_of(step))]
        if unfinished:
            failure = next(_find_obstacles(cluster, (name for name in unfinished if name in current)), "")
            break
        progress = _begin_next(progress)
    if failure:
        return replace(progress, verdict=Verdict(number=change.number, fault=failure))
    awaited = mosts if change.former is None else progress.stages
    if not progress.is_finished or not all(_has_finished(current.get(n), Stage.REPLACE) for n in awaited):
        return progress
    verdict = Verdict(number=change.number, is_canary=change.canary is not None)
    return progress if verdict == progress.verdict else replace(progress, verdict=verdict)


def _has_finished(report: AgentReport | None, stage: Stage) -> bool:
    return report is not None and report.finished >= stage


def _find_obstacles(cluster: ClusterAgents, names: Iterable[str]) -> Iterator[str]:
    """Yield why any of these agents cannot go on without a person."""
    seen: set[str] = set()
    for name in names:
        if lack := cluster.agents[name].report.lack:
            yield f"{name}: {lack}"
        waiting = [name]
        while waiting:
            agent = cluster.agents[waiting.pop()]
            for other, condition in () if agent.open else agent.depends_on:
                found = cluster.agents.get(other)
                if found is None or other in seen or condition in found.report.reached:
                    continue
                if obstacle := found.report.at_rest or found.report.lack:
                    yield f"{name} waits for {other} ({condition.value}): {obstacle}"
                seen.add(other)
                waiting.append(other)
