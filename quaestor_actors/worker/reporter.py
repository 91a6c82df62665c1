"""Reports a server's loads to those who balance its calls.

Balancers get them from `LoadReporter`: by `ReportLoad` on request, and by `WatchLoad` at each change.

gRPC's own clients get them in ORCA, gRPC's standard format: in the trailer of each response, or as a stream. They send
more calls to faster servers, with requests per second / utilization as the weight:
https://github.com/grpc/proposal/blob/master/A58-client-side-weighted-round-robin-lb-policy.md
"""

from __future__ import annotations

import math
import random
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from time import monotonic, sleep
from typing import Any

import grpc

from quaestor_actors.rpc import load_reporting_pb2_grpc, orca_pb2
from quaestor_actors.rpc.load_reporting_pb2 import LoadReportRequest, LoadReportResponse
from quaestor_actors.worker.load import ServiceLoad, get_gate
from quaestor_actors.worker.meters import MIN_MACHINE_INTERVAL_S
from quaestor_actors.worker.threads import assign_thread_pools

MAX_QUOTED_LENGTH = 100
"""For a name in an error. If a status exceeded the client's size limit, the client would get a different error."""
MAX_LOAD_WATCHERS = 64
TOO_MANY_WATCHERS = f"{MAX_LOAD_WATCHERS} watchers already; use ReportLoad instead"
REFUSAL_THREADS = 2
REPORT_COALESCE_S = 0.005
"""The shortest time after a report in which further changes are collected into one."""
KEEP_ALIVE_S = 30.0
"""When an unchanged report is sent again. Less would cost a balancer with a thousand idle workers too much."""
KEEP_ALIVE_JITTER = 0.25
MAX_SKIPPED_REPORTS = 5

ORCA_SERVICE_NAME = "xds.service.orca.v3.OpenRcaService"
ORCA_TRAILER_KEY = "endpoint-load-metrics-bin"
"""See https://github.com/grpc/proposal/blob/master/A51-custom-backend-metrics.md"""
ORCA_INTERVAL_S = 0.1
"""How long an ORCA report is cached, and the minimum between two streamed ones."""
MAX_ORCA_THREADS = 16
"""Only a client that does not read occupies one for long."""


class LoadReporter(load_reporting_pb2_grpc.LoadReportingGrpcServicer):
    """The gRPC service that reports the load of each service to balancers, for synchronous servers.

    An unknown service is answered with OUT_OF_RANGE, as the protocol demands. `WatchLoad` streams run on their own
    threads, so that they take none away from requests.
    """

    def __init__(
        self, loads: Mapping[str, ServiceLoad], *, scope: str = "", keep_alive_s: float = KEEP_ALIVE_S
    ) -> None:
        """Store the loads to report, and create the watchers' thread pool.

        Args:
            loads: By service name; read at every call.
            scope: Partition of the registry in which the services are registered.
            keep_alive_s: How often an unchanged report is repeated for watchers.
        """
        self._loads = loads
        self._scope = scope
        self._keep_alive_s = keep_alive_s
        self._watcher_slots = threading.BoundedSemaphore(MAX_LOAD_WATCHERS)
        pool = ThreadPoolExecutor(MAX_LOAD_WATCHERS + REFUSAL_THREADS, thread_name_prefix="load-watcher")
        assign_thread_pools(self, WatchLoad=pool)

    def ReportLoad(self, request: LoadReportRequest, context: grpc.ServicerContext) -> LoadReportResponse:  # noqa: N802 - the protocol's
        """Return the load of one service."""
        load = self._find(request, context)
        return add_oldest(load.report(), load)

    def WatchLoad(self, request: LoadReportRequest, context: grpc.ServicerContext) -> Iterator[LoadReportResponse]:  # noqa: N802
        """Send the load of one service now and at each change, until the watcher leaves."""
        load = self._find(request, context)
        if not self._watcher_slots.acquire(blocking=False):
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, TOO_MANY_WATCHERS)
        try:
            yield from self._watch(load, request.min_interval_ms, context)
        finally:
            self._watcher_slots.release()

    def _watch(
        self, load: ServiceLoad, min_interval_ms: int, context: grpc.ServicerContext
    ) -> Iterator[LoadReportResponse]:
        changed, left = threading.Event(), threading.Event()
        pacer = Pacer(load, min_interval_ms=min_interval_ms, keep_alive_s=self._keep_alive_s, wake=changed.set)

        def on_disconnect() -> None:
            left.set()
            changed.set()

        if not context.add_callback(on_disconnect):
            return
        unsubscribe = load.on_change(pacer.on_change)
        try:
            while True:
                # Cleared before the load is read, so that no change is missed.
                changed.clear()
                if left.is_set():
                    return
                if (report := pacer.poll()) is not None:
                    yield report
                changed.wait(pacer.next_poll_s())
        finally:
            unsubscribe()

    def _find(self, request: LoadReportRequest, context: grpc.ServicerContext) -> ServiceLoad:
        try:
            return find_load(self._loads, self._scope, request)
        except UnknownServiceError as error:
            context.abort(grpc.StatusCode.OUT_OF_RANGE, str(error))
            raise AssertionError("abort() raises") from error


class UnknownServiceError(LookupError):
    """The server does not report the load of this service. The protocol demands the status OUT_OF_RANGE for that."""


def find_load(loads: Mapping[str, ServiceLoad], own_scope: str, request: LoadReportRequest) -> ServiceLoad:
    """Return the load for which a balancer asks, and tell it whether its service has a queue."""
    load = loads.get(request.service_name) if request.scope == own_scope else None
    if load is None:
        name, scope = request.service_name[:MAX_QUOTED_LENGTH], request.scope[:MAX_QUOTED_LENGTH]
        raise UnknownServiceError(f"the service {name!r} is not offered for monitoring in the scope {scope!r}")
    gate = get_gate(load)
    gate.times_asked += 1
    if request.has_queue:
        gate.queued_services.add(request.service_name)
    elif request.HasField("has_queue"):
        gate.queued_services.discard(request.service_name)
    cancelling = gate.cancelling_services
    (cancelling.add if request.cancels_on_disconnect else cancelling.discard)(request.service_name)
    return load


class Pacer:
    """Decides when the next load report is sent to one watching balancer.

    After a report, it collects changes for the watcher's interval. The first report after a quiet time is followed only
    by the shortest delay, so that a single short request does not seem to run for the whole interval.
    """

    def __init__(
        self, load: ServiceLoad, *, min_interval_ms: int, keep_alive_s: float, wake: Callable[[], None]
    ) -> None:
        self._load = load
        self._interval_s = max(min(min_interval_ms / 1000, keep_alive_s), REPORT_COALESCE_S)
        self._keep_alive_s = keep_alive_s
        self._wake = wake
        """Has the watcher's sender call `poll`. Any thread may call it."""
        self._last_report: LoadReportResponse | None = None
        self._reported_at = -math.inf
        self._reported_capacity = 0
        self._delay_s: float | None = None
        """The seconds after the last report during which changes are collected, or None once they are over."""
        self._repeat_at = 0.0
        self._times_asked = 0

    def on_change(self) -> None:
        """Wake the sender, unless it will poll at the end of its delay and the change can wait until then."""
        if self._delay_s is None or self._load.request_capacity != self._reported_capacity:
            self._wake()

    def poll(self) -> LoadReportResponse | None:
        """Return the current load report if a change or a keep-alive is due, and otherwise None."""
        now, was_quiet = monotonic(), self._delay_s is None
        if self._delay_s is not None and self._load.request_capacity != self._reported_capacity:
            self._delay_s = REPORT_COALESCE_S
        if self._delay_s is not None and now < self._reported_at + self._delay_s:
            return None
        # Before the load is read, so that no change is missed.
        self._delay_s = None
        report = self._load.report()
        if report == self._last_report and now < self._repeat_at:
            return None
        if self._may_skip(report, now):
            self._delay_s = now - self._reported_at + self._interval_s
            return None
        self._times_asked = get_gate(self._load).times_asked
        is_first = was_quiet and now >= self._reported_at + self._interval_s
        self._last_report, self._reported_at = report, now
        self._reported_capacity = report.server_stats.request_capacity
        self._delay_s = REPORT_COALESCE_S if is_first else self._interval_s
        # Random, so that watches that began at the same time do not repeat their reports at the same time.
        self._repeat_at = now + self._keep_alive_s * random.uniform(1 - KEEP_ALIVE_JITTER, 1)  # noqa: S311 - no secret
        return add_oldest(report, self._load)

    def _may_skip(self, report: LoadReportResponse, now: float) -> bool:
        """A queue sees its calls come and go, so other totals are no news, unless a poll has told it another load."""
        gate, last = get_gate(self._load), self._last_report
        if not gate.queued_services or last is None or gate.times_asked != self._times_asked:
            return False
        is_same = (report.server_stats, report.known_load_rate) == (last.server_stats, last.known_load_rate)
        return is_same and now < self._reported_at + MAX_SKIPPED_REPORTS * self._interval_s

    def next_poll_s(self) -> float:
        """Return the seconds until the load must be polled again, even without a call of `wake`."""
        if self._delay_s is not None:
            return max(0.0, self._reported_at + self._delay_s - monotonic())
        left_s = max(0.0, self._repeat_at - monotonic())
        return min(MIN_MACHINE_INTERVAL_S, left_s) if self._load.is_measured else left_s


def add_oldest(report: LoadReportResponse, load: ServiceLoad) -> LoadReportResponse:
    """Return a copy with the age of the oldest call, if that is measured. It would make each report differ."""
    if not (gate := get_gate(load)).queued_services:
        return report
    method, seconds = gate.find_oldest()
    full = LoadReportResponse(oldest_method=method, oldest_seconds=seconds)
    full.MergeFrom(report)
    return full


def build_orca_report(loads: Collection[ServiceLoad]) -> bytes:
    """Return the combined ORCA report of a server's services, or b"" if they had too few requests."""
    capacity = sum(load.request_capacity for load in loads)
    measured = [throughput for load in loads if load.reports_orca and (throughput := load.measure_throughput())]
    if not capacity or not measured:
        return b""
    return orca_pb2.OrcaLoadReport(
        rps_fractional=sum(each.ended_per_s for each in measured),
        eps=sum(each.failed_per_s for each in measured),
        application_utilization=sum(each.busy for each in measured) / capacity,
    ).SerializeToString()


class OrcaTrailer:
    """Provides a service's ORCA load report as trailing metadata, cached briefly. Thread-safe."""

    def __init__(self, load: ServiceLoad) -> None:
        load.reports_orca = True
        self._load = load
        self._built_at = 0.0
        self._metadata: tuple[tuple[str, bytes], ...] = ()

    def __call__(self) -> tuple[tuple[str, bytes], ...]:
        now = monotonic()
        if now - self._built_at >= ORCA_INTERVAL_S:
            self._built_at = now
            report = build_orca_report((self._load,))
            self._metadata = ((ORCA_TRAILER_KEY, report),) if report else ()
        return self._metadata


def orca_interval_s(request: orca_pb2.OrcaLoadReportRequest) -> float:
    return max(ORCA_INTERVAL_S, request.report_interval.seconds + request.report_interval.nanos / 1e9)


def build_orca_service(function: Callable[..., Any]) -> grpc.GenericRpcHandler:
    """Return the service for either kind of server. `function` is its only method, and sends the reports as bytes."""
    handler: grpc.RpcMethodHandler[Any, Any] = grpc.unary_stream_rpc_method_handler(
        function, request_deserializer=orca_pb2.OrcaLoadReportRequest.FromString
    )
    return grpc.method_handlers_generic_handler(ORCA_SERVICE_NAME, {"StreamCoreMetrics": handler})


class _OrcaWatcher:
    def __init__(self, send: Callable[[bytes], None], interval_s: float) -> None:
        self.send = send
        self.interval_s = interval_s
        self.due_at = math.inf


class OrcaStreamHandler:
    """Streams ORCA load reports from a synchronous server, without a thread for each client.

    Because of the attribute `experimental_non_blocking`, gRPC calls this object with a third argument, a function that
    sends a report. It also keeps the stream open after `__call__` has returned.
    """

    experimental_non_blocking = True

    def __init__(self, loads: Collection[ServiceLoad]) -> None:
        self._loads = loads
        self._watchers: set[_OrcaWatcher] = set()
        self._changed = threading.Condition()
        self._timer: threading.Thread | None = None
        self.experimental_thread_pool = ThreadPoolExecutor(MAX_ORCA_THREADS, thread_name_prefix="orca")

    def __call__(
        self, request: orca_pb2.OrcaLoadReportRequest, context: grpc.ServicerContext, send: Callable[[bytes], None]
    ) -> None:
        """Send a client its first report. The timer schedules the later ones."""
        watcher = _OrcaWatcher(send, orca_interval_s(request))
        with self._changed:
            self._watchers.add(watcher)
            self._changed.notify()
            if self._timer is None:
                self._timer = threading.Thread(target=self._schedule, name="orca-clock", daemon=True)
                self._timer.start()
        if context.add_callback(partial(self._remove, watcher)):
            self._send(watcher)
        else:
            self._remove(watcher)

    def _remove(self, watcher: _OrcaWatcher) -> None:
        with self._changed:
            self._watchers.discard(watcher)

    def _schedule(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._watchers)
                now = monotonic()
                due = [watcher for watcher in self._watchers if watcher.due_at <= now]
            for watcher in due:
                watcher.due_at = math.inf
                self.experimental_thread_pool.submit(self._send, watcher)
            sleep(ORCA_INTERVAL_S)

    def _send(self, watcher: _OrcaWatcher) -> None:
        # A client that does not read delays this. Its next report is due only afterwards.
        watcher.send(build_orca_report(self._loads))
        watcher.due_at = monotonic() + watcher.interval_s
