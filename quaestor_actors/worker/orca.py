"""Reports a service's throughput in ORCA, gRPC's standard format for load reports.

With these reports, gRPC's built-in load balancing sends more calls to faster servers. It computes a server's weight as
requests per second / utilization:
https://github.com/grpc/proposal/blob/master/A58-client-side-weighted-round-robin-lb-policy.md
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from time import monotonic
from typing import Any

import grpc

from quaestor_actors.rpc import orca_pb2
from quaestor_actors.worker.load import ServiceLoad

ORCA_TRAILER_KEY = "endpoint-load-metrics-bin"
"""The key of the gRPC trailer that has the ORCA load report.

See https://github.com/grpc/proposal/blob/master/A51-custom-backend-metrics.md
"""

ORCA_SERVICE_NAME = "xds.service.orca.v3.OpenRcaService"

ORCA_REFRESH_INTERVAL_S = 0.1
"""The seconds for which an ORCA report is cached, and the minimum between two streamed reports."""

MAX_ORCA_SENDER_THREADS = 16
"""The maximum number of threads that send streamed ORCA reports.

Only a client that does not read occupies one for long.
"""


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
        """Store the load to report, and mark it as reported through ORCA."""
        load.reports_orca = True
        self._service_load = load
        self._report_built_at = 0.0
        self._metadata: tuple[tuple[str, bytes], ...] = ()

    def __call__(self) -> tuple[tuple[str, bytes], ...]:
        """Return the trailing metadata with the load report, or an empty tuple if there is none."""
        now = monotonic()
        if now - self._report_built_at >= ORCA_REFRESH_INTERVAL_S:
            self._report_built_at = now
            report = build_orca_report((self._service_load,))
            self._metadata = ((ORCA_TRAILER_KEY, report),) if report else ()
        return self._metadata


def parse_report_interval(request: orca_pb2.OrcaLoadReportRequest) -> float:
    """Return the seconds between ORCA reports that a client asks for, raised to the minimum."""
    return max(ORCA_REFRESH_INTERVAL_S, request.report_interval.seconds + request.report_interval.nanos / 1e9)


def build_orca_service(behaviour: Callable[..., Any]) -> grpc.GenericRpcHandler:
    """Return the gRPC handler of the ORCA service, for a synchronous or an asyncio server.

    `behaviour` implements the service's only method. It must serialize the reports itself, and send them as bytes.
    """
    handler: grpc.RpcMethodHandler[Any, Any] = grpc.unary_stream_rpc_method_handler(
        behaviour, request_deserializer=orca_pb2.OrcaLoadReportRequest.FromString
    )
    return grpc.method_handlers_generic_handler(ORCA_SERVICE_NAME, {"StreamCoreMetrics": handler})


class _OrcaStreamSubscriber:
    """A client that has subscribed to a stream of ORCA load reports."""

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
        """Store the loads to report, and create the pool of sender threads."""
        self._service_loads = loads
        self._subscribers: set[_OrcaStreamSubscriber] = set()
        self._subscribers_condition = threading.Condition()
        self._timer_thread: threading.Thread | None = None
        self.experimental_thread_pool = ThreadPoolExecutor(MAX_ORCA_SENDER_THREADS, thread_name_prefix="orca")

    def __call__(
        self, request: orca_pb2.OrcaLoadReportRequest, context: grpc.ServicerContext, send: Callable[[bytes], None]
    ) -> None:
        """Subscribe a client and send its first report. The timer thread schedules the later ones."""
        watcher = _OrcaStreamSubscriber(send, parse_report_interval(request))
        with self._subscribers_condition:
            self._subscribers.add(watcher)
            self._subscribers_condition.notify()
            if self._timer_thread is None:
                self._timer_thread = threading.Thread(target=self._schedule_reports, name="orca-clock", daemon=True)
                self._timer_thread.start()
        if context.add_callback(partial(self._remove_subscriber, watcher)):
            self._send_report(watcher)
        else:
            self._remove_subscriber(watcher)

    def _remove_subscriber(self, watcher: _OrcaStreamSubscriber) -> None:
        with self._subscribers_condition:
            self._subscribers.discard(watcher)

    def _schedule_reports(self) -> None:
        while True:
            with self._subscribers_condition:
                self._subscribers_condition.wait_for(lambda: self._subscribers)
                now = monotonic()
                due = [watcher for watcher in self._subscribers if watcher.due_at <= now]
            for watcher in due:
                watcher.due_at = math.inf
                self.experimental_thread_pool.submit(self._send_report, watcher)
            time.sleep(ORCA_REFRESH_INTERVAL_S)

    def _send_report(self, watcher: _OrcaStreamSubscriber) -> None:
        # A client that does not read delays this. Its next report is due only afterwards.
        watcher.send(build_orca_report(self._service_loads))
        watcher.due_at = monotonic() + watcher.interval_s
