"""The prober: it checks the health of all members from outside, and tells their supervisors of each change.

It decides nothing. When `core/member/lifecycle.py` has started a process, its supervisor sends `WatchMember`.
`_watch_member` hands that to the probes of `adapters/health/`, which all run on one loop, in a thread beside the
actor's. Their reports come back through a queue, and `_send_reports` sends each supervisor a `HealthUpdate`.

The supervisor registers a member that serves. Read `actors/registry/registry_actor.py` next.
"""

from __future__ import annotations

import asyncio
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.messages.hosts import ForwardedReply
from quaestor_actors.actors.messages.maintenance import RunningCallsReply
from quaestor_actors.actors.messages.prober import (
    CountRunningCalls,
    HealthUpdate,
    MemberHealthChanged,
    MemberIdle,
    PingProber,
    ProbePlan,
    StartProber,
    UnwatchAgent,
    UnwatchMember,
    WatchAgent,
    WatchIdleness,
    WatchMember,
)
from quaestor_actors.actors.messages.supervision import CarriedActorAddress, StopActor
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import Credentials
from quaestor_actors.adapters.connections.tls import load_channel_credentials
from quaestor_actors.adapters.health.grpc_health import HealthReport, HealthTarget, HealthTiming, HealthWatch
from quaestor_actors.adapters.health.idleness import IDLE_DETAIL, IdlenessPoller, IdlenessTarget, count_running_requests
from quaestor_actors.adapters.health.plain_probes import PlainProbes, PlainTarget
from quaestor_actors.adapters.machine.descriptors import PollableQueue
from quaestor_actors.adapters.records.counter_file import MetricCounterFile, remove_agent_counters
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member.state import to_member_id
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.metrics.counter_files import PROBE_LATENCY_BUCKETS, name_probe_file
from quaestor_actors.core.probe import ProbeKind

Key = tuple[str, int]
"""A member's id and incarnation. So a late report about one process is never taken for the next."""
Probes = HealthWatch[Key] | PlainProbes[Key]
Report = HealthReport[Key] | MemberIdle | ForwardedReply | BaseException
"""What the loop posts to the actor."""

_UNKNOWN_HEALTH_HINT = "let it answer health checks, or set `probe: tcp`"


@dataclass(slots=True)
class _Member:
    request: WatchMember
    probes: Probes
    last_change: MemberHealthChanged | None = None

    @property
    def key(self) -> Key:
        return self.request.member_id, self.request.incarnation


@dataclass(slots=True)
class _Agent:
    supervisor: CarriedActorAddress
    members: dict[str, _Member] = field(default_factory=dict)
    counters: MetricCounterFile | None = None
    """The durations of its checks, from the first one on. Only the loop uses this."""


class ProberActor(ProcessActor):
    _idleness_watch: IdlenessPoller[Key]
    _directory: Path

    def __init__(self) -> None:
        super().__init__()
        self._reports: PollableQueue[Report] = self.env.create_adapter(PollableQueue)
        self._loop = self.env.create_adapter(LoopThread, name="prober", on_crash=self._reports.post)
        self._agents: dict[str, _Agent] = {}
        self._health_watches: WeakValueDictionary[HealthTiming, HealthWatch[Key]] = WeakValueDictionary()
        """For gRPC. Members with the same timing share connections and limits."""
        self._plain_probes: PlainProbes[Key] | None = None

    def receive(self, message: Any, sender: ActorAddress) -> None:  # noqa: C901 - a table
        match message:
            case StartProber():
                self._start(message, sender)
            case WatchAgent():
                self._watch_agent(message, sender)
            case WatchMember():
                self._watch_member(message)
            case WatchIdleness():
                self._watch_idleness(message)
            case PingProber():
                supervisor = CarriedActorAddress(carrier_address=sender, name=message.supervisor)
                self.send(supervisor, HealthUpdate(prober_incarnation=self.identity.incarnation))
            case CountRunningCalls():
                self._loop.post(partial(self._start_counting, message))
            case UnwatchMember():
                key = message.member_id, message.incarnation
                self._loop.post(lambda: self._idleness_watch.remove(key))
                if (member := self._find_member(key)) is not None:
                    self._unwatch_member(member)
            case UnwatchAgent():
                self._unwatch_agent(message, sender)
            case StopActor():
                self._loop.stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _start(self, message: StartProber, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._directory = message.directory
        self.watch(self._reports.fd, self._send_reports)
        self._loop.start()
        self._idleness_watch = self.env.create_adapter(IdlenessPoller, loop=self._loop, on_idle=self._on_idle)
        self.report_ready()

    # From a supervisor to the probes

    def _watch_member(self, request: WatchMember) -> None:
        members = self._agents[MemberName.parse(request.member_id).agent].members
        if (before := members.get(request.member_id)) is not None:
            if before.request == request:
                return
            self._unwatch_member(before)
        probes = self._get_probes(request.plan)
        member = members[request.member_id] = _Member(request, probes)
        if isinstance(probes, PlainProbes):
            self._loop.post(partial(probes.add, member.key, _build_plain_target(request)))
        else:
            self._loop.post(partial(probes.add, member.key, _build_grpc_target(request)))

    def _unwatch_member(self, member: _Member) -> None:
        member_id = member.request.member_id
        del self._agents[MemberName.parse(member_id).agent].members[member_id]
        self._loop.post(partial(member.probes.remove, member.key))

    def _get_probes(self, plan: ProbePlan) -> Probes:
        if plan.probe.kind is not ProbeKind.GRPC:
            if self._plain_probes is None:
                self._plain_probes = self.env.create_adapter(
                    PlainProbes, loop=self._loop, on_report=self._reports.post, on_check=self._on_check
                )
            return self._plain_probes
        timing = HealthTiming(
            response_timeout_s=plan.timeout_s,
            heartbeat_interval_s=plan.interval_s,
            poll_interval_s=min(1.0, plan.interval_s),
        )
        if (watch := self._health_watches.get(timing)) is None:
            watch = self._health_watches[timing] = self.env.create_adapter(
                HealthWatch, loop=self._loop, timing=timing, on_report=self._reports.post, on_check=self._on_check
            )
        return watch

    def _watch_idleness(self, request: WatchIdleness) -> None:
        """Report once when a member has no running calls, so that it can be stopped."""
        key, target = (request.member_id, request.incarnation), _build_idleness_target(request)
        self._loop.post(lambda: self._idleness_watch.add(key, target))

    # From the probes to the supervisors

    def _send_reports(self) -> None:
        changes: dict[str, list[MemberHealthChanged]] = {}
        idle: dict[str, list[MemberIdle]] = {}
        for report in self._reports.drain():
            match report:
                case HealthReport():
                    if (member := self._find_member(report.key)) is not None:
                        member.last_change = change = _describe(report)
                        changes.setdefault(MemberName.parse(change.member_id).agent, []).append(change)
                case MemberIdle():
                    idle.setdefault(MemberName.parse(report.member_id).agent, []).append(report)
                case ForwardedReply():
                    self.send(self.parent, report)
                case _:
                    raise report
        for name in changes.keys() | idle.keys():
            self._send_update(name, changes.get(name, []), idle.get(name, []))

    def _send_update(self, name: str, changes: list[MemberHealthChanged], idle: list[MemberIdle]) -> None:
        if (changes or idle) and name in self._agents:
            incarnation = self.identity.incarnation
            update = HealthUpdate(prober_incarnation=incarnation, changes=tuple(changes), idle_members=tuple(idle))
            self.send(self._agents[name].supervisor, update)

    def _find_member(self, key: Key) -> _Member | None:
        member_id, _ = key
        agent = self._agents.get(MemberName.parse(member_id).agent)
        member = None if agent is None else agent.members.get(member_id)
        return member if member is not None and member.key == key else None

    # Supervisors come and go

    def _watch_agent(self, message: WatchAgent, sender: ActorAddress) -> None:
        """Replace all members of an agent. So the prober and the supervisor agree again after either has restarted."""
        supervisor = CarriedActorAddress(carrier_address=sender, name=message.supervisor)
        agent = self._agents.setdefault(message.agent, _Agent(supervisor))
        agent.supervisor = supervisor
        wanted = {request.member_id for request in message.members}
        for member_id, member in list(agent.members.items()):
            if member_id not in wanted:
                self._unwatch_member(member)
        for request in message.members:
            self._watch_member(request)
        # A new supervisor does not know the reports to its predecessor.
        known = [member.last_change for member in agent.members.values() if member.last_change is not None]
        self._send_update(message.agent, known, [])

    def _unwatch_agent(self, message: UnwatchAgent, sender: ActorAddress) -> None:
        agent = self._agents.get(message.agent)
        # The last message of a dead carrier may arrive after the first of the next one.
        if agent is None or agent.supervisor.carrier_address != sender:
            return
        for member in list(agent.members.values()):
            self._unwatch_member(member)
        del self._agents[message.agent]
        self._loop.post(partial(self._close_counters, agent, message))

    # These run on the loop

    def _on_idle(self, key: Key, detail: str) -> None:
        idle = MemberIdle(member_id=key[0], incarnation=key[1], detail=detail, is_observed=detail == IDLE_DETAIL)
        self._reports.post(idle)

    def _on_check(self, key: Key, duration_s: float) -> None:
        name = MemberName.parse(key[0]).agent
        if (agent := self._agents.get(name)) is None:
            return
        if agent.counters is None:
            agent.counters = MetricCounterFile(self._directory / name_probe_file(name))
        agent.counters.add_duration(PROBE_LATENCY_BUCKETS, duration_s)

    def _close_counters(self, agent: _Agent, message: UnwatchAgent) -> None:
        if agent.counters is None:
            return
        agent.counters.close()
        if message.is_removed and message.agent not in self._agents:
            # A last check may have written the file again after the supervisor removed it.
            remove_agent_counters(self._directory, message.agent)

    def _start_counting(self, request: CountRunningCalls) -> None:
        self._loop.spawn(self._count_calls(request))

    async def _count_calls(self, request: CountRunningCalls) -> None:
        members = request.members
        counts = await asyncio.gather(*(count_running_requests(_build_idleness_target(each)) for each in members))
        calls = tuple((each.member_id, count) for each, count in zip(members, counts, strict=True) if count is not None)
        reply = RunningCallsReply(request_id=request.request_id, calls=calls)
        self._reports.post(ForwardedReply(reply=reply, reply_to=request.reply_to))


def _describe(report: HealthReport[Key]) -> MemberHealthChanged:
    member_id, incarnation = report.key
    detail = f"{report.detail}; {_UNKNOWN_HEALTH_HINT}" if report.is_unknown else report.detail
    return MemberHealthChanged(member_id=member_id, incarnation=incarnation, health=report.health, detail=detail)


def _build_grpc_target(request: WatchMember) -> HealthTarget:
    plan, address = request.plan, join_address(request.plan.host_name, request.port)
    return HealthTarget(
        address=address, service_names=plan.service_names, credentials=_build_credentials(plan), process=request.process
    )


def _build_idleness_target(request: WatchIdleness) -> IdlenessTarget:
    plan, address = request.plan, join_address(request.plan.host_name, request.port)
    return IdlenessTarget(
        address=address, service_names=plan.service_names, credentials=_build_credentials(plan), delay_s=request.delay_s
    )


def _build_credentials(plan: ProbePlan) -> Credentials | None:
    return partial(load_channel_credentials, **asdict(plan.tls)) if plan.use_tls else None


def _build_plain_target(request: WatchMember) -> PlainTarget:
    plan = request.plan
    return PlainTarget(
        probe_spec=plan.probe,
        host_name=plan.host_name,
        port=request.port,
        interval_s=plan.interval_s,
        timeout_s=plan.timeout_s,
        environment=dict(plan.environment),
        working_directory=plan.working_directory,
        links=plan.links,
        use_tls=plan.use_tls,
        tls=plan.tls,
        process=request.process,
        member_number=MemberName.parse(to_member_id(request.member_id)).number,
        member_value=request.member_value,
    )
