"""ORCA: a service tells gRPC's own clients how fast it works, and they send it requests accordingly.

A client computes the weight of a server as requests per second / utilization:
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

TRAILER_KEY = "endpoint-load-metrics-bin"
"""The key in the trailing metadata: https://github.com/grpc/proposal/blob/master/A51-custom-backend-metrics.md"""

ORCA_SERVICE = "xds.service.orca.v3.OpenRcaService"

REFRESH_INTERVAL_S = 0.1
"""The seconds between two rebuilds of a report, and the minimum between two out-of-band reports."""

MAX_SENDERS = 16
"""The most threads that send out-of-band reports. Only a client that does not read occupies one for long."""


def build_orca_report(loads: Collection[ServiceLoad]) -> bytes:
    """Return the report of the services of one server together; empty: they had too few requests."""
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
    """The report of a service in trailing metadata, made anew from time to time. Thread-safe."""

    def __init__(self, load: ServiceLoad) -> None:
        """Report this load."""
        load.reports_orca = True
        self._load = load
        self._made_at = 0.0
        self._metadata: tuple[tuple[str, bytes], ...] = ()

    def __call__(self) -> tuple[tuple[str, bytes], ...]:
        """Return the metadata; empty: there is nothing to report."""
        now = monotonic()
        if now - self._made_at >= REFRESH_INTERVAL_S:
            self._made_at = now
            report = build_orca_report((self._load,))
            self._metadata = ((TRAILER_KEY, report),) if report else ()
        return self._metadata


def parse_report_interval(request: orca_pb2.OrcaLoadReportRequest) -> float:
    """Return how many seconds a client wants between two reports, within the limit."""
    return max(REFRESH_INTERVAL_S, request.report_interval.seconds + request.report_interval.nanos / 1e9)


def build_orca_service(behaviour: Callable[..., Any]) -> grpc.GenericRpcHandler:
    """Return the service with this method, for a server of either kind. Only the method sends and encodes reports."""
    handler: grpc.RpcMethodHandler[Any, Any] = grpc.unary_stream_rpc_method_handler(
        behaviour, request_deserializer=orca_pb2.OrcaLoadReportRequest.FromString
    )
    return grpc.method_handlers_generic_handler(ORCA_SERVICE, {"StreamCoreMetrics": handler})


class _OrcaSubscriber:
    """A client that gets reports out of band."""

    def __init__(self, send: Callable[[bytes], None], interval_s: float) -> None:
        self.send = send
        self.interval_s = interval_s
        self.due_at = math.inf


class OrcaStreamHandler:
    """The method of the service on a synchronous server. Any number of clients may watch, and none takes a thread.

    gRPC finds by the attributes how to run it: it gets a third argument, which sends a report, and the call continues
    after the method has returned.
    """

    experimental_non_blocking = True

    def __init__(self, loads: Collection[ServiceLoad]) -> None:
        """Report these loads."""
        self._loads = loads
        self._watchers: set[_OrcaSubscriber] = set()
        self._watchers_condition = threading.Condition()
        self._timer_thread: threading.Thread | None = None
        self.experimental_thread_pool = ThreadPoolExecutor(MAX_SENDERS, thread_name_prefix="orca")

    def __call__(
        self, request: orca_pb2.OrcaLoadReportRequest, context: grpc.ServicerContext, send: Callable[[bytes], None]
    ) -> None:
        """Send the first report, and leave the others to the timer thread."""
        watcher = _OrcaSubscriber(send, parse_report_interval(request))
        with self._watchers_condition:
            self._watchers.add(watcher)
            self._watchers_condition.notify()
            if self._timer_thread is None:
                self._timer_thread = threading.Thread(target=self._schedule_reports, name="orca-clock", daemon=True)
                self._timer_thread.start()
        if context.add_callback(partial(self._remove_watcher, watcher)):
            self._send_report(watcher)
        else:
            self._remove_watcher(watcher)

    def _remove_watcher(self, watcher: _OrcaSubscriber) -> None:
        with self._watchers_condition:
            self._watchers.discard(watcher)

    def _schedule_reports(self) -> None:
        while True:
            with self._watchers_condition:
                self._watchers_condition.wait_for(lambda: self._watchers)
                now = monotonic()
                due = [watcher for watcher in self._watchers if watcher.due_at <= now]
            for watcher in due:
                watcher.due_at = math.inf
                self.experimental_thread_pool.submit(self._send_report, watcher)
            time.sleep(REFRESH_INTERVAL_S)

    def _send_report(self, watcher: _OrcaSubscriber) -> None:
        # A client that does not read delays this. Its next report is due only afterwards.
        watcher.send(build_orca_report(self._loads))
        watcher.due_at = monotonic() + watcher.interval_s
