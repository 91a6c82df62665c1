"""A `grpc.aio` server interceptor that forwards leader-only calls to the leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

import grpc
import grpc.aio

from quaestor_actors.cluster.calls import HANDLERS, BaseLeaderOnlyCalls, forwarded, time_left

T = TypeVar("T")

_SEND_FAILED_STATUS = (grpc.StatusCode.INTERNAL, "Internal error from Core")
"""The status that grpc.aio reports when a request could not be sent."""
STATUS_TIMEOUT_S = 1.0
"""How long to wait for the leader's status after a streamed request could not be forwarded. It may never arrive."""


class LeaderOnlyCalls(BaseLeaderOnlyCalls, grpc.aio.ServerInterceptor):
    """A gRPC server interceptor that forwards calls of chosen methods to the group's leader."""

    async def intercept_service(
        self, continuation: Callable[[Any], Awaitable[Any]], handler_call_details: grpc.HandlerCallDetails
    ) -> Any:
        """Return the handler for a call, which serves it here, forwards it to the leader, or refuses it."""
        handler = await continuation(handler_call_details)
        if handler is None or not self._route.is_for_leader(handler_call_details.method):
            return handler
        kind = (bool(handler.request_streaming), bool(handler.response_streaming))
        target = self._route.target(tuple(handler_call_details.invocation_metadata or ()))
        if target is None:
            return HANDLERS[kind](self._refuse_stream if kind[1] else self._refuse)
        forwarder = _Forwarder(self._get_channel(target, grpc.aio), handler_call_details.method)
        return HANDLERS[kind](forwarder.stream if kind[1] else forwarder.unary)

    async def _refuse(self, _request: Any, context: Any) -> Any:
        text, trailers = self._route.refusal()
        await context.abort(grpc.StatusCode.UNAVAILABLE, text, trailers)

    async def _refuse_stream(self, request: Any, context: Any) -> AsyncIterator[Any]:
        yield await self._refuse(request, context)


class _Forwarder:
    """Forwards one call. It holds a reference to the channel, because an unreferenced channel starts no call."""

    def __init__(self, channel: Any, method: str) -> None:
        self._channel = channel
        self._method = method

    async def unary(self, request: Any, context: Any) -> Any:
        return [response async for response in self.stream(request, context)][-1]

    async def stream(self, request: Any, context: Any) -> AsyncIterator[Any]:
        """Forward a call, yield the leader's responses, and end with the leader's status."""
        left_s, metadata = time_left(context), forwarded(tuple(context.invocation_metadata()))
        if isinstance(request, bytes):
            leader_call = self._channel.unary_stream(self._method)(request, timeout=left_s, metadata=metadata)
        else:
            leader_call = self._channel.stream_stream(self._method)(timeout=left_s, metadata=metadata)
            sending = asyncio.create_task(_relay_requests(request, leader_call))
            context.add_done_callback(lambda _: sending.cancel())
        # A client that has gone may leave this function at a `yield`, where nothing would end the call.
        context.add_done_callback(lambda _: leader_call.cancel())
        end = _LeaderStatus(leader_call)
        with suppress(grpc.aio.AioRpcError):
            await context.send_initial_metadata(tuple(await leader_call.initial_metadata()))
            async for response in leader_call:
                yield response
        code, details, trailers = await end.wait()
        if code is not grpc.StatusCode.OK:
            await context.abort(code, details, trailers)
        context.set_trailing_metadata(trailers)


async def _relay_requests(requests: AsyncIterator[Any], leader_call: Any) -> None:
    """An error means that the leader has ended the call, and its status says why."""
    with suppress(grpc.aio.AioRpcError, grpc.aio.InternalError, asyncio.InvalidStateError):
        async for request in requests:
            await leader_call.write(request)
        await leader_call.done_writing()


class _LeaderStatus:
    """Captures the gRPC status with which the leader ends a forwarded call.

    If the leader ends the call before all requests were sent, grpc.aio may overwrite that status with an internal
    error. This class keeps the leader's status.
    """

    def __init__(self, leader_call: Any) -> None:
        self._status: tuple[grpc.StatusCode, str, tuple[Any, ...]] = (*_SEND_FAILED_STATUS, ())
        self._is_known = asyncio.Event()
        # It is called at each change of the status.
        leader_call.add_done_callback(self._record)

    def _record(self, leader_call: Any) -> None:
        code, details = _run_at_once(leader_call.code()), _run_at_once(leader_call.details())
        if (code, details) != _SEND_FAILED_STATUS and not self._is_known.is_set():
            self._status = code, details or "", tuple(_run_at_once(leader_call.trailing_metadata()) or ())
            self._is_known.set()

    async def wait(self) -> tuple[grpc.StatusCode, str, tuple[Any, ...]]:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._is_known.wait(), STATUS_TIMEOUT_S)
        return self._status


def _run_at_once(coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        found: T = end.value
        return found
    raise RuntimeError("the call has no status yet")
