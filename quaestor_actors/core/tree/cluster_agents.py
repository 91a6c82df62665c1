"""The agents of a cluster among each other: which wait for others, which restart together, and when the cluster ends.

This module is about the members that the agents keep. `core.tree.child_actors` decides about the agents' supervisors.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from graphlib import TopologicalSorter
from types import MappingProxyType
from typing import Any, assert_never

from quaestor_actors.core.agent import one_off, trial
from quaestor_actors.core.agent.rolling import outdated
from quaestor_actors.core.agent.state import Group, Phase
from quaestor_actors.core.agent.trial import Stage
from quaestor_actors.core.member.state import AT_REST, LIVE, MemberState
from quaestor_actors.core.restart import AutoShutdown, Intensity, Strategy
from quaestor_actors.core.spec import ActorSpec, AgentSpec, ClusterSpec, Condition
from quaestor_actors.core.tree.user_actor_hosts import actors_here


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentReport:
    """The state of an agent, as its supervisor reports it."""

    phase: Phase = Phase.WAITING
    reason: str = ""
    reached: frozenset[Condition] = frozenset()
    """The conditions that all members of the agent meet."""
    to_replace: tuple[str, ...] = ()
    """Members that a rolling restart or a changed configuration has still to replace."""
    aborted: str = ""
    """Why the last rolling restart was aborted."""
    rolling_restarts: int = 0
    """How many rolling restarts there have been."""
    change: int = 0
    """The number of the last change of the specification; 0: there was none with a trial."""
    change_stopped: str = ""
    """Why that change has stopped; empty: it has not."""
    finished: Stage = Stage.WAIT
    """The last stage of that change that the agent has finished."""
    most: int | None = None
    """The number of canaries with which it has; None: with all members."""
    is_one_off: bool = False
    has_processes: bool | None = None
    """Whether any member has a process, or gets the next one by itself; None: not known yet."""
    at_rest: str = ""
    """A member that needs a person to run again, with the reason; empty: there is none."""
    lack: str = ""
    """What the machine lacks for members to start."""
    affected: int = 0
    """How many members the change concerns while it is on trial."""
    changed: int = 0
    """How many of them run with it."""
    settles_at: float | None = None
    """When the first member will have proven it; None: it has, or does not serve yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Agent:
    """One agent, or one user actor, which is treated like an agent with a single member."""

    depends_on: tuple[tuple[str, Condition], ...] = ()
    essential: bool = False
    significant: bool = False
    report: AgentReport = field(default_factory=AgentReport)
    open: bool = False
    """Whether its members may start: all its dependencies have been met once."""
    noun: str = "agent"
    """`agent` or `actor`, for messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterAgents:
    """All agents by type, in the order of the specification, then the user actors by name."""

    agents: Mapping[str, Agent] = field(default_factory=lambda: MappingProxyType({}))
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: Intensity = field(default_factory=lambda: Intensity(limit=0, period_s=60.0))
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    restarts: tuple[float, ...] = ()
    ending: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentReported:
    """An agent has reported its state."""

    agent: str
    report: AgentReport


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterReconfigured:
    """The cluster has a new specification."""

    spec: ClusterSpec


Event = AgentReported | ClusterReconfigured


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenGate:
    """Allow the members of an agent to start."""

    agent: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StartAgentAfresh:
    """Have an agent replace or start all of its members."""

    agent: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class EndCluster:
    """Stop the whole cluster, in order."""

    reason: str
    failed: bool
    """Whether the exit code reports a failure."""


Effect = OpenGate | StartAgentAfresh | EndCluster
Step = tuple[ClusterAgents, tuple[Effect, ...]]


def create(spec: ClusterSpec) -> ClusterAgents:
    """Return the agents of a cluster before their first reports."""
    return _configured(ClusterAgents(), spec)


def _configured(cluster: ClusterAgents, spec: ClusterSpec) -> ClusterAgents:
    agents = {agent.agent_type: _agent(agent, cluster.agents.get(agent.agent_type)) for agent in spec.agents}
    actors = {name: _actor(actor, cluster.agents.get(name)) for name, actor in actors_here(spec).items()}
    return replace(
        cluster,
        agents=MappingProxyType({**agents, **actors}),
        strategy=spec.strategy,
        intensity=spec.intensity,
        auto_shutdown=spec.auto_shutdown,
    )


def _agent(spec: AgentSpec, known: Agent | None) -> Agent:
    agent = known or Agent(open=not spec.depends_on)
    return replace(agent, depends_on=spec.depends_on, essential=spec.essential, significant=spec.significant)


def _actor(spec: ActorSpec, known: Agent | None) -> Agent:
    return replace(known or Agent(), open=True, noun="actor", essential=spec.essential)


def report_of(group: Group, *, is_one_off: bool = False) -> AgentReport:
    """Return what an agent reports to the root about its members."""
    fields = _replacement_fields(group, is_one_off=is_one_off)
    if group.phase is Phase.WAITING or (not group.configured and group.trial.left()):
        # Any members are left over from before, and the configured ones may not be known yet.
        return AgentReport(phase=group.phase, reason=group.reason, **fields)
    configured = [member for name, member in group.members.items() if name in group.configured]
    reached = {
        Condition.STARTED: all(m.process is not None or m.foreign or m.completed for m in configured),
        Condition.SERVING: all(m.state is MemberState.SERVING for m in configured),
        # While it runs for a change, old members go on depending on its last run.
        Condition.COMPLETED: all(m.completed for m in configured) or (group.has_completed and group.trial.is_open),
    }
    met = frozenset(condition for condition, is_met in reached.items() if is_met)
    at_rest = next((f"{m.member_id}: {m.reason}" for m in configured if m.state in AT_REST and not m.completed), "")
    return AgentReport(phase=group.phase, reason=group.reason, reached=met, at_rest=at_rest, **fields)


def _replacement_fields(group: Group, *, is_one_off: bool) -> dict[str, Any]:
    change = group.trial
    left = change.left() if change.most is None and (change.is_open or not is_one_off) else []
    coming = (name for name in left if name in group.members and not group.members[name].is_stopped_by_hand)
    old = [] if is_one_off else outdated(group.members, group.configured)
    to_replace = {*group.rollout.left, *group.rollout.under_way, *old, *coming}
    if is_one_off:
        finished = one_off.find_finished(change)
    elif change.is_open and any(map(change.changes, group.offers.unconfirmed)):
        finished = Stage.WAIT
    else:
        finished = change.stage if group.phase is Phase.DONE else trial.find_finished(change, group.members)
    return {
        "to_replace": tuple(name for name in group.members if name in to_replace),
        "aborted": group.rollout.aborted,
        "rolling_restarts": group.rollout.number,
        "change": change.number,
        "change_stopped": change.stopped,
        "finished": finished,
        "most": change.most,
        "has_processes": any(each.state in LIVE or each.state is MemberState.BACKING_OFF for each in group.everyone),
        "affected": change.affected,
        "changed": sum(map(change.is_had_by, group.members.values())),
        "settles_at": None if is_one_off else group.settles_at,
        "is_one_off": is_one_off,
    }


def decide(cluster: ClusterAgents, event: Event, now: float) -> Step:
    """Return the agents after the event, and the effects in their order."""
    match event:
        case ClusterReconfigured():
            return _open_gates(_configured(cluster, event.spec))
        case AgentReported():
            before = cluster.agents.get(event.agent)
            if before is None:
                return cluster, ()
            cluster = _updated(cluster, event.agent, replace(before, report=event.report))
            cluster, effects = _phase_changed(cluster, event.agent, before.report.phase, now)
            cluster, opened = _open_gates(cluster)
            return cluster, (*effects, *opened)
        case _:
            assert_never(event)


def _updated(cluster: ClusterAgents, name: str, agent: Agent) -> ClusterAgents:
    return replace(cluster, agents=MappingProxyType({**cluster.agents, name: agent}))


def _phase_changed(cluster: ClusterAgents, name: str, before: Phase, now: float) -> Step:
    agent = cluster.agents[name]
    if agent.report.phase is before or cluster.ending:
        return cluster, ()
    match agent.report.phase:
        case Phase.GAVE_UP:
            return _gave_up(cluster, name, agent, now)
        case Phase.DONE:
            return _done(cluster, name, agent)
        case _:
            return cluster, ()


def _gave_up(cluster: ClusterAgents, name: str, agent: Agent, now: float) -> Step:
    if agent.essential:
        why = f"the essential {agent.noun} {name} {_gave_up_verb(agent)}: {agent.report.reason}"
        return replace(cluster, ending=True), (EndCluster(reason=why, failed=True),)
    recent = (*cluster.intensity.recent(cluster.restarts, now), now)
    cluster = replace(cluster, restarts=recent)
    if len(recent) > cluster.intensity.limit:
        return cluster, ()
    reason = f"{agent.noun} {name} {_gave_up_verb(agent)} and is started afresh: {agent.report.reason}"
    companions = _companions(cluster, name)
    return cluster, tuple(StartAgentAfresh(agent=other, reason=reason) for other in (name, *companions))


def _gave_up_verb(agent: Agent) -> str:
    return "gave up" if agent.noun == "agent" else "was given up"


def _companions(cluster: ClusterAgents, name: str) -> list[str]:
    order = list(cluster.agents)
    match cluster.strategy:
        case Strategy.ONE_FOR_ONE:
            return []
        case Strategy.ONE_FOR_ALL:
            return [other for other in order if other != name]
        case Strategy.REST_FOR_ONE:
            return order[order.index(name) + 1 :]
        case _:
            assert_never(cluster.strategy)


def _done(cluster: ClusterAgents, name: str, agent: Agent) -> Step:
    significant = [other for other in cluster.agents.values() if other.significant]
    is_over = {
        AutoShutdown.NEVER: False,
        AutoShutdown.ANY_SIGNIFICANT: agent.significant,
        AutoShutdown.ALL_SIGNIFICANT: agent.significant and all(o.report.phase is Phase.DONE for o in significant),
    }[cluster.auto_shutdown]
    if not is_over:
        return cluster, ()
    why = f"auto shutdown: agent {name} is done ({agent.report.reason})"
    return replace(cluster, ending=True), (EndCluster(reason=why, failed=False),)


def _open_gates(cluster: ClusterAgents) -> Step:
    effects: list[Effect] = []
    for name, agent in cluster.agents.items():
        if cluster.ending:
            break
        if not agent.open and not unmet_dependencies(cluster, name):
            cluster = _updated(cluster, name, replace(agent, open=True))
            effects.append(OpenGate(agent=name))
    return cluster, tuple(effects)


def unmet_dependencies(cluster: ClusterAgents, name: str) -> list[str]:
    """Return the dependencies that an agent still waits for, for people: `KeyValueStore (serving)`."""
    waits = []
    for other, condition in cluster.agents[name].depends_on:
        agent = cluster.agents.get(other)
        if agent is not None and condition not in agent.report.reached:
            waits.append(f"{other} ({condition.value})")
    return waits


def stop_ranks(agents: Iterable[AgentSpec]) -> dict[str, int]:
    """Return the rank in which each agent stops: an agent stops before the agents that it depends on."""
    depends_on = {agent.agent_type: [name for name, _ in agent.depends_on] for agent in agents}
    depths: dict[str, int] = {}
    for name in TopologicalSorter(depends_on).static_order():
        if name in depends_on:
            depths[name] = 1 + max((depths.get(other, -1) for other in depends_on[name]), default=-1)
    deepest = max(depths.values(), default=0)
    return {name: deepest - depths[name] for name in depends_on}
