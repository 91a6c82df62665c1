"""An interceptor that counts the requests of an asyncio server."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Any

import grpc
import grpc.aio

from quaestor_actors.worker.aio.orca import prepare_load_report
from quaestor_actors.worker.counting import MAX_CACHED_METHODS, CountedMethodFilter
from quaestor_actors.worker.load import ServiceLoad
from quaestor_actors.worker.orca import OrcaTrailer


class CountRequests(grpc.aio.ServerInterceptor):
    """Counts the requests of an asyncio server, from their arrival to the end of their calls.

    It also adds the load to the trailing metadata of each response, by which gRPC's own clients weight the servers.

    Failed and cancelled requests count, too. gRPC runs methods that are not coroutines on a thread. Such a request
    stops counting when its client leaves, although the thread may still be working. A stream from a thread may count as
    answered although its last response cannot be serialized, because gRPC lets the thread run ahead.
    """

    def __init__(self, load: ServiceLoad, methods: Collection[str] | None = None) -> None:
        """Store the load in which the requests of the given methods are counted.

        See `CountedMethodFilter` for `methods` and its default.
        """
        self._service_load = load
        self._orca_trailer_provider = OrcaTrailer(load)
        self._counted_method_filter = CountedMethodFilter(methods)
        self._handler_wrappers: dict[str, tuple[object, Callable[[], grpc.RpcMethodHandler[Any, Any]]]] = {}
        """The last handler of each method and its wrapper. Most methods have the same handler for all calls."""

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any] | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        """Count a request until its call ends."""
        if not self._counted_method_filter.includes(handler_call_details.method):
            return await continuation(handler_call_details)
        try:
            handler = await continuation(handler_call_details)
        except Exception:
            # A later interceptor has raised, and gRPC answers with UNKNOWN.
            self._service_load.add_failure()
            raise
        if handler is None:
            # gRPC answers with UNIMPLEMENTED.
            self._service_load.add_failure()
            return None
        self._service_load.start_request()
        get_call_task().add_done_callback(lambda _: self._service_load.end_request())
        known = self._handler_wrappers.get(handler_call_details.method)
        if known is None or known[0] is not handler:
            if len(self._handler_wrappers) >= MAX_CACHED_METHODS:
                self._handler_wrappers.clear()
            known = handler, prepare_load_report(handler, self._service_load, self._orca_trailer_provider)
            self._handler_wrappers[handler_call_details.method] = known
        return known[1]()


def get_call_task() -> asyncio.Task[Any]:
    """Return the asyncio task in which gRPC runs the current call. Call this only from an interceptor.

    gRPC runs the interceptors, the method and the sending of the responses in this one task, and cancels the task with
    the call. So a callback for the end of the task tells when the call has ended.
    """
    task = asyncio.current_task()
    if task is None:
        raise RuntimeError("gRPC runs interceptors in tasks")
    return task
