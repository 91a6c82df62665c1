"""Empty gRPC calls, beside which messages are measured.

`python -m leading.empty_calls HOST` answers them, and prints its address. `python -m leading.empty_calls ADDRESS COUNT`
makes so many, and prints the milliseconds of each.
"""

from __future__ import annotations

import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc

METHOD = "/benchmark.Empty/Call"
_DEADLINE_S = 30.0
_WARM_UP_CALLS = 200
"""Each turn has a new process and connection, while the member that it is compared with has long been running."""


def _serve(host: str) -> None:
    _, service, method = METHOD.split("/")
    handler: Any = grpc.unary_unary_rpc_method_handler(lambda request, _: request)
    server = grpc.server(ThreadPoolExecutor(4))
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, {method: handler}),))
    port = server.add_insecure_port(f"{host}:0")
    server.start()
    print(f"{host}:{port}", flush=True)
    server.wait_for_termination()


def _call(address: str, count: int) -> None:
    call: Any = grpc.insecure_channel(address).unary_unary(METHOD)
    for _ in range(_WARM_UP_CALLS):
        call(b"", wait_for_ready=True, timeout=_DEADLINE_S)
    taken_ms = []
    for _ in range(count):
        before = time.perf_counter()
        call(b"", timeout=_DEADLINE_S)
        taken_ms.append(1_000 * (time.perf_counter() - before))
    print(json.dumps(taken_ms))


if __name__ == "__main__":
    if sys.argv[2:]:
        _call(sys.argv[1], int(sys.argv[2]))
    else:
        _serve(sys.argv[1])
