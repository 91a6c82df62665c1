"""A gRPC service that notes when each call arrives: `noting_member.py SERVICE PORT FOLDER [VERSION]`.

It appends a line to `FOLDER/PORT` for each call of `/SERVICE/Call`: when it began, as its metadata `began` says, and
when it arrived, in seconds of the monotonic clock. Calls that it refuses because it is ending are there, too.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc

from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer

CAPACITY = 16
WORK_S = 0.005
"""The time of each call, so that some calls run at any moment."""


def main() -> None:
    """Serve until SIGTERM."""
    service, port, folder = sys.argv[1:4]

    def call(_request: bytes, _context: grpc.ServicerContext) -> bytes:
        time.sleep(WORK_S)
        return b""

    load = ServiceLoad(request_capacity=CAPACITY)
    server = WorkerServer(port=int(port), loads={service: load}, interceptors=[CountRequests(load)])
    # Without serializers, messages are bytes.
    method: grpc.RpcMethodHandler[Any, Any] = grpc.unary_unary_rpc_method_handler(call)
    server.grpc_server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, {"Call": method}),))
    _note_calls(server, f"/{service}/Call", Path(folder) / port)
    server.start()
    server.wait()


def _note_calls(server: WorkerServer, path: str, file: Path) -> None:
    notes = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    # The first interceptor, which refuses calls. Others do not hear of those.
    first = server._admission
    intercept = first.intercept_service

    def noting(
        continuation: Callable[[grpc.HandlerCallDetails], grpc.RpcMethodHandler[Any, Any] | None],
        details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        if details.method == path:
            began = dict(details.invocation_metadata).get("began", 0)
            os.write(notes, f"{began} {time.monotonic()}\n".encode())
        return intercept(continuation, details)

    first.intercept_service = noting  # type: ignore[method-assign]


if __name__ == "__main__":
    main()
