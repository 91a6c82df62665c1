"""A gRPC service whose calls fail on demand: `failing_member.py SERVICE PORT FOLDER`, and its client.

Each call of `/SERVICE/Call` fails while the file `FOLDER/PORT.fails` exists. The request `crash` ends the process.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import grpc

from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer

PAUSE_S = 0.02


def failing_agent(service: str, folder: Path, *, keys: str = "") -> str:
    """Return an agent with two such members."""
    return f"""
- agentType: {service}
  hostName: 127.0.0.1
  executablePath: {__file__}
  commandLineArguments: "{service} {{Port}} {folder}"
  processCount: 2
  serviceNames: [{service}]
  startupWaitSeconds: 60
  drainSeconds: 0.2
  clusterShutdownAction: Kill
  {keys}
"""


@contextmanager
def calling(service: str, ports: Iterable[int]) -> Iterator[None]:
    """Call all members in turn, whatever a balancer says, until the block ends."""
    is_over = threading.Event()
    with ExitStack() as stack:
        channels = [stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{port}")) for port in ports]

        def call() -> None:
            while not is_over.wait(PAUSE_S):
                for channel in channels:
                    with suppress(grpc.RpcError):
                        channel.unary_unary(f"/{service}/Call")(b"", timeout=5)

        thread = threading.Thread(target=call)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()


def main() -> None:
    """Serve until SIGTERM."""
    service, port, folder = sys.argv[1:]

    def call(request: bytes, context: grpc.ServicerContext) -> bytes:
        if request == b"crash":
            os._exit(1)
        if (Path(folder) / f"{port}.fails").exists():
            sys.stderr.write("ERROR the database is gone\n")
            context.abort(grpc.StatusCode.INTERNAL, "the database is gone")
        return b""

    load = ServiceLoad(request_capacity=16)
    server = WorkerServer(
        port=int(port), host_name="127.0.0.1", loads={service: load}, interceptors=[CountRequests(load)]
    )
    # Without serializers, messages are bytes.
    method: grpc.RpcMethodHandler[Any, Any] = grpc.unary_unary_rpc_method_handler(call)
    server.grpc_server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, {"Call": method}),))
    server.start()
    server.wait()


if __name__ == "__main__":
    main()
