"""Monitors the load of serving locations with the `WatchLoad` and `ReportLoad` RPCs, or else by ORCA.

`core.balancing.load_schedule` decides which location is watched or asked, and when. This module makes the calls.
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
from quaestor_actors.core.balancing.live_view import get_service_key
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
from quaestor_actors.core.balancing.report_interval import ServiceDemand
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc, orca_pb2
from quaestor_actors.util.backoff import grow_delay

MIN_LOAD_STREAM_READ_INTERVAL_S = 0.002
"""The minimum seconds between two reads from a stream of load reports.

Workers with our library send at most one report in 5 ms.
"""

ORCA_METHOD = "/xds.service.orca.v3.OpenRcaService/StreamCoreMetrics"

ORCA_INTERVAL_S = 1
"""The seconds between two ORCA load reports that the balancer asks for.

A server may have a longer minimum: 30 s in gRPC for Go.
"""

FIRST_ORCA_RETRY_S = 1.0
MAX_ORCA_RETRY_S = 120.0
"""The longest delay before an ORCA stream is opened again. Only UNIMPLEMENTED ends the attempts (gRFC A51)."""

_STREAM_END_REASON_BY_GRPC_CODE = {
    grpc.StatusCode.UNIMPLEMENTED: WatchEndReason.UNKNOWN,
    grpc.StatusCode.RESOURCE_EXHAUSTED: WatchEndReason.CROWDED,
    grpc.StatusCode.OUT_OF_RANGE: WatchEndReason.UNMONITORED,
}


class LoadListener(Protocol):
    """The callbacks through which `LoadWatch` delivers load reports and failures.

    `LoadWatch` calls all methods on the loop.
    """

    def has_unreported_hand_outs(self, registration: Registration) -> bool:
        """Return whether clients were sent to a location that its load reports do not include yet."""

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


@dataclass(slots=True, kw_only=True, eq=False)
class _LocationLoadRpcs:
    """The running RPCs with which the balancer gets the load of one location."""

    registration: Registration
    connection: _LoadConnection
    demand: ServiceDemand
    watch_task: asyncio.Task[None] | None = None
    report_task: asyncio.Task[None] | None = None
    may_watch_orca: bool = True
    orca_task: asyncio.Task[None] | None = None

    def build_request(self, min_interval_ms: int = 0) -> load_reporting_pb2.LoadReportRequest:
        """Return the request for the location's load."""
        location = self.registration.location
        return load_reporting_pb2.LoadReportRequest(
            scope=location.scope, service_name=location.service_name, min_interval_ms=min_interval_ms
        )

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
        self._load_poll_schedule: LoadSchedule[_LocationLoadRpcs] = LoadSchedule()
        self._calls_by_location: dict[Location, _LocationLoadRpcs] = {}
        self._demand_by_service = WeakValueDictionary[tuple[str, str], ServiceDemand]()
        """The demand of each service. An entry ends with the last of its locations."""
        self._connections_by_channel: dict[grpc.aio.Channel, _LoadConnection] = {}
        self._schedule_wake_up_timer: asyncio.TimerHandle | None = None

    def start(self, registration: Registration, channel: grpc.aio.Channel, *, is_watchable: bool = True) -> None:
        """Get a location's load now, and keep monitoring it.

        A location that is not watchable is only polled with `ReportLoad`.
        """
        location = registration.location
        if (previous := self._calls_by_location.get(location)) is not None:
            self.stop(previous.registration)
        if (server := self._connections_by_channel.get(channel)) is None:
            stub = load_reporting_pb2_grpc.LoadReportingGrpcStub(channel)
            server = self._connections_by_channel[channel] = _LoadConnection(channel=channel, stub=stub)
        server.location_count += 1
        calls = self._calls_by_location[location] = _LocationLoadRpcs(
            registration=registration,
            connection=server,
            demand=self._demand_by_service.setdefault(get_service_key(location), ServiceDemand()),
            may_watch_orca=is_watchable,
        )
        self._perform_effects(self._load_poll_schedule.start(calls, is_watchable=is_watchable, now=self._loop.time()))

    def stop(self, registration: Registration) -> None:
        """Stop monitoring a location's load and cancel its open calls, if this incarnation is known."""
        calls = self._calls_by_location.get(registration.location)
        if calls is None or calls.registration != registration:
            return
        del self._calls_by_location[registration.location]
        self._load_poll_schedule.stop_monitoring(calls)
        calls.cancel()
        calls.connection.location_count -= 1
        if not calls.connection.location_count:
            del self._connections_by_channel[calls.connection.channel]

    def record_demand(self) -> None:
        """Record that a client has asked for the best locations, so their loads must be fresh from now on."""
        self._perform_effects(self._load_poll_schedule.record_demand(now=self._loop.time()))

    def record_hand_outs(self, locations: Iterable[Location]) -> None:
        """Record that clients were sent to these locations. Unknown ones are ignored."""
        for calls in set(map(self._calls_by_location.get, locations)):
            if calls is not None:
                calls.demand.handed_out_at = self._loop.time()
                self._expect_report_of_hand_outs(calls)

    def close(self) -> None:
        """Stop monitoring the load of all locations."""
        for calls in list(self._calls_by_location.values()):
            self.stop(calls.registration)
        if self._schedule_wake_up_timer is not None:
            self._schedule_wake_up_timer.cancel()
            self._schedule_wake_up_timer = None

    def _expect_report_of_hand_outs(self, calls: _LocationLoadRpcs) -> None:
        if self._listener.has_unreported_hand_outs(calls.registration):
            self._perform_effects(self._load_poll_schedule.expect_report(calls, now=self._loop.time()))

    def _perform_effects(self, effects: list[Effect[_LocationLoadRpcs]]) -> None:
        for effect in effects:
            match effect:
                case WatchLoad(calls):
                    calls.watch_task = self._loop.spawn(self._watch_load(calls))
                case PollLoad(calls):
                    calls.report_task = self._loop.spawn(self._request_load(calls))
                case MarkLoadUnknown(calls, reason, is_busy=True):
                    self._listener.on_too_busy_to_report_load(calls.registration, reason)
                case MarkLoadUnknown(calls, reason, reports_no_load=True):
                    if calls.may_watch_orca and calls.orca_task is None:
                        calls.orca_task = self._loop.spawn(self._watch_orca(calls))
                    self._listener.on_load_refused(calls.registration, reason)
                case MarkLoadUnknown(calls, reason):
                    self._listener.on_load_failed(calls.registration, reason)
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

    async def _watch_load(self, calls: _LocationLoadRpcs) -> None:
        end, reason = WatchEndReason.BROKEN, "the server ended the watch"
        try:
            while await self._read_load_stream(calls):
                pass
        except grpc.aio.AioRpcError as error:
            end = _STREAM_END_REASON_BY_GRPC_CODE.get(error.code(), WatchEndReason.BROKEN)
            reason = self._describe_rpc_error(calls, error)
        self._perform_effects(self._load_poll_schedule.on_watch_ended(calls, end, reason=reason, now=self._loop.time()))

    async def _read_load_stream(self, calls: _LocationLoadRpcs) -> bool:
        """Read one `WatchLoad` stream, and return whether it must be opened again with another interval.

        That is noticed at a changed report, so quiet locations cost nothing when clients come or go.
        """
        interval_ms = calls.demand.choose_report_interval_ms(self._loop.time())
        call = calls.connection.stub.WatchLoad(calls.build_request(interval_ms))
        last, report, read_at = None, None, -MIN_LOAD_STREAM_READ_INTERVAL_S
        async for response in call:
            now = self._loop.time()
            self._load_poll_schedule.on_load_reported(calls, now=now)
            if report is not None and response == last:
                self._listener.on_load_reported(calls.registration, report)
            else:
                last, report = response, _to_load_report(response)
                self._listener.on_load_pushed(calls.registration, report)
                if calls.demand.choose_report_interval_ms(now) != interval_ms:
                    call.cancel()
                    return True
            # A busy location reports again by itself, when a request ends.
            if not report.current_requests:
                self._expect_report_of_hand_outs(calls)
            if now - read_at < MIN_LOAD_STREAM_READ_INTERVAL_S:
                await asyncio.sleep(MIN_LOAD_STREAM_READ_INTERVAL_S)
            read_at = now
        return False

    async def _watch_orca(self, calls: _LocationLoadRpcs) -> None:
        registration, request = calls.registration, orca_pb2.OrcaLoadReportRequest()
        request.report_interval.seconds = ORCA_INTERVAL_S
        method: Any = calls.connection.channel.unary_stream(ORCA_METHOD)
        failures = 0
        while True:
            call, has_reported = method(request.SerializeToString()), False
            try:
                async for raw in call:
                    self._listener.on_orca_reported(registration, _decode_orca_load(raw))
                    has_reported = True
                    await asyncio.sleep(MIN_LOAD_STREAM_READ_INTERVAL_S)
            except grpc.aio.AioRpcError as error:
                if not has_reported and error.code() is grpc.StatusCode.UNIMPLEMENTED:
                    return
            finally:
                call.cancel()
            if has_reported:
                self._listener.on_orca_reported(registration, None)
            failures = 0 if has_reported else failures + 1
            await asyncio.sleep(grow_delay(FIRST_ORCA_RETRY_S, max_s=MAX_ORCA_RETRY_S, steps=failures))

    async def _request_load(self, calls: _LocationLoadRpcs) -> None:
        registration = calls.registration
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
            answer, reason = LoadPollResult.REFUSAL, self._describe_rpc_error(calls, error)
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
            calls, answer, reason=reason, is_busy=is_busy, now=self._loop.time()
        )
        self._perform_effects(effects)
        self._expect_report_of_hand_outs(calls)

    async def _call_report_load(self, calls: _LocationLoadRpcs) -> load_reporting_pb2.LoadReportResponse:
        return await calls.connection.stub.ReportLoad(calls.build_request(), timeout=self._response_timeout_s)

    def _describe_rpc_error(self, calls: _LocationLoadRpcs, error: grpc.aio.AioRpcError) -> str:
        registration = calls.registration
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
    )
