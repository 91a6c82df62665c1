"""Decides when the launcher tells systemd, or another service manager, that the cluster has started.

It also decides the status text, and when to feed the service manager's watchdog.

The cluster has started when the balancer and all members that should serve are serving. The service manager would
kill a launcher that waited for ever. So after the longest start-up deadline the cluster counts as started anyway, and
the status shows what is missing. Members whose dependency has ended for good are not waited for at all. While the
supervision tree is not running, the cluster never counts as started.

The watchdog is fed only when the root actor answers, because a launcher is useless if its supervision tree hangs.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import field, replace
from graphlib import CycleError, TopologicalSorter
from typing import assert_never

from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.member.state import HEALTHY_STATES, TERMINAL_STATES
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, Condition, ShutdownAction
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass

TREE_START_ALLOWANCE_S = 5.0
"""The seconds that the supervision tree may take to start, before its members begin to start."""

STARTUP_ALLOWANCE_PER_MEMBER_S = 0.2
"""The extra start-up seconds that are allowed for each member, because many of them wait for a CPU."""

STOP_TIME_PER_AGENT_S = 0.1
STOP_TIME_PER_MEMBER_S = 0.02
"""The extra seconds per member that the supervision tree may take to stop."""

MIN_STATUS_INTERVAL_S = 1.0
"""The minimum seconds between two status messages to the service manager.

The service manager sends each of them to all of its clients.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadinessState:
    """The cluster's start-up progress, and what the launcher last told the service manager.

    Times are of the caller's monotonic clock.
    """

    member_states: ChunkedMap[MemberState] = field(default_factory=ChunkedMap)
    """The state of every configured member."""
    completed_members: frozenset[str] = frozenset()
    """The names of the members that have finished their work."""
    agents: tuple[AgentSpec, ...] = ()
    agents_awaiting_dependencies: frozenset[str] = frozenset()
    """The agents that wait for their dependencies."""
    has_jobs: bool = False
    is_waiting_for_balancer: bool = False
    """Whether the cluster's own balancer does not listen yet."""
    status_while_tree_is_down: str = "starting the tree"
    """The status text to report while the supervision tree is not running, or empty while it runs."""
    startup_deadline: float = 0.0
    """The time at which the cluster counts as started even if some members do not serve yet.

    This applies only while the supervision tree is running.
    """
    has_announced_ready: bool = False
    last_sent_status_text: str = ""
    """The last status text that was sent to the service manager."""
    status_sent_at: float = 0.0
    watchdog_interval_s: float | None = None
    next_ping_at: float = 0.0
    """The time at which the launcher next pings the root actor."""
    is_root_ping_pending: bool = False
    """Whether the launcher has pinged the root actor and waits for an answer.

    When the answer comes, the launcher feeds the service manager's watchdog.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatesChanged:
    """Some members have new states."""

    states: Mapping[str, MemberState]
    completed_members: frozenset[str] = frozenset()
    """The members among `states` that have finished their work."""
    gone: tuple[str, ...] = ()
    """The members that no longer exist."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentDependencyWaitsChanged:
    """Some agents have begun or ceased to wait for their dependencies."""

    is_waiting_by_agent: Mapping[str, bool]


@dataclass(frozen=True, slots=True)
class BalancerStarted:
    """The balancer actor has started."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeLost:
    """The actor system or the root actor has ended, and will be replaced while the members keep running."""

    component_name: str
    end_description: str = "ended unexpectedly"


@dataclass(frozen=True, slots=True)
class RootMessageReceived:
    """The root actor has sent a message of any kind, which shows that it is alive."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadCompleted:
    """The event that the configuration has been reloaded, and `spec` is now in force."""

    spec: ClusterSpec


@dataclass(frozen=True, slots=True)
class TimePassed:
    """A timer event for the time that `find_next_deadline` returned.

    An early event does no harm.
    """


Event = (
    MemberStatesChanged
    | AgentDependencyWaitsChanged
    | BalancerStarted
    | TreeLost
    | RootMessageReceived
    | ReloadCompleted
    | TimePassed
)


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnounceReady:
    """Notify the service manager that the start, or the reload, is complete."""

    status: str


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifyStatus:
    """Send the service manager a new status."""

    status: str


@dataclass(frozen=True, slots=True)
class PingRoot:
    """Ping the root actor, whose answer arrives as `RootMessageReceived`."""


@dataclass(frozen=True, slots=True)
class FeedWatchdog:
    """Feed the service manager's watchdog."""


Effect = AnnounceReady | NotifyStatus | PingRoot | FeedWatchdog
ReadinessTransition = tuple[ReadinessState, tuple[Effect, ...]]


def create_readiness(spec: ClusterSpec, *, now: float, watchdog_interval_s: float | None) -> ReadinessState:
    """Return the initial readiness state, for the start of the launcher."""
    return ReadinessState(
        member_states=ChunkedMap(dict.fromkeys(list_service_members(spec.agents), MemberState.PENDING)),
        agents=spec.agents,
        has_jobs=_has_jobs(spec),
        is_waiting_for_balancer=spec.balancer is not None,
        startup_deadline=now + TREE_START_ALLOWANCE_S + compute_max_startup_s(spec),
        # The first status is sent at once.
        status_sent_at=now - MIN_STATUS_INTERVAL_S,
        watchdog_interval_s=watchdog_interval_s,
        next_ping_at=now,
    )


def decide_readiness(state: ReadinessState, event: Event, now: float) -> ReadinessTransition:
    """Apply one event to the readiness state, and return the new state and the effects, in order."""
    effects: tuple[Effect, ...] = ()
    match event:
        case MemberStatesChanged():
            known = {name: found for name, found in event.states.items() if name in state.member_states}
            completed_members = _update_names(
                state.completed_members, (*event.states, *event.gone), event.completed_members.difference(event.gone)
            )
            state = replace(
                state,
                member_states=state.member_states.with_entries(known),
                completed_members=completed_members,
            )
        case AgentDependencyWaitsChanged():
            begun = {name for name, is_waiting in event.is_waiting_by_agent.items() if is_waiting}
            waiting = _update_names(state.agents_awaiting_dependencies, event.is_waiting_by_agent, begun)
            state = replace(state, agents_awaiting_dependencies=waiting)
        case BalancerStarted():
            state = replace(state, is_waiting_for_balancer=False)
        case TreeLost():
            state = replace(
                state,
                status_while_tree_is_down=(
                    f"the {event.component_name} {event.end_description}: starting the tree again"
                ),
            )
        case RootMessageReceived():
            effects = (FeedWatchdog(),) if state.is_root_ping_pending else ()
            state = replace(state, is_root_ping_pending=False, status_while_tree_is_down="")
        case ReloadCompleted():
            state = _apply_spec(state, event.spec)
            if state.has_announced_ready:
                return _announce_ready(state, now)
        case TimePassed():
            state, effects = _ping_root_if_due(state, now)
        case _:
            assert_never(event)
    state, notices = _notify_service_manager(state, now)
    return state, (*effects, *notices)


def find_next_deadline(state: ReadinessState) -> float | None:
    """Return the time at which `TimePassed` is due, or None if no timer is needed."""
    times = [] if state.has_announced_ready or state.status_while_tree_is_down else [state.startup_deadline]
    if state.watchdog_interval_s is not None:
        times.append(state.next_ping_at)
    if format_status(state) != state.last_sent_status_text:
        times.append(state.status_sent_at + MIN_STATUS_INTERVAL_S)
    return min(times, default=None)


def format_status(state: ReadinessState) -> str:
    """Return the cluster's status as one line for the service manager."""
    if state.status_while_tree_is_down:
        return state.status_while_tree_is_down
    if not state.member_states:
        running = "running, with jobs alone" if state.has_jobs else "running, without members"
        return "balancer starting" if state.is_waiting_for_balancer else running
    states = state.member_states
    serving, drained, failed, stopped = map(states.count, (_is_serving, _is_drained, _is_failed, _is_stopped))
    parts = [f"{serving}/{len(states) - stopped} members serving"]
    parts += [f"{drained} drained"] if drained else []
    parts += [f"{failed} failed"] if failed else []
    done = sum(states.get(name) is MemberState.STOPPED for name in state.completed_members)
    parts += [f"{stopped - done} stopped"] if stopped > done else []
    parts += [f"{done} done"] if done else []
    if blocked := _find_blocked_members(state):
        parts.append(f"{len(blocked)} waiting for {' and '.join(sorted(set(blocked.values())))}")
    return ", ".join(parts)


def _is_serving(state: MemberState) -> bool:
    return state is MemberState.SERVING


def _is_drained(state: MemberState) -> bool:
    return state is MemberState.DRAINED


def _is_failed(state: MemberState) -> bool:
    return state is MemberState.FAILED


def _is_stopped(state: MemberState) -> bool:
    return state is MemberState.STOPPED


def _has_ended(state: MemberState) -> bool:
    return state in TERMINAL_STATES


def _is_unsettled(state: MemberState) -> bool:
    return state not in HEALTHY_STATES and state not in TERMINAL_STATES


def _update_names(before: frozenset[str], reported: Iterable[str], included: AbstractSet[str]) -> frozenset[str]:
    """Return a set that has, of the reported names, only the included ones. It is copied only if it changes."""
    toggled = {name for name in reported if (name in before) != (name in included)}
    return before ^ toggled if toggled else before


def _find_blocked_members(state: ReadinessState) -> dict[str, str]:
    """Return the members that cannot start without an operator, each with the dependency that blocks it.

    Such a dependency is an agent that has ended for good.
    """
    if not state.agents_awaiting_dependencies or not state.member_states.count(_has_ended):
        return {}
    waiting = [agent for agent in state.agents if agent.agent_type in state.agents_awaiting_dependencies]
    by_type = {agent.agent_type: agent for agent in state.agents}
    causes: dict[str, str] = {}
    count = -1
    while count < len(causes):
        count = len(causes)
        for agent in waiting:
            for name, condition in agent.depends_on:
                if name in causes or (
                    name in by_type and _has_failed_dependency_condition(state, by_type[name], condition)
                ):
                    causes.setdefault(agent.agent_type, causes.get(name, name))
    return {
        member: cause
        for name, cause in causes.items()
        for member in by_type[name].members
        if state.member_states.get(member) is MemberState.PENDING
    }


def _has_failed_dependency_condition(state: ReadinessState, agent: AgentSpec, condition: Condition) -> bool:
    """Return whether a member of an agent has ended for good without meeting a dependency condition."""
    return any(
        state.member_states.get(name) in TERMINAL_STATES
        and (condition is Condition.SERVING or name not in state.completed_members)
        for name in agent.members
    )


def compute_max_startup_s(spec: ClusterSpec) -> float:
    """Return the longest time that members may take to start, including the time that agents wait for others."""
    members = sum(len(agent.members) for agent in _list_agents_with_members(spec))
    return _compute_critical_path_s(spec, lambda agent: agent.startup_deadline_s) + math.floor(
        STARTUP_ALLOWANCE_PER_MEMBER_S * members
    )


def compute_max_member_stop_s(spec: ClusterSpec) -> float:
    """Return the longest time that members may take to end at a shutdown, where agents may stop one after another."""

    def compute_duration_s(agent: AgentSpec) -> float:
        if agent.shutdown_action is ShutdownAction.NONE:
            return 0.0
        deadline_s = spec.shutdown_deadline_s if agent.stop.deadline_s is None else agent.stop.deadline_s
        return agent.stop.drain_s + deadline_s

    return _compute_critical_path_s(spec, compute_duration_s)


def compute_max_shutdown_s(spec: ClusterSpec) -> float:
    """Return the longest time that a shutdown may take, for the members and for the tree itself."""
    return compute_max_member_stop_s(spec) + compute_tree_stop_s(spec)


def compute_tree_stop_s(spec: ClusterSpec) -> float:
    """Return the time that the tree itself needs to stop, from the number of its agents and members."""
    agents = _list_agents_with_members(spec)
    return math.floor(
        STOP_TIME_PER_AGENT_S * len(agents) + STOP_TIME_PER_MEMBER_S * sum(len(agent.members) for agent in agents)
    )


def _compute_critical_path_s(spec: ClusterSpec, compute_duration_s: Callable[[AgentSpec], float]) -> float:
    agents = {agent.agent_type: agent for agent in _list_agents_with_members(spec)}
    graph = {name: [other for other, _ in agent.depends_on if other in agents] for name, agent in agents.items()}
    ends: dict[str, float] = {}
    sorter = TopologicalSorter(graph)
    with suppress(CycleError):
        sorter.prepare()
    while ready := sorter.get_ready():
        for name in ready:
            ends[name] = compute_duration_s(agents[name]) + max((ends[other] for other in graph[name]), default=0.0)
        sorter.done(*ready)
    # Agents in or behind a circle of dependencies count one after another.
    return max(ends.values(), default=0.0) + sum(compute_duration_s(agents[name]) for name in agents.keys() - ends)


def _list_agents_with_members(spec: ClusterSpec) -> list[AgentSpec]:
    return [agent for agent in spec.agents if not agent.is_builtin_balancer]


def _has_jobs(spec: ClusterSpec) -> bool:
    return any(agent.job is not None for agent in spec.agents)


def list_service_members(agents: Iterable[AgentSpec]) -> list[str]:
    """Return the names of the members that are meant to serve: all but those of jobs."""
    return [name for agent in agents if not agent.is_builtin_balancer and agent.job is None for name in agent.members]


def _apply_spec(state: ReadinessState, spec: ClusterSpec) -> ReadinessState:
    """Return the state with the members of a new specification, of which the new ones are pending."""
    gone, come = list_unshared_agents(state.agents, spec.agents)
    names = list_service_members(come)
    members = state.member_states.with_entries(
        {name: MemberState.PENDING for name in names if name not in state.member_states}
    )
    removed = set(list_service_members(gone)).difference(names)
    for name in removed:
        members = members.remove_entry(name)
    return replace(state, member_states=members, agents=spec.agents, has_jobs=_has_jobs(spec))


def _ping_root_if_due(state: ReadinessState, now: float) -> ReadinessTransition:
    if state.watchdog_interval_s is None or now < state.next_ping_at:
        return state, ()
    return replace(state, is_root_ping_pending=True, next_ping_at=now + state.watchdog_interval_s), (PingRoot(),)


def _notify_service_manager(state: ReadinessState, now: float) -> ReadinessTransition:
    """Tell the service manager once that the cluster has started, and later of each change of status."""
    blocked = _find_blocked_members(state)
    settled = state.member_states.count(_is_unsettled) == len(blocked)
    complete = settled and not state.is_waiting_for_balancer
    if (
        not state.has_announced_ready
        and not state.status_while_tree_is_down
        and (complete or now >= state.startup_deadline)
    ):
        return _announce_ready(state, now)
    status = format_status(state)
    if status == state.last_sent_status_text or now < state.status_sent_at + MIN_STATUS_INTERVAL_S:
        return state, ()
    return replace(state, last_sent_status_text=status, status_sent_at=now), (NotifyStatus(status=status),)


def _announce_ready(state: ReadinessState, now: float) -> ReadinessTransition:
    status = format_status(state)
    return replace(state, has_announced_ready=True, last_sent_status_text=status, status_sent_at=now), (
        AnnounceReady(status=status),
    )
