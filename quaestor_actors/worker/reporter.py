"""The gRPC service that reports loads to the balancer.

`ReportLoad` reports on request, and `WatchLoad` at each change.
"""

from __future__ import annotations

import math
import random
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor

import grpc

from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.machine import MIN_MEASUREMENT_INTERVAL_S
from quaestor_actors.worker.own_threads import assign_thread_pools

MAX_NAME_LENGTH_IN_ERRORS = 100
"""The maximum number of characters of a service name or scope that an error message quotes.

If a gRPC status message exceeded the client's size limit, the client would get a different error instead.
"""

MAX_LOAD_WATCHERS = 64
"""The maximum number of balancer processes that may stream load reports with `WatchLoad`.

Further ones have to use `ReportLoad`.
"""

WATCHER_REFUSAL_THREADS = 2
"""The number of extra threads that refuse further watchers when all slots are taken."""

REPORT_COALESCE_S = 0.005
"""The minimum seconds after a load report during which further changes are collected into one report."""

REPORT_KEEP_ALIVE_S = 30.0
"""The seconds after which an unchanged load report is sent again.

A shorter time would cost a balancer with a thousand idle workers too much.
"""

KEEP_ALIVE_JITTER_FRACTION = 0.25
"""The largest fraction of the keep-alive interval by which a repeated report may come early."""

TOO_MANY_WATCHERS_MESSAGE = f"{MAX_LOAD_WATCHERS} watchers already; use ReportLoad instead"


class UnknownServiceError(LookupError):
    """The server does not report the load of this service."""


class LoadsByService:
    """The loads that a server reports, by service name, in one scope."""

    def __init__(self, loads: Mapping[str, ServiceLoad], *, scope: str) -> None:
        """Store the loads and their scope. The mapping is read again at every call."""
        self._loads = loads
        self._scope = scope

    def find(self, request: load_reporting_pb2.LoadReportRequest) -> ServiceLoad:
        """Return the load of the requested service.

        Raises:
            UnknownServiceError: There is none. The protocol demands the status OUT_OF_RANGE for this.
        """
        load = self._loads.get(request.service_name) if request.scope == self._scope else None
        if load is None:
            name, scope = request.service_name[:MAX_NAME_LENGTH_IN_ERRORS], request.scope[:MAX_NAME_LENGTH_IN_ERRORS]
            raise UnknownServiceError(f"the service {name!r} is not offered for monitoring in the scope {scope!r}")
        return load


class LoadReportPacer:
    """Decides when the next load report is sent to one watching balancer.

    After a report, it collects changes for the watcher's interval. The first report after a quiet time is followed only
    by the shortest delay, so that a single short request does not seem to run for the whole interval.
    """

    def __init__(
        self, load: ServiceLoad, *, min_interval_ms: int, keep_alive_s: float, wake: Callable[[], None]
    ) -> None:
        """Create the pacer for a watcher that has not received a report yet.

        `wake` has the watcher's sender call `poll_due_report`. Any thread may call it.
        """
        self._load = load
        self._interval_s = max(min(min_interval_ms / 1000, keep_alive_s), REPORT_COALESCE_S)
        self._keep_alive_s = keep_alive_s
        self._wake = wake
        self._last_report: load_reporting_pb2.LoadReportResponse | None = None
        self._reported_at = -math.inf
        self._reported_capacity = 0
        self._delay_s: float | None = None
        """The seconds after the last report during which changes are collected, or None once they are over."""
        self._next_keep_alive_at = 0.0

    def on_change(self) -> None:
        """Wake the sender, unless it will poll at the end of its delay and the change can wait until then."""
        if self._delay_s is None or self._load.request_capacity != self._reported_capacity:
            self._wake()

    def poll_due_report(self) -> load_reporting_pb2.LoadReportResponse | None:
        """Return the current load report if a change or a keep-alive is due, and otherwise None."""
        now, was_quiet = time.monotonic(), self._delay_s is None
        if self._delay_s is not None and self._load.request_capacity != self._reported_capacity:
            self._delay_s = REPORT_COALESCE_S
        if self._delay_s is not None and now < self._reported_at + self._delay_s:
            return None
        # Before the load is read, so that no change is missed.
        self._delay_s = None
        report = self._load.report()
        if report == self._last_report and now < self._next_keep_alive_at:
            return None
        is_first = was_quiet and now >= self._reported_at + self._interval_s
        self._last_report, self._reported_at, self._reported_capacity = (
            report,
            now,
            report.server_stats.request_capacity,
        )
        self._delay_s = REPORT_COALESCE_S if is_first else self._interval_s
        # Random, so that watches that began at the same time do not repeat their reports at the same time.
        self._next_keep_alive_at = now + self._keep_alive_s * random.uniform(1 - KEEP_ALIVE_JITTER_FRACTION, 1)  # noqa: S311 - no secret
        return report

    def compute_poll_delay_s(self) -> float:
        """Return the seconds until the load must be polled again, even without a call of `wake`."""
        if self._delay_s is not None:
            return max(0.0, self._reported_at + self._delay_s - time.monotonic())
        until_repetition_s = max(0.0, self._next_keep_alive_at - time.monotonic())
        return min(MIN_MEASUREMENT_INTERVAL_S, until_repetition_s) if self._load.is_measured else until_repetition_s


class LoadReporter(load_reporting_pb2_grpc.LoadReportingGrpcServicer):
    """The gRPC service that reports the load of each service to balancers, for synchronous servers.

    An unknown service is answered with OUT_OF_RANGE, as the protocol demands. `WatchLoad` streams run on their own
    threads, so that they take none away from requests.
    """

    def __init__(
        self, loads: Mapping[str, ServiceLoad], *, scope: str = "", keep_alive_s: float = REPORT_KEEP_ALIVE_S
    ) -> None:
        """Store the loads to report, and create the watchers' thread pool.

        Args:
            loads: By service name; read at every call.
            scope: Partition of the registry in which the services are registered.
            keep_alive_s: How often an unchanged report is repeated for watchers.
        """
        self._loads_by_service = LoadsByService(loads, scope=scope)
        self._keep_alive_s = keep_alive_s
        self._watcher_slots = threading.BoundedSemaphore(MAX_LOAD_WATCHERS)
        threads = ThreadPoolExecutor(
            max_workers=MAX_LOAD_WATCHERS + WATCHER_REFUSAL_THREADS, thread_name_prefix="load-watcher"
        )
        assign_thread_pools(self, WatchLoad=threads)

    def ReportLoad(  # noqa: N802 - the protocol's name
        self, request: load_reporting_pb2.LoadReportRequest, context: grpc.ServicerContext
    ) -> load_reporting_pb2.LoadReportResponse:
        """Return the load of one service."""
        return self._find_service_load_or_abort_call(request, context).report()

    def WatchLoad(  # noqa: N802 - the protocol's name
        self, request: load_reporting_pb2.LoadReportRequest, context: grpc.ServicerContext
    ) -> Iterator[load_reporting_pb2.LoadReportResponse]:
        """Send the load of one service now and at each change, until the watcher leaves."""
        load = self._find_service_load_or_abort_call(request, context)
        if not self._watcher_slots.acquire(blocking=False):
            context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, TOO_MANY_WATCHERS_MESSAGE)
        try:
            yield from self._iter_reports(load, request.min_interval_ms, context)
        finally:
            self._watcher_slots.release()

    def _iter_reports(
        self, load: ServiceLoad, min_interval_ms: int, context: grpc.ServicerContext
    ) -> Iterator[load_reporting_pb2.LoadReportResponse]:
        changed = threading.Event()
        left = threading.Event()
        watched = LoadReportPacer(
            load, min_interval_ms=min_interval_ms, keep_alive_s=self._keep_alive_s, wake=changed.set
        )

        def on_disconnect() -> None:
            left.set()
            changed.set()

        if not context.add_callback(on_disconnect):
            return
        unsubscribe = load.on_change(watched.on_change)
        try:
            while True:
                # Cleared before the load is read, so that no change is missed.
                changed.clear()
                if left.is_set():
                    return
                report = watched.poll_due_report()
                if report is not None:
                    yield report
                changed.wait(watched.compute_poll_delay_s())
        finally:
            unsubscribe()

    def _find_service_load_or_abort_call(
        self, request: load_reporting_pb2.LoadReportRequest, context: grpc.ServicerContext
    ) -> ServiceLoad:
        try:
            return self._loads_by_service.find(request)
        except UnknownServiceError as error:
            context.abort(grpc.StatusCode.OUT_OF_RANGE, str(error))
            raise AssertionError("abort() raises") from error
