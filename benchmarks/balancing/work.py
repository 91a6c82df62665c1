"""The service that the servers of the benchmarks offer, in plain gRPC.

A server takes no processor time for the work: it knows from each request when that is done, and waits until then. A
timer that is late makes one answer late, and not those behind it in the line.
"""

from __future__ import annotations

import asyncio
import struct
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass

import grpc
import grpc.aio

from balancing.simulation import Line, Server

_SERVICE, _METHOD = "quaestor.benchmark.Work", "Do"
WORK_PATH = f"/{_SERVICE}/{_METHOD}"
WORK = struct.Struct("!d")
"""The beginning of a request: seconds of work for a server of speed 1. The response is the rest of the request."""


@dataclass(slots=True)
class Clock:
    """The time of a run, which is the same in all processes of a machine."""

    begin: float = 0.0
    """On the monotonic clock."""

    def now(self) -> float:
        """Return the seconds since the beginning."""
        return time.monotonic() - self.begin


def handler(
    server: Server, clock: Clock, *, count: Callable[[], AbstractContextManager[object]] = nullcontext
) -> grpc.GenericRpcHandler:
    """Return the service of one server; `count` is entered for as long as a request is there."""
    line = Line(server)

    async def work(request: bytes, context: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
        now = clock.now()
        if now >= server.fails_at_s:
            await context.abort(grpc.StatusCode.INTERNAL, "this server fails every call")
        with count():
            await asyncio.sleep(line.take(*WORK.unpack_from(request), now=now) - now)
        return request[WORK.size :]

    # No serializers: the messages are bytes as they are.
    method: grpc.RpcMethodHandler[bytes, bytes] = grpc.unary_unary_rpc_method_handler(work)
    return grpc.method_handlers_generic_handler(_SERVICE, {_METHOD: method})
