"""A client process that calls a service as often as it can, one call after the other on each of its threads.

First question: `{"channel": TARGET, "options": {...}}` for a channel of gRPC's own; `{"sdk": ADDRESS}` for a balanced
channel; or `{"ask": ADDRESS}`, which asks the balancer for the best location before each call. Answer: true, when the
service has answered.
Further questions: `{"seconds": 1, "threads": 1}`, perhaps with `"per_second"`, the most calls of each thread, and
`"work_s"` for each call. Answer: `{"calls": , "rate": per second, "cpu_us": processor time of a call}`.
"""

from __future__ import annotations

import json
import math
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import grpc

from balancing.children import answer
from balancing.deployed_balancer import SERVICE_NAME, target
from balancing.work import WORK, WORK_PATH
from quaestor_actors.client import Balancers, balanced_channel
from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

_TIMEOUT_S = 20.0
_NO_WORK = WORK.pack(0.0)
_US_PER_S = 1_000_000

Call = Callable[[bytes], object]


def _method(channel: Any) -> Callable[..., Any]:
    method: Callable[..., Any] = channel.unary_unary(WORK_PATH)
    return method


def _asking(address: str, opened: ExitStack) -> Call:
    """Return a call of the location that the balancer names for it."""
    stub = ServiceDiscoveryGrpcStub(opened.enter_context(grpc.insecure_channel(address)))
    request = DiscoverServicesRequest(service_name=SERVICE_NAME, max_count=1)
    methods: dict[int, Callable[..., Any]] = {}

    def call(work: bytes) -> None:
        (location,) = stub.DiscoverTopServices(request, timeout=_TIMEOUT_S).service_locations
        if location.port not in methods:
            methods[location.port] = _method(opened.enter_context(grpc.insecure_channel(target(location.port))))
        methods[location.port](work, timeout=_TIMEOUT_S)

    return call


def _opened(question: Any, opened: ExitStack) -> Call:
    """Return a call in the wanted way."""
    if "ask" in question:
        return _asking(question["ask"], opened)
    if "sdk" in question:
        balancers = opened.enter_context(Balancers([question["sdk"]]))
        method = _method(opened.enter_context(balanced_channel(SERVICE_NAME, balancers)))
    else:
        options = list(question["options"].items())
        method = _method(opened.enter_context(grpc.insecure_channel(question["channel"], options)))
    return lambda work: method(work, timeout=_TIMEOUT_S)


def _measured(
    call: Call, *, seconds: float, threads: int, per_second: float = math.inf, work_s: float = 0.0
) -> dict[str, float]:
    began, began_cpu = time.perf_counter(), time.process_time()
    end, work = began + seconds, WORK.pack(work_s)

    def call_again_and_again(_: int) -> int:
        count = 0
        while (now := time.perf_counter()) < end or not count:
            if (early_s := began + count / per_second - now) > 0:
                time.sleep(early_s)
            call(work)
            count += 1
        return count

    with ThreadPoolExecutor(threads) as callers:
        calls = sum(callers.map(call_again_and_again, range(threads)))
    elapsed, used = time.perf_counter() - began, time.process_time() - began_cpu
    return {"calls": calls, "rate": calls / elapsed, "cpu_us": used / calls * _US_PER_S}


def main() -> None:
    """Answer questions until there are no more."""
    asked = map(json.loads, sys.stdin)
    with ExitStack() as opened:
        call = _opened(next(asked), opened)
        call(_NO_WORK)
        answer(True)  # noqa: FBT003 - as JSON
        for question in asked:
            answer(_measured(call, **question))


if __name__ == "__main__":
    main()
