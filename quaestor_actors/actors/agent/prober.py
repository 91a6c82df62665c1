"""The prober actor, which checks the health of all members and reports changes to their supervisors."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import ProcessActor
from quaestor_actors.actors.messages.host_drain import RunningCallsReply
from quaestor_actors.actors.messages.hosts import ForwardedReply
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
from quaestor_actors.adapters.connections.tls import load_channel_credentials
from quaestor_actors.adapters.health.grpc_health import HealthReport, HealthTarget, HealthTiming, HealthWatch
from quaestor_actors.adapters.health.idleness import IDLE_DETAIL, IdlenessPoller, IdlenessTarget, count_running_requests
from quaestor_actors.adapters.health.plain_probes import NonGrpcHealthChecker, NonGrpcProbeTarget
from quaestor_actors.adapters.machine.mailbox import PollableQueue
from quaestor_actors.adapters.records.counter_file import MetricCounterFile, remove_counter_files_of_agent
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member.state import to_member_id
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.metrics.counter_files import PROBE_LATENCY_BUCKETS, build_probe_counter_file_name
from quaestor_actors.core.probe import ProbeKind

ProbeTarget = tuple[str, int]
"""The member id and incarnation that identify a process whose health is checked."""

_UNKNOWN_HEALTH_HINT = "let it answer health checks, or set `probe: tcp`"

ProbeReport = HealthReport[ProbeTarget] | MemberIdle | ForwardedReply | BaseException


@dataclass(slots=True, kw_only=True)
class _WatchedMember:
    """A member whose health the prober watches."""

    watch_request: WatchMember
    probes: HealthWatch[ProbeTarget] | NonGrpcHealthChecker[ProbeTarget]
    last_health: MemberHealthChanged | None = None
    """The last health change that was reported for the member."""

    @property
    def member_id_and_incarnation(self) -> ProbeTarget:
        return self.watch_request.member_id, self.watch_request.incarnation


@dataclass(slots=True, kw_only=True)
class _WatchedAgent:
    """Everything that the prober keeps of one agent."""

    supervisor: CarriedActorAddress
    members: dict[str, _WatchedMember] = field(default_factory=dict)
    check_counters: MetricCounterFile | None = None
    """The metrics file for the durations of its health checks, from the first one on.

    Only the background thread uses it.
    """


class ProberActor(ProcessActor):
    """The actor that runs the health checks of all members, on one background thread.

    The probes are in `adapters.health`.
    """

    _idleness_watch: IdlenessPoller[ProbeTarget]
    _metrics_directory: Path

    def __init__(self) -> None:
        """Create the prober, which stays idle until it receives `StartProber`."""
        super().__init__()
        self._reports: PollableQueue[ProbeReport] = self.env.create_adapter(PollableQueue)
        self._event_loop_thread = self.env.create_adapter(LoopThread, name="prober", on_crash=self._reports.post)
        self._agents: dict[str, _WatchedAgent] = {}
        self._health_watches: WeakValueDictionary[HealthTiming, HealthWatch[ProbeTarget]] = WeakValueDictionary()
        """The gRPC health watchers, one for each combination of timeout and intervals that a member has.

        Members with the same timing share connections and limits.
        """
        self._non_grpc_probes: NonGrpcHealthChecker[ProbeTarget] | None = None

    def receive(self, message: Any, sender: ActorAddress) -> None:  # noqa: C901 - a table
        """Handle the messages of the root and of supervisors."""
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
                self._event_loop_thread.post(partial(self._begin_counting_calls, message))
            case UnwatchMember(member_id=member_id, incarnation=incarnation):
                self._event_loop_thread.post(lambda: self._idleness_watch.remove((member_id, incarnation)))
                if (watched := self._find_member((member_id, incarnation))) is not None:
                    self._unwatch_member(watched)
            case UnwatchAgent():
                self._unwatch_agent(message, sender)
            case StopActor():
                self._event_loop_thread.stop()
                self.finish()
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _start(self, message: StartProber, sender: ActorAddress) -> None:
        self.begin(message.identity, sender)
        self._metrics_directory = message.directory
        self.watch(self._reports.fd, self._send_reports)
        self._event_loop_thread.start()
        self._idleness_watch = self.env.create_adapter(
            IdlenessPoller, loop=self._event_loop_thread, on_idle=self._report_idle
        )
        self.report_ready()

    # Members

    def _watch_agent(self, message: WatchAgent, sender: ActorAddress) -> None:
        supervisor = CarriedActorAddress(carrier_address=sender, name=message.supervisor)
        agent = self._agents.setdefault(message.agent, _WatchedAgent(supervisor=supervisor))
        agent.supervisor = supervisor
        wanted = {each.member_id for each in message.members}
        for name, watched in list(agent.members.items()):
            if name not in wanted:
                self._unwatch_member(watched)
        for each in message.members:
            self._watch_member(each)
        # A new supervisor does not know the reports to its predecessor.
        known = (each.last_health for each in agent.members.values())
        self._report_to_supervisor(message.agent, [each for each in known if each is not None], [])

    def _unwatch_agent(self, message: UnwatchAgent, sender: ActorAddress) -> None:
        agent = self._agents.get(message.agent)
        # The last message of a dead carrier may arrive after the first of the next one.
        if agent is None or agent.supervisor.carrier_address != sender:
            return
        for watched in list(agent.members.values()):
            self._unwatch_member(watched)
        del self._agents[message.agent]
        self._event_loop_thread.post(partial(self._close_check_counters, agent, message))

    def _close_check_counters(self, agent: _WatchedAgent, message: UnwatchAgent) -> None:
        if agent.check_counters is None:
            return
        agent.check_counters.close()
        if message.is_removed_for_good and message.agent not in self._agents:
            # A last check may have written the file again after the supervisor removed it.
            remove_counter_files_of_agent(self._metrics_directory, message.agent)

    def _find_member(self, target: ProbeTarget) -> _WatchedMember | None:
        agent = self._agents.get(MemberName.parse(target[0]).agent)
        watched = None if agent is None else agent.members.get(target[0])
        return watched if watched is not None and watched.member_id_and_incarnation == target else None

    def _watch_member(self, request: WatchMember) -> None:
        members = self._agents[MemberName.parse(request.member_id).agent].members
        if (before := members.get(request.member_id)) is not None:
            if before.watch_request == request:
                return
            self._unwatch_member(before)
        probes = self._select_probes(request.plan)
        watched = members[request.member_id] = _WatchedMember(watch_request=request, probes=probes)
        self._event_loop_thread.post(_build_start_watch_callback(probes, watched.member_id_and_incarnation, request))

    def _unwatch_member(self, watched: _WatchedMember) -> None:
        member_id = watched.watch_request.member_id
        del self._agents[MemberName.parse(member_id).agent].members[member_id]
        self._event_loop_thread.post(partial(watched.probes.remove, watched.member_id_and_incarnation))

    def _select_probes(self, plan: ProbePlan) -> HealthWatch[ProbeTarget] | NonGrpcHealthChecker[ProbeTarget]:
        if plan.probe.kind is not ProbeKind.GRPC:
            if self._non_grpc_probes is None:
                self._non_grpc_probes = self.env.create_adapter(
                    NonGrpcHealthChecker,
                    loop=self._event_loop_thread,
                    on_report=self._reports.post,
                    on_check=self._record_check_duration,
                )
            return self._non_grpc_probes
        timing = HealthTiming(
            response_timeout_s=plan.timeout_s,
            heartbeat_interval_s=plan.interval_s,
            poll_interval_s=min(1.0, plan.interval_s),
        )
        if (watch := self._health_watches.get(timing)) is None:
            watch = self._health_watches[timing] = self.env.create_adapter(
                HealthWatch,
                loop=self._event_loop_thread,
                timing=timing,
                on_report=self._reports.post,
                on_check=self._record_check_duration,
            )
        return watch

    def _record_check_duration(self, target: ProbeTarget, duration_s: float) -> None:
        """Add a health check's duration to its agent's metrics.

        This runs on the background thread.
        """
        name = MemberName.parse(target[0]).agent
        if (agent := self._agents.get(name)) is None:
            return
        if agent.check_counters is None:
            agent.check_counters = MetricCounterFile(self._metrics_directory / build_probe_counter_file_name(name))
        agent.check_counters.record_duration_in_histogram(PROBE_LATENCY_BUCKETS, duration_s)

    def _watch_idleness(self, message: WatchIdleness) -> None:
        target, where = (message.member_id, message.incarnation), _build_idleness_target(message)
        self._event_loop_thread.post(lambda: self._idleness_watch.add(target, where))

    def _begin_counting_calls(self, request: CountRunningCalls) -> None:
        self._event_loop_thread.spawn(self._count_running_calls(request))

    async def _count_running_calls(self, request: CountRunningCalls) -> None:
        counts = await asyncio.gather(*(count_running_requests(_build_idleness_target(m)) for m in request.members))
        calls = tuple(
            (m.member_id, count) for m, count in zip(request.members, counts, strict=True) if count is not None
        )
        reply = RunningCallsReply(request_id=request.request_id, calls=calls)
        self._reports.post(ForwardedReply(reply=reply, reply_to=request.reply_to))

    def _report_idle(self, target: ProbeTarget, detail: str) -> None:
        idle = MemberIdle(member_id=target[0], incarnation=target[1], detail=detail, is_observed=detail == IDLE_DETAIL)
        self._reports.post(idle)

    # Reports

    def _send_reports(self) -> None:
        changes: dict[str, list[MemberHealthChanged]] = {}
        idle: dict[str, list[MemberIdle]] = {}
        for report in self._reports.drain():
            if isinstance(report, BaseException):
                raise report
            if isinstance(report, ForwardedReply):
                self.send(self.parent, report)
                continue
            if isinstance(report, MemberIdle):
                idle.setdefault(MemberName.parse(report.member_id).agent, []).append(report)
                continue
            member_id, incarnation = report.key
            if (watched := self._find_member(report.key)) is not None:
                detail = f"{report.detail}; {_UNKNOWN_HEALTH_HINT}" if report.is_unknown else report.detail
                watched.last_health = MemberHealthChanged(
                    member_id=member_id, incarnation=incarnation, health=report.health, detail=detail
                )
                changes.setdefault(MemberName.parse(member_id).agent, []).append(watched.last_health)
        for agent in changes.keys() | idle.keys():
            self._report_to_supervisor(agent, changes.get(agent, []), idle.get(agent, []))

    def _report_to_supervisor(self, agent: str, changes: list[MemberHealthChanged], idle: list[MemberIdle]) -> None:
        if (changes or idle) and agent in self._agents:
            update = HealthUpdate(
                prober_incarnation=self.identity.incarnation, changes=tuple(changes), idle_members=tuple(idle)
            )
            self.send(self._agents[agent].supervisor, update)


def _build_idleness_target(member: WatchIdleness) -> IdlenessTarget:
    plan = member.plan
    return IdlenessTarget(
        address=join_address(plan.host_name, member.port),
        service_names=plan.service_names,
        credentials=partial(load_channel_credentials, **asdict(plan.tls)) if plan.use_tls else None,
    )


def _build_start_watch_callback(
    probes: HealthWatch[ProbeTarget] | NonGrpcHealthChecker[ProbeTarget], target: ProbeTarget, request: WatchMember
) -> Callable[[], None]:
    """Return a function that the background thread calls to start checking a member's health."""
    plan = request.plan
    if isinstance(probes, NonGrpcHealthChecker):
        plain_target = NonGrpcProbeTarget(
            probe_spec=plan.probe,
            host_name=plan.host_name,
            port=request.port,
            interval_s=plan.interval_s,
            timeout_s=plan.timeout_s,
            environment=dict(plan.environment),
            working_directory=plan.working_directory,
            links=plan.release_symlink_targets,
            use_tls=plan.use_tls,
            tls=plan.tls,
            process=request.process,
            member_number=MemberName.parse(to_member_id(request.member_id)).number,
            member_value=request.member_value,
        )
        return lambda: probes.add(target, plain_target)
    health_target = HealthTarget(
        address=join_address(plan.host_name, request.port),
        service_names=plan.service_names,
        credentials=partial(load_channel_credentials, **asdict(plan.tls)) if plan.use_tls else None,
        process=request.process,
    )
    return lambda: probes.add(target, health_target)
