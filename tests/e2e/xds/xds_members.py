"""Servers of `Worker` that fail or hold calls when a test says so.

`python xds_members.py ADDRESS` runs a stock server until its input ends, and prints its port.
"""

from __future__ import annotations

import signal
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from quaestor_actors.rpc.load_reporting_pb2 import LoadReportResponse
from quaestor_actors.rpc.orca_pb2 import OrcaLoadReport
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer
from quaestor_actors.worker.reporter import build_orca_service

SERVICES = ("python", "node", "envoy", "go")
"""Each client has a service of its own on the same servers, so that it cannot profit from the reports of another."""

CAPACITY = 4


@dataclass
class Member:
    """One server. `/Worker/Call` has the messages of `ReportLoad`, and answers with its port."""

    port: int = 0
    status: grpc.StatusCode = grpc.StatusCode.OK
    """How its calls end. The details of an error are its port."""
    keys: list[tuple[str, str]] = field(default_factory=list)
    """For each call, the service that the client has named, and the metadata `user`."""
    loads: dict[str, ServiceLoad] = field(default_factory=dict)
    """Empty for a stock server."""
    is_free: threading.Event = field(default_factory=threading.Event)
    """Calls with the metadata `hold` wait for this."""

    def answer(self, _request: bytes, context: grpc.ServicerContext) -> bytes:
        metadata: dict[str, Any] = dict(context.invocation_metadata())
        self.keys.append((metadata.get("service", ""), metadata.get("user", "")))
        if "hold" in metadata:
            self.is_free.wait()
        if self.status is not grpc.StatusCode.OK:
            context.abort(self.status, str(self.port))
        return LoadReportResponse(timestamp_ticks=self.port).SerializeToString()

    @property
    def handler(self) -> grpc.GenericRpcHandler:
        method: grpc.RpcMethodHandler[bytes, bytes] = grpc.unary_unary_rpc_method_handler(self.answer)
        return grpc.method_handlers_generic_handler("Worker", {"Call": method})


@contextmanager
def run_stock_member(address: str = "127.0.0.1", *, utilization: float | None = None) -> Iterator[Member]:
    """Run a server that has nothing but gRPC health, and with a utilization ORCA out of band."""
    member, servicer = Member(), health.HealthServicer(experimental_non_blocking=False)
    for name in SERVICES:
        servicer.set(name, health_pb2.HealthCheckResponse.SERVING)
    server = grpc.server(ThreadPoolExecutor(48), handlers=[member.handler])
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    if utilization is not None:

        def report(_request: object, _context: object) -> Iterator[bytes]:
            yield OrcaLoadReport(application_utilization=utilization, rps_fractional=100).SerializeToString()
            member.is_free.wait()

        server.add_generic_rpc_handlers([build_orca_service(report)])
    member.port = server.add_insecure_port(f"{address}:0")
    server.start()
    try:
        yield member
    finally:
        member.is_free.set()
        server.stop(None).wait()


@contextmanager
def run_sdk_member() -> Iterator[Member]:
    """Run a server of the SDK. Its services share one load, and so their failures."""
    load = ServiceLoad(request_capacity=CAPACITY)
    member = Member(loads=dict.fromkeys(SERVICES, load))
    server = WorkerServer(port=0, host_name="127.0.0.1", loads=member.loads, interceptors=[CountRequests(load)])
    server.grpc_server.add_generic_rpc_handlers([member.handler])
    handler = signal.getsignal(signal.SIGTERM)
    server.start()
    signal.signal(signal.SIGTERM, handler)
    signal.set_wakeup_fd(-1)
    member.port = server.port
    try:
        yield member
    finally:
        member.is_free.set()
        server.stop()


if __name__ == "__main__":
    with run_stock_member(sys.argv[1]) as running:
        sys.stdout.write(f"{running.port}\n")
        sys.stdout.flush()
        sys.stdin.read()
