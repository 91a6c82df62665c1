"""The gRPC service that reports loads to the balancer, for asyncio servers."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress

import grpc
import grpc.aio

from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.reporter import (
    MAX_LOAD_WATCHERS,
    REPORT_KEEP_ALIVE_S,
    TOO_MANY_WATCHERS_MESSAGE,
    LoadReportPacer,
    LoadsByService,
    UnknownServiceError,
)

LoadReportContext = grpc.aio.ServicerContext[
    load_reporting_pb2.LoadReportRequest, load_reporting_pb2.LoadReportResponse
]


class LoadReporter(load_reporting_pb2_grpc.LoadReportingGrpcServicer):
    """The gRPC service that reports the load of each service to balancers, for asyncio servers."""

    def __init__(
        self, loads: Mapping[str, ServiceLoad], *, scope: str = "", keep_alive_s: float = REPORT_KEEP_ALIVE_S
    ) -> None:
        """Store the loads to report.

        Args:
            loads: By service name; read at every call.
            scope: Partition of the registry in which the services are registered.
            keep_alive_s: How often an unchanged report is repeated for watchers.
        """
        self._loads_by_service = LoadsByService(loads, scope=scope)
        self._keep_alive_s = keep_alive_s
        self._watcher_count = 0

    async def ReportLoad(  # noqa: N802 - the protocol's name
        self, request: load_reporting_pb2.LoadReportRequest, context: LoadReportContext
    ) -> load_reporting_pb2.LoadReportResponse:
        """Return the load of one service."""
        return (await self._find_service_load_or_abort_call(request, context)).report()

    async def WatchLoad(  # type: ignore[override] # noqa: N802 - the stubs forget methods that write; protocol's name
        self, request: load_reporting_pb2.LoadReportRequest, context: LoadReportContext
    ) -> None:
        """Send the load of one service now and at each change, until the watcher leaves."""
        load = await self._find_service_load_or_abort_call(request, context)
        if self._watcher_count >= MAX_LOAD_WATCHERS:
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, TOO_MANY_WATCHERS_MESSAGE)
        self._watcher_count += 1
        changed = ThreadsafeEvent()
        pacer = LoadReportPacer(
            load, min_interval_ms=request.min_interval_ms, keep_alive_s=self._keep_alive_s, wake=changed.set
        )
        unsubscribe = load.on_change(pacer.on_change)
        try:
            await self._send_reports(pacer, changed, context)
        finally:
            unsubscribe()
            self._watcher_count -= 1

    async def _send_reports(
        self, watched: LoadReportPacer, changed: ThreadsafeEvent, context: LoadReportContext
    ) -> None:
        while True:
            # Cleared before the report is read, so that no change is missed.
            changed.clear()
            report = watched.poll_due_report()
            if report is not None:
                await context.write(report)
            await changed.wait(watched.compute_poll_delay_s())

    async def _find_service_load_or_abort_call(
        self, request: load_reporting_pb2.LoadReportRequest, context: LoadReportContext
    ) -> ServiceLoad:
        try:
            return self._loads_by_service.find(request)
        except UnknownServiceError as error:
            await context.abort(grpc.StatusCode.OUT_OF_RANGE, str(error))
            raise AssertionError("abort() raises") from error


class ThreadsafeEvent:
    """An asyncio event that any thread may set. Several calls of `set` wake the loop only once."""

    def __init__(self) -> None:
        """Create an event for the running event loop."""
        self._loop = asyncio.get_running_loop()
        self._loop_event = asyncio.Event()
        self._is_set = False

    def set(self) -> None:
        """Set the event from any thread. This has no effect if the event loop has ended."""
        if self._is_set:
            return
        self._is_set = True
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._loop_event.set)

    def clear(self) -> None:
        """Clear the event. Call this before reading the changed value, so that no change is missed."""
        self._loop_event.clear()
        self._is_set = False

    async def wait(self, timeout_s: float) -> bool:
        """Wait until the event is set, and return False on timeout."""
        try:
            async with asyncio.timeout(timeout_s):
                return await self._loop_event.wait()
        except TimeoutError:
            return False
