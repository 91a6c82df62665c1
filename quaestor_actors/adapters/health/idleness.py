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
from quaestor_actors.adapters.health.target_tasks import TargetKeyT, TargetTasks
from quaestor_actors.errors import OperationError
from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc
from quaestor_actors.util.data_classes import dataclass

REPORT_LOAD_TIMEOUT_S = 1.0
"""The timeout of one `ReportLoad` call, which asks a server for its load."""

FAST_POLL_PHASE_DURATION_S = 2.0
FAST_POLL_INTERVAL_S = 0.1
SLOW_POLL_INTERVAL_S = 0.5
"""The seconds between two load polls of a server that is still busy after `FAST_POLL_PHASE_DURATION_S`.

Until then, `FAST_POLL_INTERVAL_S` applies.
"""

MAX_POLLS_PER_S = 500
"""The maximum polls per second of all servers together. With more servers, the intervals grow."""

IDLE_DETAIL = "no request is running"
"""The report for a server whose services have all said so. Any other report explains why that is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IdlenessTarget:
    """A server that is polled until it has no running requests."""

    address: str
    """The server's address, as `host:port`."""
    service_names: tuple[str, ...] = ()
    """The services that must all be idle. Without any, the server counts as idle at once."""
    scope: str = ""
    """The scope of the service names, which is sent in every `ReportLoad` request."""
    credentials: Credentials | None = None
    """The credentials for the connection, or None for plain text."""

    @property
    def address_and_credentials(self) -> ServerTarget:
        """The server's address and credentials."""
        return self.address, self.credentials


class IdlenessPoller(TargetTasks[TargetKeyT]):
    """Polls any number of servers, and reports each of them once, when it is idle.

    Call all methods on the loop (`LoopThread.post`). `on_idle` runs there, never before `add` has returned. It gets the
    key and a line for users, and the key is then removed. It is never called for a target that was removed.
    """

    def __init__(self, *, loop: LoopThread, on_idle: Callable[[TargetKeyT, str], None]) -> None:
        """Create a poller that has no servers yet."""
        super().__init__(loop)
        self._on_idle = on_idle

    def add(self, key: TargetKeyT, target: IdlenessTarget) -> None:
        """Start polling a server under the caller's key, replacing any previous server with that key."""
        self._replace_task(key, self._report_when_idle(key, target))

    async def _report_when_idle(self, key: TargetKeyT, target: IdlenessTarget) -> None:
        try:
            detail = await self._wait_until_idle(target) if target.service_names else "there is no service to ask"
        except OperationError as error:
            detail = f"no connection to {target.address}: {error}"
        del self._tasks[key]
        self._on_idle(key, detail)

    async def _wait_until_idle(self, target: IdlenessTarget) -> str:
        started = self._loop.time()
        async with connect(target.address_and_credentials) as channel:
            stub = load_reporting_pb2_grpc.LoadReportingGrpcStub(channel)
            while True:
                loads = await asyncio.gather(*(_fetch_load(stub, target, name) for name in target.service_names))
                if not any(load.current_requests for load in loads):
                    return "; ".join(load.unknown_reason for load in loads if load.unknown_reason) or IDLE_DETAIL
                is_polling_fast = self._loop.time() - started < FAST_POLL_PHASE_DURATION_S
                interval_s = FAST_POLL_INTERVAL_S if is_polling_fast else SLOW_POLL_INTERVAL_S
                await asyncio.sleep(max(interval_s, len(self._tasks) / MAX_POLLS_PER_S))


async def count_running_requests(target: IdlenessTarget) -> int | None:
    """Return the running requests of a server's busiest service, or None if it is unknown whether it has any."""
    try:
        async with connect(target.address_and_credentials) as channel:
            stub = load_reporting_pb2_grpc.LoadReportingGrpcStub(channel)
            loads = await asyncio.gather(*(_fetch_load(stub, target, name) for name in target.service_names))
    except OperationError:
        # Its health check reports the same error.
        return None
    count = max(load.current_requests for load in loads)
    return None if not count and any(load.unknown_reason for load in loads) else count


@dataclass(frozen=True, slots=True, kw_only=True)
class _RunningRequestCount:
    current_requests: int = 0
    unknown_reason: str = ""
    """The reason why the number of requests is unknown; empty if it is known."""


async def _fetch_load(
    stub: load_reporting_pb2_grpc.LoadReportingGrpcAsyncStub, target: IdlenessTarget, name: str
) -> _RunningRequestCount:
    request = load_reporting_pb2.LoadReportRequest(scope=target.scope, service_name=name)
    try:
        response = await call_with_retry(lambda: stub.ReportLoad(request, timeout=REPORT_LOAD_TIMEOUT_S))
    except grpc.aio.AioRpcError as error:
        if error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED or await _is_server_busy(target, error):
            return _RunningRequestCount(current_requests=1)
        return _RunningRequestCount(
            unknown_reason=f'service "{name}" does not report its load: {_describe_rpc_error(target, error)}'
        )
    return _RunningRequestCount(current_requests=max(0, response.server_stats.current_requests))


async def _is_server_busy(target: IdlenessTarget, error: grpc.aio.AioRpcError) -> bool:
    is_late = error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    return is_late and await is_server_responsive(target.address_and_credentials, timeout_s=REPORT_LOAD_TIMEOUT_S)


def _describe_rpc_error(target: IdlenessTarget, error: grpc.aio.AioRpcError) -> str:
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
