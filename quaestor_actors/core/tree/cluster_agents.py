"""Decides which agents wait for others, which restart together, and when the cluster stops.

This module is about the members that the agents keep. `core.tree.child_actors` decides about the agents' supervisors.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import field, replace
from graphlib import TopologicalSorter
from itertools import chain
from types import MappingProxyType
from typing import assert_never

from quaestor_actors.core.agent import one_off
from quaestor_actors.core.agent.member_map import index_members, list_outdated
from quaestor_actors.core.agent.state import AgentState, Dependencies
from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.member.state import HEALTHY_STATES, LIVE_STATES, TERMINAL_STATES, Member
from quaestor_actors.core.restart import AutoShutdown, Intensity, Strategy
from quaestor_actors.core.spec import KEY_VALUE_STORE, ActorSpec, AgentSpec, ClusterSpec, Condition
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.core.tree.user_actor_hosts import select_local_actors
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentReport:
    """The state of an agent, as its supervisor reports it."""

    phase: AgentPhase = AgentPhase.WAITING
    reason: str = ""
    met_conditions: frozenset[Condition] = frozenset()
    """The dependency conditions, such as `serving`, that all members of the agent meet."""
    is_away: bool = False
    """Whether a member neither serves nor has completed. Before an agent has reported, nothing says so."""
    is_failing: bool = False
    """Whether a member has failed, and does not serve again yet."""
    to_replace: tuple[str, ...] = ()
    """Members that a rolling restart or a changed configuration has still to replace."""
    rollout_abort_reason: str = ""
    """The reason why the last rolling restart was aborted."""
    rolling_restart_count: int = 0
    """The number of rolling restarts so far."""
    change: int = 0
    """The sequence number of the latest configuration change that had a trial, or 0 if none had."""
    change_stopped: str = ""
    """The reason why the last configuration change was stopped, or empty if it was not."""
    finished: TrialStage = TrialStage.WAIT
    """How far the agent has got in the trial of the latest configuration change: its last finished stage."""
    canary_count: int | None = None
    """The number of members that get the changed configuration as a canary, or None if all members get it."""
    is_one_off: bool = False
    has_processes: bool | None = None
    """Whether any member has a process or will get one automatically, or None if that is not known yet."""
    member_needing_operator: str = ""
    """The name and reason of a member that needs an operator to run again, or empty if there is none."""
    missing_prerequisite: str = ""
    """The prerequisite that is missing on the machine, so that members cannot start."""
    members_affected_by_change: int = 0
    """The number of members that the configuration change on trial affects."""
    changed: int = 0
    """The number of affected members that already run with the changed configuration."""
    settles_at: float | None = None
    """The time at which the first changed member will have served for the settle time.

    It is None if the member has already done so, or does not serve yet.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class TrackedAgent:
    """One agent, or one user actor, which is treated like an agent with a single member."""

    spec: AgentSpec | None = None
    """The agent's specification, or None for a user actor."""
    depends_on: tuple[tuple[str, Condition], ...] = ()
    is_essential: bool = False
    is_significant: bool = False
    report: AgentReport = field(default_factory=AgentReport)
    dependencies: Dependencies = field(default_factory=Dependencies)
    unmet_dependencies: tuple[str, ...] = ()
    """The dependencies that the agent waits for before it may start, as texts such as `KeyValueStore (serving)`."""
    member_restart_times: tuple[float, ...] = ()
    """The times of the recent restarts of the agent's members."""
    agent_or_actor_label: str = "agent"
    """The word that messages use for this entry: `agent` or `actor`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterAgents:
    """The root's view of all agents and user actors, with the cluster's restart policy.

    The agents come first, by type and in the order of the configuration, then the user actors by name.
    """

    agents: ChunkedMap[TrackedAgent] = field(default_factory=ChunkedMap)
    dependents: Mapping[str, Sequence[str]] = field(default_factory=lambda: MappingProxyType({}))
    """For each dependency, the agents that name it in `dependsOn`."""
    is_store_away: bool = False
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: Intensity = field(default_factory=lambda: Intensity(limit=0, period_s=60.0))
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    restart_times: tuple[float, ...] = ()
    is_stopping: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentReported:
    """An agent has reported its state."""

    agent: str
    report: AgentReport
    member_restart_times: tuple[float, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterReconfigured:
    """The event that the cluster has a new configuration."""

    spec: ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreReported:
    """The registry has reported on etcd, which may have no member on this host."""

    is_away: bool


Event = AgentReported | ClusterReconfigured | StoreReported


@dataclass(frozen=True, slots=True, kw_only=True)
class SendDependencies:
    """Tell an agent's supervisor that its `Dependencies` have changed."""

    agent: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartAgent:
    """Have an agent replace or start all of its members."""

    agent: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StopWholeCluster:
    """Stop the whole cluster in an orderly way."""

    reason: str
    is_failure: bool
    """Whether the cluster stops because of a failure, which its exit code then reports."""


Effect = SendDependencies | RestartAgent | StopWholeCluster
ClusterAgentsAndEffects = tuple[ClusterAgents, tuple[Effect, ...]]


def create_cluster_agents(spec: ClusterSpec) -> ClusterAgents:
    """Return the initial state of a cluster's agents, before any of them has reported."""
    return _apply_spec(ClusterAgents(), spec)[0]


def _apply_spec(cluster: ClusterAgents, spec: ClusterSpec) -> ClusterAgentsAndEffects:
    known = dict(cluster.agents.items())
    agents = {
        agent.agent_type: tracked
        if (tracked := known.get(agent.agent_type)) is not None and tracked.spec is agent
        else _configure_agent(agent, tracked)
        for agent in spec.agents
    }
    agents |= {name: _configure_user_actor(actor, known.get(name)) for name, actor in select_local_actors(spec).items()}
    dependents: dict[str, list[str]] = {}
    for name, each in agents.items():
        for other, _ in each.depends_on:
            dependents.setdefault(other, []).append(name)
    # Those that were linked until now may have lost their links.
    linked = [name for links in (dependents, cluster.dependents) for name in chain(links, *links.values())]
    cluster = replace(
        cluster,
        agents=cluster.agents.with_content(agents),
        dependents=dependents,
        strategy=spec.strategy,
        intensity=spec.intensity,
        auto_shutdown=spec.auto_shutdown,
    )
    return _update_dependencies(cluster, linked)


def _configure_agent(spec: AgentSpec, known: TrackedAgent | None) -> TrackedAgent:
    agent = known or TrackedAgent(dependencies=Dependencies(are_met=not spec.depends_on))
    return replace(
        agent, spec=spec, depends_on=spec.depends_on, is_essential=spec.essential, is_significant=spec.significant
    )


def _configure_user_actor(spec: ActorSpec, known: TrackedAgent | None) -> TrackedAgent:
    return replace(known or TrackedAgent(), spec=None, agent_or_actor_label="actor", is_essential=spec.essential)


def build_agent_report(group: AgentState, *, is_one_off: bool = False) -> AgentReport:
    """Return what an agent reports to the root about its members."""
    report = _build_basic_agent_report(group, is_one_off=is_one_off)
    if group.phase is AgentPhase.WAITING or (not group.configured and group.trial.list_pending()):
        # Any members are left over from before, and the configured ones may not be known yet.
        return replace(report, is_away=True)
    members, configured = index_members(group.members), group.configured

    def is_true_for_none(test: Callable[[Member, Mapping[str, str]], bool]) -> bool:
        return not any(members.select_by_configuration(test, configured))

    reached = {
        Condition.STARTED: is_true_for_none(_has_yet_to_start),
        Condition.SERVING: is_true_for_none(_has_yet_to_serve),
        # While it runs for a change, old members keep depending on its last run.
        Condition.COMPLETED: is_true_for_none(_has_yet_to_complete)
        or (group.has_completed and group.trial.is_in_progress),
    }
    met = frozenset(condition for condition, is_met in reached.items() if is_met)
    halted = (f"{m.member_id}: {m.reason}" for m in members.select_by_configuration(_is_halted, configured))
    return replace(
        report,
        met_conditions=met,
        is_away=not is_true_for_none(_is_unfinished_step if is_one_off else _is_away),
        is_failing=not (is_one_off or is_true_for_none(_is_failing)),
        member_needing_operator=next(halted, ""),
    )


def _has_yet_to_start(member: Member, configured: Mapping[str, str]) -> bool:
    has_started = member.has_process or member.counts_as_completed
    return not has_started and member.member_id in configured


def _has_yet_to_serve(member: Member, configured: Mapping[str, str]) -> bool:
    return member.state is not MemberState.SERVING and member.member_id in configured


def _has_yet_to_complete(member: Member, configured: Mapping[str, str]) -> bool:
    return not member.counts_as_completed and member.member_id in configured


def _is_away(member: Member, configured: Mapping[str, str]) -> bool:
    return member.state not in HEALTHY_STATES and _has_yet_to_complete(member, configured)


def _is_unfinished_step(member: Member, configured: Mapping[str, str]) -> bool:
    is_tried_again = member.is_excused and member.state not in TERMINAL_STATES
    return is_tried_again or _has_yet_to_complete(member, configured)


def _is_failing(member: Member, configured: Mapping[str, str]) -> bool:
    has_failed = member.state in {MemberState.DEGRADED, MemberState.FAILED} or member.failures > 0
    return has_failed and member.state is not MemberState.STOPPED and _is_away(member, configured)


def _is_halted(member: Member, configured: Mapping[str, str]) -> bool:
    return member.state in TERMINAL_STATES and _has_yet_to_complete(member, configured)


def _has_or_awaits_process(member: Member) -> bool:
    return member.state in LIVE_STATES or member.state is MemberState.BACKING_OFF


def _build_basic_agent_report(group: AgentState, *, is_one_off: bool) -> AgentReport:
    change = group.trial
    left = change.list_pending() if change.max_members is None and (change.is_in_progress or not is_one_off) else []
    coming = (name for name in left if name in group.members and not group.members[name].is_stopped_by_operator)
    old = [] if is_one_off else list_outdated(group.members, group.configured)
    to_replace = {*group.rollout.left, *group.rollout.under_way, *old, *coming}
    on_trial = () if change.last_good is None else group.members.values()
    if is_one_off:
        finished = one_off.find_finished_stage(change)
    elif change.is_in_progress and any(map(change.changes, group.unoffered)):
        finished = TrialStage.WAIT
    else:
        finished = change.stage if group.phase is AgentPhase.DONE else change.find_finished_stage(group.members)
    return AgentReport(
        phase=group.phase,
        reason=group.reason,
        to_replace=tuple(name for name in group.members if name in to_replace) if to_replace else (),
        rollout_abort_reason=group.rollout.abort_reason,
        rolling_restart_count=group.rollout.number,
        change=change.change_number,
        change_stopped=change.stop_reason,
        finished=finished,
        canary_count=change.max_members,
        has_processes=any(group.select_processes(_has_or_awaits_process)),
        members_affected_by_change=change.changed_count,
        changed=sum(map(change.tries, on_trial)),
        settles_at=None if is_one_off else group.settles_at,
        is_one_off=is_one_off,
    )


def decide(cluster: ClusterAgents, event: Event, now: float) -> ClusterAgentsAndEffects:
    """Apply one event to the state of all agents, and return the new state and the effects, in order."""
    match event:
        case ClusterReconfigured():
            return _apply_spec(cluster, event.spec)
        case StoreReported():
            cluster = replace(cluster, is_store_away=event.is_away)
            return _update_dependencies(cluster, cluster.dependents.get(KEY_VALUE_STORE, ()))
        case AgentReported():
            before = cluster.agents.get(event.agent)
            if before is None:
                return cluster, ()
            reported = replace(before, report=event.report, member_restart_times=event.member_restart_times)
            cluster = replace(cluster, agents=cluster.agents.with_entries({event.agent: reported}))
            cluster, effects = _on_phase_changed(cluster, event.agent, before.report.phase, now)
            old, new = ((each.phase, each.met_conditions, each.is_away) for each in (before.report, event.report))
            affected = [] if old == new else [event.agent, *cluster.dependents.get(event.agent, ())]
            if before.report.is_failing != event.report.is_failing:
                affected += (other for other, _ in before.depends_on)
            cluster, sent = _update_dependencies(cluster, affected)
            return cluster, (*effects, *sent)
        case _:
            assert_never(event)


def _on_phase_changed(cluster: ClusterAgents, name: str, before: AgentPhase, now: float) -> ClusterAgentsAndEffects:
    agent = cluster.agents[name]
    if agent.report.phase is before or cluster.is_stopping:
        return cluster, ()
    match agent.report.phase:
        case AgentPhase.GAVE_UP:
            return _on_agent_gave_up(cluster, name, agent, now)
        case AgentPhase.DONE:
            return _shut_down_if_significant_agents_done(cluster, name, agent)
        case _:
            return cluster, ()


def _on_agent_gave_up(cluster: ClusterAgents, name: str, agent: TrackedAgent, now: float) -> ClusterAgentsAndEffects:
    if agent.is_essential:
        why = f"the essential {agent.agent_or_actor_label} {name} {_describe_giving_up(agent)}: {agent.report.reason}"
        return replace(cluster, is_stopping=True), (StopWholeCluster(reason=why, is_failure=True),)
    recent = (*cluster.intensity.recent(cluster.restart_times, now), now)
    cluster = replace(cluster, restart_times=recent)
    if len(recent) > cluster.intensity.limit:
        return cluster, ()
    reason = (
        f"{agent.agent_or_actor_label} {name} {_describe_giving_up(agent)} and is started afresh: {agent.report.reason}"
    )
    companions = cluster.strategy.list_companions(name, cluster.agents)
    return cluster, tuple(RestartAgent(agent=other, reason=reason) for other in (name, *companions))


def _describe_giving_up(agent: TrackedAgent) -> str:
    return "gave up" if agent.agent_or_actor_label == "agent" else "was given up"


def _shut_down_if_significant_agents_done(
    cluster: ClusterAgents, name: str, agent: TrackedAgent
) -> ClusterAgentsAndEffects:
    is_over = {
        AutoShutdown.NEVER: False,
        AutoShutdown.ANY_SIGNIFICANT: agent.is_significant,
        AutoShutdown.ALL_SIGNIFICANT: agent.is_significant and not cluster.agents.count(_is_significant_and_not_done),
    }[cluster.auto_shutdown]
    if not is_over:
        return cluster, ()
    why = f"auto shutdown: agent {name} is done ({agent.report.reason})"
    return replace(cluster, is_stopping=True), (StopWholeCluster(reason=why, is_failure=False),)


def _is_significant_and_not_done(agent: TrackedAgent) -> bool:
    return agent.is_significant and agent.report.phase is not AgentPhase.DONE


def _update_dependencies(cluster: ClusterAgents, names: Iterable[str]) -> ClusterAgentsAndEffects:
    """Update the `Dependencies` of these agents, and of all others that this affects."""
    agents, due = cluster.agents, dict.fromkeys(names)
    told: dict[str, Dependencies] = {}
    while due:
        del due[name := next(iter(due))]
        if (before := agents.get(name)) is None:
            continue
        after = _judge_dependencies(cluster, agents, name)
        if after is before:
            continue
        agents = agents.with_entries({name: after})
        old, new = before.dependencies, after.dependencies
        told.setdefault(name, old)
        if new.away[:1] != old.away[:1]:
            due |= dict.fromkeys(cluster.dependents.get(name, ()))
        if (new.are_met, new.is_suspected) != (old.are_met, old.is_suspected):
            due |= dict.fromkeys(other for other, _ in after.depends_on)
    effects = tuple(SendDependencies(agent=name) for name, old in told.items() if agents[name].dependencies != old)
    return replace(cluster, agents=agents), effects


def _judge_dependencies(cluster: ClusterAgents, agents: Mapping[str, TrackedAgent], name: str) -> TrackedAgent:
    agent = agents[name]
    needed = [(other, condition, agents[other]) for other, condition in agent.depends_on if other in agents]
    # An agent that runs without this root's permission has adopted its members.
    were_met = agent.dependencies.are_met or agent.report.phase is AgentPhase.RUNNING
    unmet = tuple(
        f"{other} ({condition.value})"
        for other, condition, found in needed
        if not were_met and condition not in found.report.met_conditions
    )
    # Only the nearest outage is passed on, or each step of a long chain's start would go through the whole chain.
    away = [
        other
        for other, _, found in needed
        if found.report.is_away or (other == KEY_VALUE_STORE and cluster.is_store_away)
    ]
    away += (each for _, _, found in needed for each in found.dependencies.away[:1])
    dependents = [agents[other] for other in cluster.dependents.get(name, ())]
    dependencies = Dependencies(
        are_met=were_met or not (unmet or cluster.is_stopping),
        away=tuple(dict.fromkeys(away)),
        is_awaited=any(
            not each.dependencies.are_met and (name, Condition.COMPLETED) in each.depends_on for each in dependents
        ),
        is_suspected=any(each.report.is_failing or each.dependencies.is_suspected for each in dependents),
    )
    if (dependencies, unmet) == (agent.dependencies, agent.unmet_dependencies):
        return agent
    return replace(agent, dependencies=dependencies, unmet_dependencies=unmet)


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
