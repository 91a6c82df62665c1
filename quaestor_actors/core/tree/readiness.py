"""Decides what the launcher tells systemd: that the cluster has started, its status, and that it is alive.

The cluster has started when the balancer and all members that should serve are serving. systemd would kill a launcher
that waited for ever. So after the longest start-up deadline the cluster counts as started anyway, if the tree runs, and
the status shows what is missing. Members whose dependency has ended for good are not waited for at all.

The watchdog is fed only when the root answers, because a launcher is useless if its tree hangs.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from typing import assert_never

from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.member.state import HEALTHY_STATES, TERMINAL_STATES
from quaestor_actors.core.shared_agents import list_unshared_agents
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, Condition, ShutdownAction
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.drafts import draft, draftable, freeze

TREE_START_ALLOWANCE_S = 5.0
"""Until the first members begin to start."""
START_TIME_PER_MEMBER_S = 0.2
"""Beyond their deadlines, because many of them wait for a CPU."""
STOP_TIME_PER_AGENT_S = 0.1
STOP_TIME_PER_MEMBER_S = 0.02
MIN_STATUS_INTERVAL_S = 1.0
"""systemd sends each status to all of its clients."""


@draftable
class ReadinessState:
    """Times are monotonic seconds."""

    agents: tuple[AgentSpec, ...]
    has_jobs: bool
    members: ChunkedMap[MemberState]
    """Those that are meant to serve."""
    completed: frozenset[str] = frozenset()
    resting: frozenset[str] = frozenset()
    waiting: frozenset[str] = frozenset()
    """The agents that wait for their dependencies."""
    awaits_balancer: bool
    outage: str = "starting the tree"
    """The status while the tree does not run, or else empty."""
    startup_deadline: float
    has_announced_ready: bool = False
    status_sent: str = ""
    status_sent_at: float
    watchdog_interval_s: float | None
    next_ping_at: float
    awaits_answer: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatesChanged:
    states: Mapping[str, MemberState]
    completed: frozenset[str] = frozenset()
    """Among `states`, like the next."""
    resting: frozenset[str] = frozenset()
    gone: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class WaitsChanged:
    """Some agents have begun or ceased to wait for their dependencies."""

    is_waiting: Mapping[str, bool]


@dataclass(frozen=True, slots=True)
class BalancerStarted:
    pass


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeLost:
    """The actor system or the root will be replaced, while the members keep running."""

    part: str
    how: str = "ended unexpectedly"


@dataclass(frozen=True, slots=True)
class RootMessageReceived:
    """Any message answers a ping."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadCompleted:
    spec: ClusterSpec


@dataclass(frozen=True, slots=True)
class TimePassed:
    """Due at `find_next_deadline`. An early one does no harm."""


Event = (
    MemberStatesChanged | WaitsChanged | BalancerStarted | TreeLost | RootMessageReceived | ReloadCompleted | TimePassed
)


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnounceReady:
    """The start or the reload is complete."""

    status: str


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifyStatus:
    status: str


@dataclass(frozen=True, slots=True)
class PingRoot:
    pass


@dataclass(frozen=True, slots=True)
class FeedWatchdog:
    pass


Effect = AnnounceReady | NotifyStatus | PingRoot | FeedWatchdog


def create_readiness(spec: ClusterSpec, *, now: float, watchdog_interval_s: float | None) -> ReadinessState:
    return ReadinessState(
        agents=spec.agents,
        has_jobs=_has_jobs(spec),
        members=ChunkedMap(dict.fromkeys(list_service_members(spec.agents), MemberState.PENDING)),
        awaits_balancer=spec.balancer is not None,
        startup_deadline=now + TREE_START_ALLOWANCE_S + compute_max_startup_s(spec),
        # The first status is sent at once.
        status_sent_at=now - MIN_STATUS_INTERVAL_S,
        watchdog_interval_s=watchdog_interval_s,
        next_ping_at=now,
    )


def decide_readiness(before: ReadinessState, event: Event, now: float) -> tuple[ReadinessState, tuple[Effect, ...]]:
    step = _Transition(before, now)
    step.handle(event)
    step.notify(is_reloaded=isinstance(event, ReloadCompleted))
    return freeze(step.state, before), tuple(step.effects)


class _Transition:
    def __init__(self, before: ReadinessState, now: float) -> None:
        self.state = draft(before)
        self.effects: list[Effect] = []
        self.now = now

    def handle(self, event: Event) -> None:
        state = self.state
        match event:
            case MemberStatesChanged():
                known = {name: each for name, each in event.states.items() if name in state.members}
                state.members = state.members.with_entries(known)
                completed = event.completed.difference(event.gone)
                state.completed = _update_names(state.completed, (*event.states, *event.gone), completed)
                state.resting = _update_names(state.resting, (*event.states, *event.gone), event.resting)
            case WaitsChanged():
                waiting = {name for name, is_waiting in event.is_waiting.items() if is_waiting}
                state.waiting = _update_names(state.waiting, event.is_waiting, waiting)
            case BalancerStarted():
                state.awaits_balancer = False
            case TreeLost():
                state.outage = f"the {event.part} {event.how}: starting the tree again"
            case RootMessageReceived():
                if state.awaits_answer:
                    self.effects.append(FeedWatchdog())
                state.awaits_answer, state.outage = False, ""
            case ReloadCompleted():
                self.reconfigure(event.spec)
            case TimePassed():
                if state.watchdog_interval_s is not None and self.now >= state.next_ping_at:
                    state.awaits_answer, state.next_ping_at = True, self.now + state.watchdog_interval_s
                    self.effects.append(PingRoot())
            case _:
                assert_never(event)

    def reconfigure(self, spec: ClusterSpec) -> None:
        state = self.state
        old, new = map(list_service_members, list_unshared_agents(state.agents, spec.agents))
        added = {name: MemberState.PENDING for name in new if name not in state.members}
        state.members = state.members.with_entries(added)
        for name in set(old).difference(new):
            state.members = state.members.remove_entry(name)
        state.agents, state.has_jobs = spec.agents, _has_jobs(spec)

    def notify(self, *, is_reloaded: bool) -> None:
        state, status = self.state, format_status(self.state)
        is_ready = is_reloaded if state.has_announced_ready else _has_started(state, self.now)
        if is_ready:
            state.has_announced_ready = True
            self.effects.append(AnnounceReady(status=status))
        elif status != state.status_sent and self.now >= state.status_sent_at + MIN_STATUS_INTERVAL_S:
            self.effects.append(NotifyStatus(status=status))
        else:
            return
        state.status_sent, state.status_sent_at = status, self.now


def _has_started(state: ReadinessState, now: float) -> bool:
    is_complete = state.members.count(_is_unsettled) == len(_find_blocked(state)) and not state.awaits_balancer
    return not state.outage and (is_complete or now >= state.startup_deadline)


def find_next_deadline(state: ReadinessState) -> float | None:
    times = [] if state.has_announced_ready or state.outage else [state.startup_deadline]
    if state.watchdog_interval_s is not None:
        times.append(state.next_ping_at)
    if format_status(state) != state.status_sent:
        times.append(state.status_sent_at + MIN_STATUS_INTERVAL_S)
    return min(times, default=None)


def format_status(state: ReadinessState) -> str:
    if state.outage:
        return state.outage
    if not (members := state.members):
        running = "running, with jobs alone" if state.has_jobs else "running, without members"
        return "balancer starting" if state.awaits_balancer else running
    serving, drained, failed, stopped = map(members.count, (_is_serving, _is_drained, _is_failed, _is_stopped))
    done = sum(members.get(name) is MemberState.STOPPED for name in state.completed)
    resting = sum(name in members for name in state.resting)
    others = {
        "drained": drained,
        "failed": failed,
        "stopped": stopped - done - resting,
        "resting": resting,
        "done": done,
    }
    parts = [f"{serving}/{len(members) - stopped} members serving"]
    parts += [f"{count} {label}" for label, count in others.items() if count]
    if blocked := _find_blocked(state):
        parts.append(f"{len(blocked)} waiting for {' and '.join(sorted(set(blocked.values())))}")
    return ", ".join(parts)


def _find_blocked(state: ReadinessState) -> dict[str, str]:
    """Return the members that cannot start without an operator, each with the dependency that has ended for good."""
    if not state.waiting or not state.members.count(_has_ended):
        return {}
    waiting = [agent for agent in state.agents if agent.agent_type in state.waiting]
    agents = {agent.agent_type: agent for agent in state.agents}
    causes: dict[str, str] = {}
    count = -1
    while count < len(causes):
        count = len(causes)
        for agent in waiting:
            for name, condition in agent.depends_on:
                if name in causes or (name in agents and _cannot_meet(state, agents[name], condition)):
                    causes.setdefault(agent.agent_type, causes.get(name, name))
    return {
        member: cause
        for name, cause in causes.items()
        for member in agents[name].members
        if state.members.get(member) is MemberState.PENDING
    }


def _cannot_meet(state: ReadinessState, agent: AgentSpec, condition: Condition) -> bool:
    ended = (name for name in agent.members if state.members.get(name) in TERMINAL_STATES and name not in state.resting)
    return any(condition is Condition.SERVING or name not in state.completed for name in ended)


def _has_jobs(spec: ClusterSpec) -> bool:
    return any(agent.job is not None for agent in spec.agents)


def list_service_members(agents: Iterable[AgentSpec]) -> list[str]:
    """Return the names of the members that are meant to serve: all but those of jobs."""
    return [name for agent in agents if not agent.is_builtin_balancer and agent.job is None for name in agent.members]


def _update_names(before: frozenset[str], reported: Iterable[str], included: AbstractSet[str]) -> frozenset[str]:
    """Return a set that has, of the reported names, only the included ones. It is copied only if it changes."""
    toggled = {name for name in reported if (name in before) != (name in included)}
    return before ^ toggled if toggled else before


# `ChunkedMap` caches its counts by function, so these cannot be lambdas.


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


# How long a start and a stop may take, where agents wait for each other


def compute_max_startup_s(spec: ClusterSpec) -> float:
    members = sum(len(agent.members) for agent in _list_agents_with_members(spec))
    margin_s = math.floor(START_TIME_PER_MEMBER_S * members)
    return _compute_critical_path_s(spec, lambda agent: agent.startup_deadline_s) + margin_s


def compute_max_shutdown_s(spec: ClusterSpec) -> float:
    return compute_max_member_stop_s(spec) + compute_tree_stop_s(spec)


def compute_max_member_stop_s(spec: ClusterSpec) -> float:
    def compute_duration_s(agent: AgentSpec) -> float:
        if agent.shutdown_action is ShutdownAction.NONE:
            return 0.0
        deadline_s = spec.shutdown_deadline_s if agent.stop.deadline_s is None else agent.stop.deadline_s
        return agent.stop.drain_s + deadline_s

    return _compute_critical_path_s(spec, compute_duration_s)


def compute_tree_stop_s(spec: ClusterSpec) -> float:
    agents = _list_agents_with_members(spec)
    members = sum(len(agent.members) for agent in agents)
    return math.floor(STOP_TIME_PER_AGENT_S * len(agents) + STOP_TIME_PER_MEMBER_S * members)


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
