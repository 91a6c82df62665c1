"""Gets the loads of serving locations by `WatchLoad` and `ReportLoad`, or else by ORCA.

`core/balancing/load_schedule.py` decides which location is watched or polled, and when. This module makes the calls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, assert_never
from weakref import WeakValueDictionary

import grpc
from google.protobuf.message import DecodeError

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import (
    call_with_retry,
    explain_connection_failure,
    to_printable_line,
)
from quaestor_actors.core.balancing.live_view import ServiceKey, get_service_key
from quaestor_actors.core.balancing.load import LoadReport, OrcaLoad, parse_load_report, parse_orca_load
from quaestor_actors.core.balancing.load_schedule import (
    Effect,
    LoadPollResult,
    LoadSchedule,
    MarkLoadUnknown,
    PollLoad,
    ServiceDemand,
    SetWakeUpTimer,
    WatchEndReason,
    WatchLoad,
)
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc, orca_pb2
from quaestor_actors.util.backoff import grow_delay

MIN_READ_INTERVAL_S = 0.002
"""For one stream. Servers with our SDK send at most one report in 5 ms."""
ORCA_METHOD = "/xds.service.orca.v3.OpenRcaService/StreamCoreMetrics"
ORCA_INTERVAL_S = 1
"""A server may have a longer minimum: 30 s in gRPC for Go."""
MAX_ORCA_RETRY_S = 120.0
"""Only UNIMPLEMENTED ends the attempts (gRFC A51)."""

_END_REASONS = {
    grpc.StatusCode.UNIMPLEMENTED: WatchEndReason.UNKNOWN,
    grpc.StatusCode.RESOURCE_EXHAUSTED: WatchEndReason.CROWDED,
    grpc.StatusCode.OUT_OF_RANGE: WatchEndReason.UNMONITORED,
}
_PLAIN_SERVICE = ServiceSpec(name="")


class LoadListener(Protocol):
    """Is called on the loop."""

    def has_unreported_hand_outs(self, registration: Registration) -> bool: ...

    def on_load_requested(self, registration: Registration) -> None:
        """Handle the start of a poll."""

    def on_load_reported(self, registration: Registration, report: LoadReport) -> None:
        """Handle the answer to a poll, or an unchanged report that a watch has repeated."""

    def on_load_pushed(self, registration: Registration, report: LoadReport) -> None:
        """Handle the first report of a watch, or a changed one."""

    def on_load_failed(self, registration: Registration, reason: str) -> None:
        """Handle a poll that has failed or timed out."""

    def on_too_busy(self, registration: Registration, reason: str) -> None:
        """Handle a failed poll of a server that is alive."""

    def on_load_refused(self, registration: Registration, reason: str) -> None:
        """Handle a server that is alive, but does not report its load."""

    def on_orca_reported(self, registration: Registration, load: OrcaLoad | None) -> None:
        """Handle a report of a server that refuses the others. None means that its stream has ended."""


@dataclass(slots=True)
class _Connection:
    """The locations of one server share it, because a stub needs much memory."""

    channel: grpc.aio.Channel
    stub: load_reporting_pb2_grpc.LoadReportingGrpcAsyncStub
    users: int = 0


@dataclass(slots=True, eq=False)
class _Target:
    registration: Registration
    connection: _Connection
    demand: ServiceDemand
    is_watchable: bool
    service: ServiceSpec
    watch_task: asyncio.Task[None] | None = None
    poll_task: asyncio.Task[None] | None = None
    orca_task: asyncio.Task[None] | None = None

    def build_request(self, min_interval_ms: int = 0) -> load_reporting_pb2.LoadReportRequest:
        location = self.registration.location
        return load_reporting_pb2.LoadReportRequest(
            scope=location.scope,
            service_name=location.service_name,
            min_interval_ms=min_interval_ms,
            has_queue=self.service.has_queue,
            cancels_on_disconnect=self.service.cancels_on_disconnect,
        )


class LoadWatch:
    """Call all methods on the loop.

    A location that does not answer in time is busy if `is_server_responsive` says so within the given timeout.
    Otherwise it hangs.
    """

    def __init__(
        self,
        *,
        loop: LoopThread,
        response_timeout_s: float,
        listener: LoadListener,
        is_server_responsive: Callable[[Registration, float], Coroutine[Any, Any, bool]] | None = None,
    ) -> None:
        self._loop, self._response_timeout_s, self._listener = loop, response_timeout_s, listener
        self._is_server_responsive = is_server_responsive or _never
        self._schedule: LoadSchedule[_Target] = LoadSchedule()
        self._targets: dict[Location, _Target] = {}
        self._demands = WeakValueDictionary[ServiceKey, ServiceDemand]()
        """Each ends with the last location of its service."""
        self._connections: dict[grpc.aio.Channel, _Connection] = {}
        self._timer: asyncio.TimerHandle | None = None

    def start(
        self,
        registration: Registration,
        channel: grpc.aio.Channel,
        *,
        is_watchable: bool = True,
        service: ServiceSpec = _PLAIN_SERVICE,
    ) -> None:
        location = registration.location
        if (previous := self._targets.get(location)) is not None:
            self.stop(previous.registration)
        if (connection := self._connections.get(channel)) is None:
            stub = load_reporting_pb2_grpc.LoadReportingGrpcStub(channel)
            connection = self._connections[channel] = _Connection(channel, stub)
        connection.users += 1
        demand = self._demands.setdefault(get_service_key(location), ServiceDemand())
        target = self._targets[location] = _Target(registration, connection, demand, is_watchable, service)
        self._perform(self._schedule.start(target, is_watchable=is_watchable, now=self._loop.time()))

    def stop(self, registration: Registration) -> None:
        target = self._targets.get(registration.location)
        if target is None or target.registration != registration:
            return
        del self._targets[registration.location]
        self._schedule.stop(target)
        for task in (target.watch_task, target.poll_task, target.orca_task):
            if task is not None:
                task.cancel()
        target.connection.users -= 1
        if not target.connection.users:
            del self._connections[target.connection.channel]

    def record_demand(self) -> None:
        """Record that a client has asked for the best locations, so their loads must be fresh from now on."""
        self._perform(self._schedule.record_demand(now=self._loop.time()))

    def record_hand_outs(self, locations: Iterable[Location]) -> None:
        for target in set(map(self._targets.get, locations)):
            if target is not None:
                target.demand.handed_out_at = self._loop.time()
                self._expect_report(target)

    def poll_now(self, location: Location) -> None:
        if (target := self._targets.get(location)) is not None:
            self._perform(self._schedule.poll_now(target, now=self._loop.time()))

    def close(self) -> None:
        for target in list(self._targets.values()):
            self.stop(target.registration)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _expect_report(self, target: _Target) -> None:
        if self._listener.has_unreported_hand_outs(target.registration):
            self._perform(self._schedule.expect_report(target, now=self._loop.time()))

    def _perform(self, effects: list[Effect[_Target]]) -> None:
        for effect in effects:
            match effect:
                case WatchLoad(target):
                    target.watch_task = self._loop.spawn(self._watch(target))
                case PollLoad(target):
                    target.poll_task = self._loop.spawn(self._poll(target))
                case MarkLoadUnknown(target, reason, is_busy=True):
                    self._listener.on_too_busy(target.registration, reason)
                case MarkLoadUnknown(target, reason, reports_no_load=True):
                    if target.is_watchable and target.orca_task is None:
                        target.orca_task = self._loop.spawn(self._watch_orca(target))
                    self._listener.on_load_refused(target.registration, reason)
                case MarkLoadUnknown(target, reason):
                    self._listener.on_load_failed(target.registration, reason)
                case SetWakeUpTimer(at):
                    if self._timer is not None:
                        self._timer.cancel()
                    self._timer = self._loop.call_later(at - self._loop.time(), self._wake_up)
                case _:
                    assert_never(effect)

    def _wake_up(self) -> None:
        self._timer = None
        self._perform(self._schedule.on_wake_up(now=self._loop.time()))

    async def _watch(self, target: _Target) -> None:
        end, reason = WatchEndReason.BROKEN, "the server ended the watch"
        try:
            while await self._read_stream(target):
                pass
        except grpc.aio.AioRpcError as error:
            end, reason = _END_REASONS.get(error.code(), WatchEndReason.BROKEN), self._explain(target, error)
        self._perform(self._schedule.on_watch_ended(target, end, reason=reason, now=self._loop.time()))

    async def _read_stream(self, target: _Target) -> bool:
        """Read one `WatchLoad` stream, and return whether it must be opened again with another interval.

        That is noticed at a changed report, so quiet locations cost nothing when clients come or go.
        """
        interval_ms = target.demand.choose_interval_ms(self._loop.time())
        call = target.connection.stub.WatchLoad(target.build_request(interval_ms))
        last, report, read_at = None, None, -MIN_READ_INTERVAL_S
        async for response in call:
            now = self._loop.time()
            self._schedule.on_load_reported(target, now=now)
            if report is not None and response == last:
                self._listener.on_load_reported(target.registration, report)
            else:
                last, report = response, _to_load_report(response)
                self._listener.on_load_pushed(target.registration, report)
                if target.demand.choose_interval_ms(now) != interval_ms:
                    call.cancel()
                    return True
            # A busy location reports again by itself, when a request ends.
            if not report.current_requests:
                self._expect_report(target)
            if now - read_at < MIN_READ_INTERVAL_S:
                await asyncio.sleep(MIN_READ_INTERVAL_S)
            read_at = now
        return False

    async def _poll(self, target: _Target) -> None:
        registration, stub, timeout_s = target.registration, target.connection.stub, self._response_timeout_s
        self._listener.on_load_requested(registration)
        result, reason, is_busy = LoadPollResult.REPORT, "", False
        is_alive = partial(self._is_server_responsive, registration, timeout_s / 2)
        checks: list[asyncio.Task[bool]] = []
        # Half-way, so that both are known at the timeout: that there is no answer, and whether the server is alive.
        timer = self._loop.call_later(timeout_s / 2, lambda: checks.append(asyncio.create_task(is_alive())))
        try:
            response = await call_with_retry(lambda: stub.ReportLoad(target.build_request(), timeout=timeout_s))
        except grpc.aio.AioRpcError as error:
            result, reason = LoadPollResult.REFUSAL, self._explain(target, error)
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                result = LoadPollResult.TIMEOUT
                # There is no check yet if this process was suspended.
                is_busy = await (checks[0] if checks else is_alive())
            elif error.code() is grpc.StatusCode.UNAVAILABLE:
                result = LoadPollResult.UNREACHABLE
            elif error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED:
                is_busy = True
        else:
            self._listener.on_load_reported(registration, _to_load_report(response))
        finally:
            timer.cancel()
            for check in checks:
                check.cancel()
        now = self._loop.time()
        self._perform(self._schedule.on_poll_ended(target, result, reason=reason, is_busy=is_busy, now=now))
        self._expect_report(target)

    async def _watch_orca(self, target: _Target) -> None:
        registration, request = target.registration, orca_pb2.OrcaLoadReportRequest()
        request.report_interval.seconds = ORCA_INTERVAL_S
        method: Any = target.connection.channel.unary_stream(ORCA_METHOD)
        failures = 0
        while True:
            call, has_reported = method(request.SerializeToString()), False
            try:
                async for raw in call:
                    self._listener.on_orca_reported(registration, _decode_orca_load(raw))
                    has_reported = True
                    await asyncio.sleep(MIN_READ_INTERVAL_S)
            except grpc.aio.AioRpcError as error:
                if not has_reported and error.code() is grpc.StatusCode.UNIMPLEMENTED:
                    return
            finally:
                call.cancel()
            if has_reported:
                self._listener.on_orca_reported(registration, None)
            failures = 0 if has_reported else failures + 1
            await asyncio.sleep(grow_delay(ORCA_INTERVAL_S, max_s=MAX_ORCA_RETRY_S, steps=failures))

    def _explain(self, target: _Target, error: grpc.aio.AioRpcError) -> str:
        location = target.registration.location
        if (cause := explain_connection_failure(target.connection.channel, error)) is not None:
            return f"no connection to {location.address}: {to_printable_line(cause)}"
        match error.code():
            case grpc.StatusCode.DEADLINE_EXCEEDED:
                return f"no load report within {self._response_timeout_s:g} s"
            case grpc.StatusCode.UNIMPLEMENTED:
                return "the server does not implement Quaestor.LoadReporting.LoadReportingGrpc"
            case grpc.StatusCode.OUT_OF_RANGE:
                return f'the server does not report the load of service "{location.service_name}"'
            case grpc.StatusCode.UNAVAILABLE:
                return f"no load report over the connection to {location.address}: {to_printable_line(error.details())}"
            case code:
                return f"ReportLoad failed: {code.name}: {to_printable_line(error.details())}"


async def _never(_registration: Registration, _timeout_s: float) -> bool:
    return False


def _decode_orca_load(raw: bytes) -> OrcaLoad | None:
    try:
        report = orca_pb2.OrcaLoadReport.FromString(raw)
    except DecodeError:
        return None
    return parse_orca_load(
        application_utilization=report.application_utilization,
        cpu_utilization=report.cpu_utilization,
        calls_per_s=report.rps_fractional,
        errors_per_s=report.eps,
    )


def _to_load_report(response: load_reporting_pb2.LoadReportResponse) -> LoadReport:
    stats = response.server_stats
    return parse_load_report(
        timestamp_ticks=response.timestamp_ticks,
        known_load_rate=response.known_load_rate,
        request_capacity=stats.request_capacity,
        current_requests=stats.current_requests,
        server_utilization=stats.server_utilization,
        server_memory_usage_percent=stats.server_memory_usage_percent,
        started_requests=response.started_requests if response.HasField("started_requests") else None,
        reports_orca=response.reports_orca,
        failed_requests=response.failed_requests if response.HasField("failed_requests") else None,
        answered_requests=response.answered_requests,
        busy_s=response.busy_seconds if response.HasField("busy_seconds") else None,
        load_id=response.load_id,
        misses_calls=response.misses_calls,
        oldest_request=(response.oldest_method, response.oldest_seconds)
        if response.HasField("oldest_seconds")
        else None,
    )
