"""Monitors the load of serving locations with the `WatchLoad` and `ReportLoad` RPCs, or else by ORCA.

`core.balancing.load_schedule` decides which location is watched or asked, and when. This module makes the calls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, assert_never

import grpc
from google.protobuf.message import DecodeError

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import (
    call_with_retry,
    explain_connection_failure,
    to_printable_line,
)
from quaestor_actors.core.balancing.load import LoadReport, parse_load_report
from quaestor_actors.core.balancing.load_schedule import (
    Effect,
    LoadPollResult,
    LoadSchedule,
    MarkLoadUnknown,
    PollLoad,
    SetWakeUpTimer,
    WatchEndReason,
    WatchLoad,
)
from quaestor_actors.core.balancing.orca import OrcaLoad, parse_orca_load
from quaestor_actors.core.location import Registration
from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc, orca_pb2

MIN_LOAD_STREAM_READ_INTERVAL_S = 0.002
"""The minimum seconds between two reads from a stream of load reports.

Workers with our library send at most one report in 5 ms.
"""

ORCA_METHOD = "/xds.service.orca.v3.OpenRcaService/StreamCoreMetrics"

ORCA_INTERVAL_S = 1
"""The seconds between two ORCA load reports that the balancer asks for.

A server may have a longer minimum: 30 s in gRPC for Go.
"""

ORCA_RETRY_S = 5.0

_STREAM_END_REASON_BY_GRPC_CODE = {
    grpc.StatusCode.UNIMPLEMENTED: WatchEndReason.UNKNOWN,
    grpc.StatusCode.RESOURCE_EXHAUSTED: WatchEndReason.CROWDED,
    grpc.StatusCode.OUT_OF_RANGE: WatchEndReason.UNMONITORED,
}


class LoadListener(Protocol):
    """The callbacks through which `LoadWatch` delivers load reports and failures.

    `LoadWatch` calls all methods on the loop.
    """

    def on_load_requested(self, registration: Registration) -> None:
        """Handle the start of a call of `ReportLoad`."""

    def on_load_reported(self, registration: Registration, report: LoadReport) -> None:
        """Handle an answer to `ReportLoad`, or an unchanged report that the `WatchLoad` stream has repeated."""

    def on_load_pushed(self, registration: Registration, report: LoadReport) -> None:
        """Handle the first report, or a changed report, on a `WatchLoad` stream."""

    def on_load_failed(self, registration: Registration, reason: str) -> None:
        """Handle a call of `ReportLoad` that failed or was not answered in time."""

    def on_too_busy_to_report_load(self, registration: Registration, reason: str) -> None:
        """Handle a failed call of `ReportLoad` to a server that is alive, and only too busy to answer."""

    def on_load_refused(self, registration: Registration, reason: str) -> None:
        """Handle a server that is alive, but does not report its load."""

    def on_orca_reported(self, registration: Registration, load: OrcaLoad | None) -> None:
        """Handle an ORCA load report, or None when its stream ends, from a server with no other load reports."""


@dataclass(slots=True, kw_only=True)
class _LoadConnection:
    """The gRPC channel and load-reporting stub that the locations of one server share.

    They share the stub because a stub needs much memory.
    """

    channel: grpc.aio.Channel
    stub: load_reporting_pb2_grpc.LoadReportingGrpcAsyncStub
    location_count: int = 0


@dataclass(slots=True, kw_only=True)
class _LocationLoadRpcs:
    """The running RPCs with which the balancer gets the load of one location."""

    connection: _LoadConnection
    load_report_request: load_reporting_pb2.LoadReportRequest
    watch_task: asyncio.Task[None] | None = None
    report_task: asyncio.Task[None] | None = None
    may_watch_orca: bool = True
    orca_task: asyncio.Task[None] | None = None

    def cancel(self) -> None:
        """Cancel the open calls."""
        for task in (self.watch_task, self.report_task, self.orca_task):
            if task is not None:
                task.cancel()


class LoadWatch:
    """Monitors the load of any number of locations.

    Call all methods on the loop.
    """

    def __init__(
        self,
        *,
        loop: LoopThread,
        response_timeout_s: float,
        listener: LoadListener,
        is_server_responsive: Callable[[Registration, float], Coroutine[Any, Any, bool]] | None = None,
    ) -> None:
        """Create a load monitor that has no locations yet.

        Args:
            loop: Runs all calls.
            response_timeout_s: The timeout of `ReportLoad`. A location that does not answer in time is busy or hangs.
            listener: Receives the loads.
            is_server_responsive: Returns whether the server of a location is alive, given a timeout. None: a location
                that does not answer `ReportLoad` counts as hung.
        """
        self._loop = loop
        self._response_timeout_s = response_timeout_s
        self._listener = listener
        self._is_server_responsive = is_server_responsive or _report_server_as_unresponsive
        self._load_poll_schedule: LoadSchedule[Registration] = LoadSchedule()
        self._calls_by_registration: dict[Registration, _LocationLoadRpcs] = {}
        self._connections_by_channel: dict[grpc.aio.Channel, _LoadConnection] = {}
        self._schedule_wake_up_timer: asyncio.TimerHandle | None = None

    def start(self, registration: Registration, channel: grpc.aio.Channel, *, is_watchable: bool = True) -> None:
        """Get a location's load now, and keep monitoring it.

        A location that is not watchable is only polled with `ReportLoad`.
        """
        self.stop(registration)
        location = registration.location
        if (server := self._connections_by_channel.get(channel)) is None:
            stub = load_reporting_pb2_grpc.LoadReportingGrpcStub(channel)
            server = self._connections_by_channel[channel] = _LoadConnection(channel=channel, stub=stub)
        server.location_count += 1
        self._calls_by_registration[registration] = _LocationLoadRpcs(
            connection=server,
            load_report_request=load_reporting_pb2.LoadReportRequest(
                scope=location.scope, service_name=location.service_name
            ),
            may_watch_orca=is_watchable,
        )
        self._perform_effects(
            self._load_poll_schedule.start(registration, is_watchable=is_watchable, now=self._loop.time())
        )

    def stop(self, registration: Registration) -> None:
        """Stop monitoring a location's load and cancel its open calls, if the location is known."""
        calls = self._calls_by_registration.pop(registration, None)
        if calls is None:
            return
        self._load_poll_schedule.stop_monitoring(registration)
        calls.cancel()
        calls.connection.location_count -= 1
        if not calls.connection.location_count:
            del self._connections_by_channel[calls.connection.channel]

    def record_demand(self) -> None:
        """Record that a client has asked for the best locations, so their loads must be fresh from now on."""
        self._perform_effects(self._load_poll_schedule.record_demand(now=self._loop.time()))

    def record_hand_out(self, registration: Registration) -> None:
        """Record that a client was sent to this location; no effect if it is unknown."""
        self._load_poll_schedule.on_hand_out(registration, now=self._loop.time())

    def close(self) -> None:
        """Stop monitoring the load of all locations."""
        for registration in list(self._calls_by_registration):
            self.stop(registration)
        if self._schedule_wake_up_timer is not None:
            self._schedule_wake_up_timer.cancel()
            self._schedule_wake_up_timer = None

    def _perform_effects(self, effects: list[Effect[Registration]]) -> None:
        for effect in effects:
            match effect:
                case WatchLoad(key):
                    self._calls_by_registration[key].watch_task = self._loop.spawn(
                        self._watch_load(key, self._calls_by_registration[key])
                    )
                case PollLoad(key):
                    self._calls_by_registration[key].report_task = self._loop.spawn(
                        self._request_load(key, self._calls_by_registration[key])
                    )
                case MarkLoadUnknown(key, reason, is_busy=True):
                    self._listener.on_too_busy_to_report_load(key, reason)
                case MarkLoadUnknown(key, reason, reports_no_load=True):
                    calls = self._calls_by_registration[key]
                    if calls.may_watch_orca and calls.orca_task is None:
                        calls.orca_task = self._loop.spawn(self._watch_orca(key, calls))
                    self._listener.on_load_refused(key, reason)
                case MarkLoadUnknown(key, reason):
                    self._listener.on_load_failed(key, reason)
                case SetWakeUpTimer(at):
                    if self._schedule_wake_up_timer is not None:
                        self._schedule_wake_up_timer.cancel()
                    self._schedule_wake_up_timer = self._loop.call_later(
                        at - self._loop.time(), self._on_load_schedule_wake_up
                    )
                case _:
                    assert_never(effect)

    def _on_load_schedule_wake_up(self) -> None:
        self._schedule_wake_up_timer = None
        self._perform_effects(self._load_poll_schedule.on_wake_up(now=self._loop.time()))

    async def _watch_load(self, registration: Registration, calls: _LocationLoadRpcs) -> None:
        end, reason = WatchEndReason.BROKEN, "the server ended the watch"
        last, report, read_at = None, None, -MIN_LOAD_STREAM_READ_INTERVAL_S
        try:
            async for response in calls.connection.stub.WatchLoad(calls.load_report_request):
                now = self._loop.time()
                self._load_poll_schedule.on_load_reported(registration, now=now)
                if report is not None and response == last:
                    self._listener.on_load_reported(registration, report)
                else:
                    last, report = response, _to_load_report(response)
                    self._listener.on_load_pushed(registration, report)
                if now - read_at < MIN_LOAD_STREAM_READ_INTERVAL_S:
                    await asyncio.sleep(MIN_LOAD_STREAM_READ_INTERVAL_S)
                read_at = now
        except grpc.aio.AioRpcError as error:
            end = _STREAM_END_REASON_BY_GRPC_CODE.get(error.code(), WatchEndReason.BROKEN)
            reason = self._describe_rpc_error(registration, calls, error)
        effects = self._load_poll_schedule.on_watch_ended(registration, end, reason=reason, now=self._loop.time())
        self._perform_effects(effects)

    async def _watch_orca(self, registration: Registration, calls: _LocationLoadRpcs) -> None:
        request = orca_pb2.OrcaLoadReportRequest()
        request.report_interval.seconds = ORCA_INTERVAL_S
        method: Any = calls.connection.channel.unary_stream(ORCA_METHOD)
        while True:
            call, has_reported = method(request.SerializeToString()), False
            try:
                async for raw in call:
                    self._listener.on_orca_reported(registration, _decode_orca_load(raw))
                    has_reported = True
                    await asyncio.sleep(MIN_LOAD_STREAM_READ_INTERVAL_S)
            except grpc.aio.AioRpcError as error:
                if not has_reported and error.code() is not grpc.StatusCode.UNAVAILABLE:
                    # It has no such method, or does not let us call it.
                    return
            finally:
                call.cancel()
            if has_reported:
                self._listener.on_orca_reported(registration, None)
            await asyncio.sleep(ORCA_RETRY_S)

    async def _request_load(self, registration: Registration, calls: _LocationLoadRpcs) -> None:
        self._listener.on_load_requested(registration)
        answer, reason, is_busy = LoadPollResult.REPORT, "", False
        liveness_checks: list[asyncio.Task[bool]] = []
        # Half-way, so that both are known at the timeout: that there is no answer, and whether the server is alive.
        half_s = self._response_timeout_s / 2
        timer = self._loop.call_later(
            half_s,
            lambda: liveness_checks.append(asyncio.create_task(self._is_server_responsive(registration, half_s))),
        )
        try:
            response = await call_with_retry(partial(self._call_report_load, calls))
        except grpc.aio.AioRpcError as error:
            answer, reason = LoadPollResult.REFUSAL, self._describe_rpc_error(registration, calls, error)
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                answer = LoadPollResult.TIMEOUT
                # There is none yet if this process was suspended.
                is_busy = await (
                    liveness_checks[0] if liveness_checks else self._is_server_responsive(registration, half_s)
                )
            elif error.code() is grpc.StatusCode.UNAVAILABLE:
                answer = LoadPollResult.UNREACHABLE
            elif error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED:
                is_busy = True
        else:
            self._listener.on_load_reported(registration, _to_load_report(response))
        finally:
            timer.cancel()
            for liveness_check in liveness_checks:
                liveness_check.cancel()
        effects = self._load_poll_schedule.on_poll_ended(
            registration, answer, reason=reason, is_busy=is_busy, now=self._loop.time()
        )
        self._perform_effects(effects)

    async def _call_report_load(self, calls: _LocationLoadRpcs) -> load_reporting_pb2.LoadReportResponse:
        return await calls.connection.stub.ReportLoad(calls.load_report_request, timeout=self._response_timeout_s)

    def _describe_rpc_error(
        self, registration: Registration, calls: _LocationLoadRpcs, error: grpc.aio.AioRpcError
    ) -> str:
        if (cause := explain_connection_failure(calls.connection.channel, error)) is not None:
            return f"no connection to {registration.location.address}: {to_printable_line(cause)}"
        match error.code():
            case grpc.StatusCode.DEADLINE_EXCEEDED:
                return f"no load report within {self._response_timeout_s:g} s"
            case grpc.StatusCode.UNIMPLEMENTED:
                return "the server does not implement Quaestor.LoadReporting.LoadReportingGrpc"
            case grpc.StatusCode.OUT_OF_RANGE:
                return f'the server does not report the load of service "{registration.location.service_name}"'
            case grpc.StatusCode.UNAVAILABLE:
                address = registration.location.address
                return f"no load report over the connection to {address}: {to_printable_line(error.details())}"
            case code:
                return f"ReportLoad failed: {code.name}: {to_printable_line(error.details())}"


async def _report_server_as_unresponsive(_registration: Registration, _timeout_s: float) -> bool:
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
    )
