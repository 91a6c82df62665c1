"""Finds out when a server has no running requests, by polling its load.

An agent's supervisor uses this before it stops a server that gets no new requests. A missing answer must not delay the
stop, so a service that does not report its load counts as idle. But a live service that is too busy to answer counts as
busy.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import grpc

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import (
    Credentials,
    ServerTarget,
    call_with_retry,
    connect,
    is_server_responsive,
    to_printable_line,
)
from quaestor_actors.adapters.health.grpc_health import Key
from quaestor_actors.adapters.health.plain_probes import TargetTasks
from quaestor_actors.errors import OperationError
from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc
from quaestor_actors.util.data_classes import dataclass

REPORT_LOAD_TIMEOUT_S = 1.0
FAST_POLL_PHASE_S = 2.0
FAST_POLL_INTERVAL_S = 0.1
SLOW_POLL_INTERVAL_S = 0.5
MAX_POLLS_PER_S = 500
"""For all servers together. With more servers, the intervals grow."""

IDLE_DETAIL = "no request is running"
"""The report for a server whose services have all said so. Any other report explains why that is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IdlenessTarget:
    address: str
    service_names: tuple[str, ...] = ()
    """All must be idle. Without any, the server counts as idle at once."""
    scope: str = ""
    credentials: Credentials | None = None
    """None for plain text."""
    delay_s: float = 0.0
    """For so long, further requests may come, so the server is not asked."""

    @property
    def server(self) -> ServerTarget:
        return self.address, self.credentials


class IdlenessPoller(TargetTasks[Key]):
    """Polls any number of servers, and reports each of them once, when it is idle.

    Call all methods on the loop (`LoopThread.post`). `on_idle` runs there, never before `add` has returned. It gets the
    key and a line for users, and the key is then removed. It is never called for a target that was removed.
    """

    def __init__(self, *, loop: LoopThread, on_idle: Callable[[Key, str], None]) -> None:
        super().__init__(loop)
        self._on_idle = on_idle

    def add(self, key: Key, target: IdlenessTarget) -> None:
        self._replace_task(key, self._report_when_idle(key, target))

    async def _report_when_idle(self, key: Key, target: IdlenessTarget) -> None:
        try:
            detail = await self._wait_until_idle(target) if target.service_names else "there is no service to ask"
        except OperationError as error:
            detail = f"no connection to {target.address}: {error}"
        del self._tasks[key]
        self._on_idle(key, detail)

    async def _wait_until_idle(self, target: IdlenessTarget) -> str:
        await asyncio.sleep(target.delay_s)
        started = self._loop.time()
        async with connect(target.server) as channel:
            stub = load_reporting_pb2_grpc.LoadReportingGrpcStub(channel)
            while True:
                loads = await asyncio.gather(*(_fetch_load(stub, target, name) for name in target.service_names))
                if not any(load.running for load in loads):
                    return "; ".join(load.unknown_reason for load in loads if load.unknown_reason) or IDLE_DETAIL
                is_polling_fast = self._loop.time() - started < FAST_POLL_PHASE_S
                interval_s = FAST_POLL_INTERVAL_S if is_polling_fast else SLOW_POLL_INTERVAL_S
                await asyncio.sleep(max(interval_s, len(self._tasks) / MAX_POLLS_PER_S))


async def count_running_requests(target: IdlenessTarget) -> int | None:
    """Return the running requests of a server's busiest service, or None if it is unknown whether it has any."""
    try:
        async with connect(target.server) as channel:
            stub = load_reporting_pb2_grpc.LoadReportingGrpcStub(channel)
            loads = await asyncio.gather(*(_fetch_load(stub, target, name) for name in target.service_names))
    except OperationError:
        # Its health check reports the same error.
        return None
    count = max(load.running for load in loads)
    return None if not count and any(load.unknown_reason for load in loads) else count


@dataclass(frozen=True, slots=True, kw_only=True)
class _Load:
    running: int = 0
    unknown_reason: str = ""


async def _fetch_load(
    stub: load_reporting_pb2_grpc.LoadReportingGrpcAsyncStub, target: IdlenessTarget, name: str
) -> _Load:
    request = load_reporting_pb2.LoadReportRequest(scope=target.scope, service_name=name)
    try:
        response = await call_with_retry(lambda: stub.ReportLoad(request, timeout=REPORT_LOAD_TIMEOUT_S))
    except grpc.aio.AioRpcError as error:
        if await _is_busy(target, error):
            return _Load(running=1)
        return _Load(unknown_reason=f'service "{name}" does not report its load: {_explain(target, error)}')
    return _Load(running=max(0, response.server_stats.current_requests))


async def _is_busy(target: IdlenessTarget, error: grpc.aio.AioRpcError) -> bool:
    if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
        return await is_server_responsive(target.server, timeout_s=REPORT_LOAD_TIMEOUT_S)
    return error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED


def _explain(target: IdlenessTarget, error: grpc.aio.AioRpcError) -> str:
    match error.code():
        case grpc.StatusCode.DEADLINE_EXCEEDED:
            return f"no answer within {REPORT_LOAD_TIMEOUT_S:g} s"
        case grpc.StatusCode.UNAVAILABLE:
            # gRPC's text is a chain of causes. The last one helps users.
            cause = (error.details() or "").rsplit(": ", maxsplit=1)[-1]
            return f"no connection to {target.address}: {to_printable_line(cause)}"
        case grpc.StatusCode.UNIMPLEMENTED:
            return "the server does not implement Quaestor.LoadReporting.LoadReportingGrpc"
        case grpc.StatusCode.OUT_OF_RANGE:
            return "it is not offered for monitoring"
        case code:
            return f"{code.name}: {to_printable_line(error.details())}"
