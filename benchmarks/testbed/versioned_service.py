"""A gRPC service for changes of a configuration: `versioned_service.py VERSION PORT [BEHAVIOUR] [OPTION...]`.

Each answer of `/Versions/Which` is VERSION. BEHAVIOUR is one of:

- `serve`, the default
- `exit`: ends at once with the exit code 3
- `hang`: never listens
- `fail`: serves for S seconds (1.5), then ends with the exit code 3
- `sicken`: serves for S seconds, then reports NOT_SERVING, and goes on answering

It has the server of the SDK. With `--plain` it has that of grpcio, whose port other processes may share. It listens on
localhost, or on the address after `--host`. `--after` gives S. With `--needs FILE`, calls fail while that file is
missing, like those of a service whose migration has not run. `--stock` is `--plain` without load reports.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from quaestor_actors.rpc import load_reporting_pb2_grpc
from quaestor_actors.worker import CountRequests, LoadReporter, ServiceLoad, WorkerServer

SERVICE = "Versions"
METHOD = "Which"
PATH = f"/{SERVICE}/{METHOD}"
FAILURE = "it fails on purpose"
EXIT_CODE = 3
CAPACITY = 16
WORK_S = 0.005
"""The time of each call, so that some calls run at any moment."""
WATCHERS = 16
"""The threads of the plain server for streams of health and load, which never end."""
GRACE_S = 5.0

Method = Callable[[bytes, grpc.ServicerContext], bytes]


def main() -> None:
    """Behave as the command line says."""
    parser = argparse.ArgumentParser()
    parser.add_argument("version")
    parser.add_argument("port", type=int)
    parser.add_argument("behaviour", nargs="?", default="serve", choices=["serve", "exit", "hang", "fail", "sicken"])
    parser.add_argument("--after", type=float, default=1.5)
    parser.add_argument("--host", default="localhost")
    parser.add_argument("--plain", action="store_true")
    parser.add_argument("--stock", action="store_true")
    parser.add_argument("--needs", type=Path)
    arguments = parser.parse_args()
    if arguments.behaviour == "exit":
        _fail()
    if arguments.behaviour == "hang":
        signal.pause()
    serve = partial(_serve_plain, reports_load=arguments.plain) if arguments.plain or arguments.stock else _serve
    set_unhealthy, wait = serve(partial(_answer, arguments.version, arguments.needs), arguments.host, arguments.port)
    later = {"fail": _fail, "sicken": set_unhealthy}.get(arguments.behaviour)
    if later is not None:
        timer = threading.Timer(arguments.after, later)
        timer.daemon = True
        timer.start()
    wait()


def _serve(which: Method, host: str, port: int) -> tuple[Callable[[], None], Callable[[], object]]:
    """Start the server of the SDK; return how to make it unhealthy, and how to wait for its end."""
    load = ServiceLoad(request_capacity=CAPACITY)
    server = WorkerServer(port=port, host_name=host, loads={SERVICE: load}, interceptors=[CountRequests(load)])
    _add_service(server.grpc_server, which)
    server.start()
    return lambda: server.set_serving(is_serving=False), server.wait


def _serve_plain(
    which: Method, host: str, port: int, *, reports_load: bool
) -> tuple[Callable[[], None], Callable[[], object]]:
    """Start a server of grpcio with its defaults; the results are those of `_serve`."""
    load = ServiceLoad(request_capacity=CAPACITY)
    server = grpc.server(ThreadPoolExecutor(CAPACITY + WATCHERS), interceptors=[CountRequests(load)])
    _add_service(server, which)
    servicer = health.HealthServicer(experimental_non_blocking=False)
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    if reports_load:
        load_reporting_pb2_grpc.add_LoadReportingGrpcServicer_to_server(LoadReporter({SERVICE: load}), server)
    server.add_insecure_port(f"{host}:{port}")

    def set_health(status: int) -> None:
        for name in ("", SERVICE):
            servicer.set(name, status)

    def end() -> None:
        servicer.enter_graceful_shutdown()
        server.stop(GRACE_S)

    set_health(health_pb2.HealthCheckResponse.SERVING)
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=end).start())
    server.start()
    return lambda: set_health(health_pb2.HealthCheckResponse.NOT_SERVING), server.wait_for_termination


def _answer(version: str, needs: Path | None, _request: bytes, context: grpc.ServicerContext) -> bytes:
    time.sleep(WORK_S)
    if needs is not None and not needs.exists():
        context.abort(grpc.StatusCode.INTERNAL, f"{needs.name} is missing")
    return version.encode()


def _add_service(server: grpc.Server, which: Method) -> None:
    # Without serializers, messages are bytes.
    method: grpc.RpcMethodHandler[Any, Any] = grpc.unary_unary_rpc_method_handler(which)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, {METHOD: method}),))


def _fail() -> None:
    sys.stderr.write(f"{FAILURE}\n")
    sys.stderr.flush()
    os._exit(EXIT_CODE)


if __name__ == "__main__":
    main()
