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
"""The seconds to wait for the leader's gRPC status after forwarding a streamed request has failed.

The wait is limited because that status may never arrive.
"""


class LeaderOnlyCalls(BaseLeaderOnlyCalls, grpc.aio.ServerInterceptor):
    """A gRPC server interceptor that forwards calls of chosen methods to the group's leader."""

    async def intercept_service(
        self, continuation: Callable[[Any], Awaitable[Any]], handler_call_details: grpc.HandlerCallDetails
    ) -> Any:
        """Return the handler for a call, which serves it here, forwards it to the leader, or refuses it."""
        handler = await continuation(handler_call_details)
        if handler is None or not self._routing_rule.is_for_leader(handler_call_details.method):
            return handler
        kind = (bool(handler.request_streaming), bool(handler.response_streaming))
        target = self._routing_rule.target(tuple(handler_call_details.invocation_metadata or ()))
        if target is None:
            return HANDLERS[kind](self._refuse_stream if kind[1] else self._refuse)
        forwarder = _CallForwarder(self._get_leader_channel(target, grpc.aio), handler_call_details.method)
        return HANDLERS[kind](forwarder.forward_stream if kind[1] else forwarder.forward_unary)

    async def _refuse(self, _request: Any, context: Any) -> Any:
        text, trailers = self._routing_rule.refusal()
        await context.abort(grpc.StatusCode.UNAVAILABLE, text, trailers)

    async def _refuse_stream(self, request: Any, context: Any) -> AsyncIterator[Any]:
        yield await self._refuse(request, context)


class _CallForwarder:
    """Forwards one gRPC call to the leader.

    It holds a reference to the channel, because an unreferenced channel starts no call.
    """

    def __init__(self, channel: Any, method: str) -> None:
        self._channel = channel
        self._method = method

    async def forward_unary(self, request: Any, context: Any) -> Any:
        """Forward a call that has a single response, and return the leader's response."""
        return [response async for response in self.forward_stream(request, context)][-1]

    async def forward_stream(self, request: Any, context: Any) -> AsyncIterator[Any]:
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
        end = _LeaderCallStatus(leader_call)
        with suppress(grpc.aio.AioRpcError):
            await context.send_initial_metadata(tuple(await leader_call.initial_metadata()))
            async for response in leader_call:
                yield response
        code, details, trailers = await end.wait_for_status()
        if code is not grpc.StatusCode.OK:
            await context.abort(code, details, trailers)
        context.set_trailing_metadata(trailers)


async def _relay_requests(requests: AsyncIterator[Any], leader_call: Any) -> None:
    """Relay a client's streamed requests to the leader.

    An error means that the leader has ended the call, and its status says why.
    """
    with suppress(grpc.aio.AioRpcError, grpc.aio.InternalError, asyncio.InvalidStateError):
        async for request in requests:
            await leader_call.write(request)
        await leader_call.done_writing()


class _LeaderCallStatus:
    """Captures the gRPC status with which the leader ends a forwarded call.

    If the leader ends the call before all requests were sent, grpc.aio may overwrite that status with an internal
    error. This class keeps the leader's status.
    """

    def __init__(self, leader_call: Any) -> None:
        self._status: tuple[grpc.StatusCode, str, tuple[Any, ...]] = (*_SEND_FAILED_STATUS, ())
        self._status_known_event = asyncio.Event()
        # It is called at each change of the status.
        leader_call.add_done_callback(self._record_status)

    def _record_status(self, leader_call: Any) -> None:
        code, details = (
            _run_coroutine_without_waiting(leader_call.code()),
            _run_coroutine_without_waiting(leader_call.details()),
        )
        if (code, details) != _SEND_FAILED_STATUS and not self._status_known_event.is_set():
            self._status = (
                code,
                details or "",
                tuple(_run_coroutine_without_waiting(leader_call.trailing_metadata()) or ()),
            )
            self._status_known_event.set()

    async def wait_for_status(self) -> tuple[grpc.StatusCode, str, tuple[Any, ...]]:
        """Wait for the status of the forwarded call, and return its code, details and trailers."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self._status_known_event.wait(), STATUS_TIMEOUT_S)
        return self._status


def _run_coroutine_without_waiting(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that never suspends from synchronous code, and return its result."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        found: T = end.value
        return found
    raise RuntimeError("the call has no status yet")
