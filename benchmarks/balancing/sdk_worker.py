"""Does the work of `web_worker.py` as a server of the SDK, on $WORKER_ADDRESS: -m balancing.sdk_worker PORT."""

from __future__ import annotations

import json
import os
import sys

import grpc

from balancing.web_worker import work
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer


def _answer(request: bytes, _context: object) -> bytes:
    return json.dumps(work(json.loads(request))).encode()


if __name__ == "__main__":
    load = ServiceLoad(request_capacity=1)
    server = WorkerServer(
        host_name=os.environ["WORKER_ADDRESS"],
        port=int(sys.argv[1]),
        loads={"W": load},
        interceptors=[CountRequests(load)],
        handlers=[grpc.method_handlers_generic_handler("W", {"Do": grpc.unary_unary_rpc_method_handler(_answer)})],
    )
    server.start()
    server.wait()
