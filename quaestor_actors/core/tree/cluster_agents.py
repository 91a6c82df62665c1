"""Decides in which order agents start, restart and stop, and when the cluster stops with them.

This is about the agents' members. `child_actors.py` decides about their supervisors.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import field, replace
from enum import IntEnum
from graphlib import TopologicalSorter
from itertools import chain
from typing import assert_never

from quaestor_actors.core.agent.report import AgentReport
from quaestor_actors.core.agent.state import Dependencies
from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.dependencies import format_wait, skips_dependencies
from quaestor_actors.core.restart import AutoShutdown, Intensity, Strategy
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec, ClusterSpec, Condition
from quaestor_actors.core.states import ESSENTIAL_STOP_PREFIX, AgentPhase
from quaestor_actors.core.tree.user_actor_hosts import select_local_actors
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.drafts import draft, draftable, freeze


@dataclass(frozen=True, slots=True, kw_only=True)
class TrackedAgent:
    spec: AgentSpec | None = None
    """None for a user actor, which counts as an agent with one member."""
    kind: str = "agent"
    """Or `actor`, for messages."""
    depends_on: tuple[tuple[str, Condition], ...] = ()
    is_essential: bool = False
    is_significant: bool = False
    report: AgentReport = field(default_factory=AgentReport)
    dependencies: Dependencies = field(default_factory=Dependencies)
    waits_for: tuple[str, ...] = ()
    """Such as `KeyValueStore (serving)`."""
    restart_times: tuple[float, ...] = ()
    """Of its members."""


@draftable
class ClusterAgents:
    agents: ChunkedMap[TrackedAgent] = field(default_factory=ChunkedMap)
    """In the order of the configuration, and then the user actors."""
    dependents: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """For each dependency, the agents that name it in `dependsOn`."""
    is_store_away: bool = False
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: Intensity = field(default_factory=lambda: Intensity(limit=0, period_s=60.0))
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    restart_times: tuple[float, ...] = ()
    is_stopping: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentReported:
    agent: str
    report: AgentReport
    restart_times: tuple[float, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterReconfigured:
    spec: ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreReported:
    """The registry has reported on etcd, which may have no member on this host."""

    is_away: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class StartedByHand:
    """These agents wait no longer, except for each other."""

    agents: Collection[str]


Event = AgentReported | ClusterReconfigured | StoreReported | StartedByHand


@dataclass(frozen=True, slots=True, kw_only=True)
class SendDependencies:
    agent: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartAgent:
    """Have an agent replace or start all of its members."""

    agent: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StopCluster:
    reason: str
    is_failure: bool
    """The launcher's exit code reports it."""


Effect = SendDependencies | RestartAgent | StopCluster


def create_cluster_agents(spec: ClusterSpec) -> ClusterAgents:
    return decide(ClusterAgents(), ClusterReconfigured(spec=spec), now=0.0)[0]


def decide(before: ClusterAgents, event: Event, now: float) -> tuple[ClusterAgents, tuple[Effect, ...]]:
    step = _Transition(before, now)
    step.handle(event)
    return freeze(step.cluster, before), tuple(step.effects)


class _Transition:
    def __init__(self, before: ClusterAgents, now: float) -> None:
        self.cluster = draft(before)
        self.effects: list[Effect] = []
        self.now = now

    def handle(self, event: Event) -> None:
        match event:
            case AgentReported():
                self.on_report(event)
            case StoreReported():
                self.cluster.is_store_away = event.is_away
                self.update_dependencies(self.cluster.dependents.get(KEY_VALUE_STORE, ()))
            case ClusterReconfigured():
                self.reconfigure(event.spec)
            case StartedByHand():
                self.release(event.agents)
            case _:
                assert_never(event)

    def on_report(self, event: AgentReported) -> None:
        cluster, name = self.cluster, event.agent
        if (known := cluster.agents.get(name)) is None:
            return
        old, new = known.report, event.report
        agent = replace(known, report=new, restart_times=event.restart_times)
        cluster.agents = cluster.agents.with_entries({name: agent})
        if new.phase is not old.phase and not cluster.is_stopping:
            if new.phase is AgentPhase.GAVE_UP:
                self.on_gave_up(name, agent)
            elif new.phase is AgentPhase.DONE and agent.is_significant and _is_shutdown_due(cluster):
                self.stop(f"auto shutdown: agent {name} is done ({new.reason})", is_failure=False)
        affected = []
        if (old.phase, old.met_conditions, old.is_away) != (new.phase, new.met_conditions, new.is_away):
            affected += [name, *cluster.dependents.get(name, ())]
        if old.is_failing != new.is_failing:
            affected += [other for other, _ in agent.depends_on]
        self.update_dependencies(affected)

    def on_gave_up(self, name: str, agent: TrackedAgent) -> None:
        cluster = self.cluster
        what = f"agent {name} gave up" if agent.kind == "agent" else f"actor {name} was given up"
        if agent.is_essential:
            self.stop(f"{ESSENTIAL_STOP_PREFIX}{what}: {agent.report.reason}", is_failure=True)
            return
        cluster.restart_times = (*cluster.intensity.recent(cluster.restart_times, self.now), self.now)
        if len(cluster.restart_times) <= cluster.intensity.limit:
            reason = f"{what} and is started afresh: {agent.report.reason}"
            companions = cluster.strategy.list_companions(name, cluster.agents)
            self.effects += (RestartAgent(agent=each, reason=reason) for each in (name, *companions))

    def release(self, names: Collection[str]) -> None:
        cluster = self.cluster
        for name in names:
            if (agent := cluster.agents.get(name)) and skips_dependencies(agent.waits_for, names):
                free = replace(agent, waits_for=(), dependencies=replace(agent.dependencies, are_met=True))
                cluster.agents = cluster.agents.with_entries({name: free})
                self.effects.append(SendDependencies(agent=name))
                self.update_dependencies(other for other, _ in agent.depends_on)

    def stop(self, reason: str, *, is_failure: bool) -> None:
        self.cluster.is_stopping = True
        self.effects.append(StopCluster(reason=reason, is_failure=is_failure))

    def update_dependencies(self, names: Iterable[str]) -> None:
        """Update the `Dependencies` of these agents, and of all others that this affects."""
        cluster, due = self.cluster, dict.fromkeys(names)
        told: dict[str, Dependencies] = {}
        while due:
            del due[name := next(iter(due))]
            if (known := cluster.agents.get(name)) is None or (agent := _judge_dependencies(cluster, name)) is known:
                continue
            cluster.agents = cluster.agents.with_entries({name: agent})
            old, new = known.dependencies, agent.dependencies
            told.setdefault(name, old)
            if new.away[:1] != old.away[:1]:
                due |= dict.fromkeys(cluster.dependents.get(name, ()))
            if (new.are_met, new.is_suspected) != (old.are_met, old.is_suspected):
                due |= dict.fromkeys(other for other, _ in agent.depends_on)
        for name, old in told.items():
            if cluster.agents[name].dependencies != old:
                self.effects.append(SendDependencies(agent=name))

    def reconfigure(self, spec: ClusterSpec) -> None:
        cluster, known = self.cluster, dict(self.cluster.agents.items())
        agents = {}
        for each in spec.agents:
            agent = known.get(each.agent_type)
            agents[each.agent_type] = agent if agent is not None and agent.spec is each else _configure(each, agent)
        for name, actor in select_local_actors(spec).items():
            agent = known.get(name) or TrackedAgent()
            agents[name] = replace(agent, spec=None, kind="actor", is_essential=actor.essential)
        dependents: dict[str, list[str]] = {}
        for name, agent in agents.items():
            for other, _ in agent.depends_on:
                dependents.setdefault(other, []).append(name)
        # Those that were linked until now may have lost their links.
        linked = [name for links in (dependents, cluster.dependents) for name in chain(links, *links.values())]
        cluster.agents, cluster.dependents = cluster.agents.with_content(agents), dependents
        cluster.strategy, cluster.intensity, cluster.auto_shutdown = spec.strategy, spec.intensity, spec.auto_shutdown
        self.update_dependencies(linked)


def _configure(spec: AgentSpec, known: TrackedAgent | None) -> TrackedAgent:
    agent = known or TrackedAgent(dependencies=Dependencies(are_met=not spec.depends_on))
    return replace(
        agent, spec=spec, depends_on=spec.depends_on, is_essential=spec.essential, is_significant=spec.significant
    )


def _is_shutdown_due(cluster: ClusterAgents) -> bool:
    """Return whether the cluster stops, now that a significant agent is done."""
    if cluster.auto_shutdown is AutoShutdown.ALL_SIGNIFICANT:
        return not cluster.agents.count(_is_significant_and_not_done)
    return cluster.auto_shutdown is AutoShutdown.ANY_SIGNIFICANT


def _is_significant_and_not_done(agent: TrackedAgent) -> bool:
    return agent.is_significant and agent.report.phase is not AgentPhase.DONE


def _judge_dependencies(cluster: ClusterAgents, name: str) -> TrackedAgent:
    agents, agent = cluster.agents, cluster.agents[name]
    needed = [(other, condition, agents[other]) for other, condition in agent.depends_on if other in agents]
    # An agent that runs without this root's permission has adopted its members.
    were_met = agent.dependencies.are_met or agent.report.phase is AgentPhase.RUNNING
    unmet = tuple(
        format_wait(other, condition.value)
        for other, condition, found in needed
        if condition not in found.report.met_conditions
    )
    waits_for = () if were_met else unmet
    away = [
        other
        for other, _, found in needed
        if found.report.is_away or (other == KEY_VALUE_STORE and cluster.is_store_away)
    ]
    # Only the nearest outage is passed on, or each step of a long chain's start would go through the whole chain.
    away += (each for _, _, found in needed for each in found.dependencies.away[:1])
    dependents = [agents[other] for other in cluster.dependents.get(name, ())]
    dependencies = Dependencies(
        are_met=were_met or not (waits_for or cluster.is_stopping),
        away=tuple(dict.fromkeys(away)),
        is_awaited=any(
            not each.dependencies.are_met and (name, Condition.COMPLETED) in each.depends_on for each in dependents
        ),
        is_suspected=any(each.report.is_failing or each.dependencies.is_suspected for each in dependents),
        unmet=unmet if agent.spec and agent.spec.job else (),
    )
    if (dependencies, waits_for) == (agent.dependencies, agent.waits_for):
        return agent
    return replace(agent, dependencies=dependencies, waits_for=waits_for)


def compute_stop_ranks(agents: Iterable[AgentSpec]) -> dict[str, int]:
    """Return each agent's place in the stop order, so that it stops before the agents that it depends on."""
    agents = tuple(agents)
    depths = dict.fromkeys((agent.agent_type for agent in agents), 0)
    depends_on = {agent.agent_type: [name for name, _ in agent.depends_on] for agent in agents if agent.depends_on}
    for name in TopologicalSorter(depends_on).static_order():
        if name in depends_on:
            depths[name] = 1 + max(depths.get(other, -1) for other in depends_on[name])
    deepest = max(depths.values(), default=0)
    return {name: deepest - depth for name, depth in depths.items()}


# An operator's restart of several agents


class RestartProgress(IntEnum):
    BEGUN = 0
    ENDED = 1
    """The old processes have ended."""
    OVER = 2
    """Each new process has served, completed or failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OrderedRestart:
    """One agent's part. It stops before those that it needs, and starts when they serve or have failed.

    Nothing of this is saved. A new root lifts the holds, so no member stays down.
    """

    needs: frozenset[str]
    """The other agents of the restart on which it depends, directly or not, and that are not back yet."""
    is_rolling: bool
    """Nothing stops early then, so the agent begins when those that it needs have finished."""
    is_sent: bool = False
    """Whether its supervisor has got the command."""


RestartOrder = Mapping[str, OrderedRestart]


def plan_restart(graph: Mapping[str, list[str]], names: Collection[str], *, is_rolling: bool) -> RestartOrder:
    """Return the parts of those named agents that need each other. `graph` has all that they depend on."""
    needs: dict[str, frozenset[str]] = {}
    for name in TopologicalSorter(graph).static_order():
        direct = frozenset(each for each in graph[name] if each in names)
        needs[name] = direct.union(*(needs[each] for each in graph[name]))
    needed = {each for name in names for each in needs[name]}
    linked = (name for name in names if needs[name] or name in needed)
    return {name: OrderedRestart(needs=needs[name], is_rolling=is_rolling) for name in linked}


def advance_restart(order: RestartOrder, measure: Callable[[str], RestartProgress]) -> tuple[RestartOrder, list[str]]:
    """Return the parts that are not over, and the agents that get their command now."""
    progress = {name: measure(name) if each.is_sent else RestartProgress.BEGUN for name, each in order.items()}
    left = {name for name in order if progress[name] is not RestartProgress.OVER}
    begun = (each for name, each in order.items() if progress[name] is RestartProgress.BEGUN)
    in_use = {other for each in begun if not each.is_rolling for other in each.needs}
    after = {name: replace(each, needs=each.needs & left) for name, each in order.items() if name in left}
    waiting = {name for name, each in after.items() if (each.needs if each.is_rolling else name in in_use)}
    due = [name for name, each in after.items() if not each.is_sent and name not in waiting]
    return after | {name: replace(after[name], is_sent=True) for name in due}, due


def list_holds(order: RestartOrder) -> dict[str, str]:
    """Return the agents that have stopped, or are about to, and must not start yet, each with the reason."""
    return {
        name: f"waits for the restart of {min(each.needs)}"
        for name, each in order.items()
        if each.needs and each.is_sent and not each.is_rolling
    }
