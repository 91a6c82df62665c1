"""A process with one synchronous server of our worker SDK, which takes one call at a time, and sleeps for its work.

First answer, unasked: its port. Any question gets `[[begin, end], ...]` for the calls since the last one, in seconds of
the monotonic clock.
"""

from __future__ import annotations

import sys
import time

import grpc

from balancing.children import answer
from balancing.deployed_balancer import HOST_NAME, SERVICE_NAME
from balancing.work import WORK, WORK_PATH
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer


def main() -> None:
    """Serve until there are no more questions."""
    runs: list[tuple[float, float]] = []

    def work(request: bytes, _context: object) -> bytes:
        began = time.monotonic()
        if work_s := WORK.unpack(request)[0]:
            time.sleep(work_s)
            runs.append((began, time.monotonic()))
        return b""

    _, service, method = WORK_PATH.split("/")
    handler = grpc.method_handlers_generic_handler(service, {method: grpc.unary_unary_rpc_method_handler(work)})
    load = ServiceLoad(request_capacity=1)
    server = WorkerServer(
        port=0, host_name=HOST_NAME, loads={SERVICE_NAME: load}, interceptors=[CountRequests(load)], handlers=[handler]
    )
    server.start()
    answer(server.port)
    for _ in sys.stdin:
        answer([runs.pop(0) for _ in range(len(runs))])
    server.stop()


if __name__ == "__main__":
    main()
