"""Provides an asyncio gRPC channel that sends each call to the best location of a service.

Each call starts on a dummy channel that never connects. There it passes the user's interceptors, and then this
module's, which make the real call at the location that `client.routing` chooses. Thus the caller gets gRPC's own call
object at once, and can await it, iterate over it, write to it or cancel it while the location is being chosen.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from functools import partial
from types import TracebackType
from typing import Any, NamedTuple, Self
from weakref import WeakSet

import grpc

from quaestor_actors.client.aio.balancers import Balancers
from quaestor_actors.client.aio.calls import FailedCall, OwnedStream, ReadAheadCall
from quaestor_actors.client.balanced_channel import GrpcChannelOptions
from quaestor_actors.client.choice import DurationEstimate
from quaestor_actors.client.connections import ChannelPool, open_channel
from quaestor_actors.client.errors import ClientError
from quaestor_actors.client.retries import REDISCOVERY_DELAY_S, CallTries
from quaestor_actors.client.routing import (
    AskBalancerStep,
    CallAttempt,
    CallRouter,
)
from quaestor_actors.client.service_location import ServiceLocation


def balanced_channel(  # noqa: PLR0913 - those of gRPC's channels, and a few of its own
    service: str,
    balancers: Balancers,
    *,
    credentials: grpc.ChannelCredentials | None = None,
    options: GrpcChannelOptions = (),
    compression: grpc.Compression | None = None,
    interceptors: Sequence[grpc.aio.ClientInterceptor] | None = None,
    max_tries: int = 3,
    stick_s: float = 0.0,
    idle_s: float = 60.0,
    xds: bool = True,
) -> grpc.aio.Channel:
    """Return a channel for generated stubs that sends each call to the best location of the service.

    It works like `quaestor_actors.client.balanced_channel`, and has its arguments. It must be made and used on a
    running event loop. `interceptors` are those of gRPC's own channels; they see each call once, whatever its tries.

    Calls behave as on a gRPC channel with interceptors: `done()` is true only a moment after `cancel()`, and cancelling
    a wait for `code()` cancels the call. An abandoned call runs to its end unless you cancel it, except for a response
    stream in a queue. A response stream delivers empty metadata only with its first message.

    Raises:
        ValueError: `max_tries` is below 1.
    """
    if max_tries < 1:
        raise ValueError(f"max_tries must be at least 1, got {max_tries!r}")
    options = tuple(options)
    connections = ChannelPool[ServiceLocation, grpc.aio.Channel](
        lambda location: open_channel(grpc.aio, location.address, credentials, options, compression), idle_s=idle_s
    )
    router = CallRouter(service, balancers.watches, connections, stick_s=stick_s, may_skip_balancer=xds)
    return _BalancedChannel(AsyncCallRouter(router, balancers, max_tries=max_tries), interceptors or ())


class _BalancedChannel(grpc.aio.Channel):
    """An asyncio gRPC channel whose interceptors send each call to a location of the service.

    Calls start on `_interceptor_only_channel`, which never connects.
    """

    def __init__(self, caller: AsyncCallRouter, interceptors: Sequence[grpc.aio.ClientInterceptor]) -> None:
        self._router = caller.router
        all_interceptors = [*interceptors, *_make_interceptors(caller)]
        self._interceptor_only_channel = grpc.aio.insecure_channel("localhost:0", interceptors=all_interceptors)
        self._call_tracker = _ChannelCallTracker(caller.router)

    def unary_unary(self, method: str, *serializers: Any, **named: Any) -> Any:
        return self._bind("unary_unary", method, serializers, named)

    def unary_stream(self, method: str, *serializers: Any, **named: Any) -> Any:
        return self._bind("unary_stream", method, serializers, named)

    def stream_unary(self, method: str, *serializers: Any, **named: Any) -> Any:
        return self._bind("stream_unary", method, serializers, named)

    def stream_stream(self, method: str, *serializers: Any, **named: Any) -> Any:
        return self._bind("stream_stream", method, serializers, named)

    def _bind(self, kind: str, method: str, serializers: tuple[Any, ...], named: dict[str, Any]) -> _BalancedMethod:
        entry = getattr(self._interceptor_only_channel, kind)(method)
        return _BalancedMethod(self._call_tracker, entry, kind, serializers, named)

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:  # noqa: FBT001, FBT002 - gRPC's signature
        if self._call_tracker.is_closed:
            return grpc.ChannelConnectivity.SHUTDOWN
        if try_to_connect:
            self._router.service_watch.keep_active(time.monotonic())
        return self._router.service_watch.connectivity

    async def wait_for_state_change(self, last_observed_state: grpc.ChannelConnectivity) -> None:
        while self.get_state() is last_observed_state:
            await _wait_for_future(REDISCOVERY_DELAY_S, self._router.service_watch.next_update_future)

    async def channel_ready(self) -> None:
        while (state := self.get_state(try_to_connect=True)) is not grpc.ChannelConnectivity.READY:
            if state is grpc.ChannelConnectivity.SHUTDOWN:
                raise grpc.aio.UsageError("Channel is closed.")
            await self.wait_for_state_change(state)

    async def close(self, grace: float | None = None) -> None:
        # Some calls may have no location yet, so the connections do not know all of them.
        await self._call_tracker.close(grace)
        await asyncio.gather(*(channel.close() for channel in self._router.connections.close_and_pop_channels()))
        await self._interceptor_only_channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class _ChannelCallTracker:
    """Holds weak references to a channel's calls, so that closing the channel can cancel them."""

    def __init__(self, router: CallRouter[grpc.aio.Channel]) -> None:
        self._picker = router.service_watch.picker
        self.started_calls = WeakSet[grpc.aio.Call]()
        self.is_closed = False

    def free_slot(self, call: grpc.aio.Call, loop: asyncio.AbstractEventLoop) -> None:
        """Cancel a stream that its caller has dropped, if it would keep a slot of a queue. Any thread may call this."""
        if self._picker.has_queue and not loop.is_closed():
            loop.call_soon_threadsafe(call.cancel)

    async def close(self, grace_s: float | None) -> None:
        """Refuse new calls, and cancel the calls that are still running after the grace period."""
        self.is_closed = True
        ends = [_make_done_future(call) for call in self.started_calls if grace_s and not call.done()]
        if ends:
            await asyncio.wait(ends, timeout=grace_s)
        for call in list(self.started_calls):
            call.cancel()


def _make_done_future(call: grpc.aio.Call) -> asyncio.Future[None]:
    end = asyncio.get_running_loop().create_future()
    call.add_done_callback(lambda _: end.set_result(None))
    return end


class _BalancedMethod:
    """The callable for a unary or streaming method of a balanced channel, like gRPC's multi-callable."""

    def __init__(
        self,
        calls: _ChannelCallTracker,
        entry_method: Any,
        kind: str,
        serializers: tuple[Any, ...],
        named: dict[str, Any],
    ) -> None:
        self._call_tracker = calls
        self._interceptor_channel_method = entry_method
        self._method_kind = kind
        self._serializers = serializers
        self._keyword_arguments = named

    def __call__(self, *request: Any, compression: grpc.Compression | None = None, **options: Any) -> Any:
        if self._call_tracker.is_closed:
            raise grpc.aio.UsageError("Channel is closed.")
        # The call's task copies the context.
        token = _STARTING_CALL_CONTEXTVAR.set(_CallContext(self, compression))
        try:
            call = self._interceptor_channel_method(*request, **options)
        finally:
            _STARTING_CALL_CONTEXTVAR.reset(token)
        self._call_tracker.started_calls.add(call)
        timeout_s = options.get("timeout")
        # gRPC leaves this method out of intercepted calls.
        call.time_remaining = partial(_compute_remaining_s, None if timeout_s is None else time.monotonic() + timeout_s)
        if self._method_kind.endswith("stream"):
            return OwnedStream(call, partial(self._call_tracker.free_slot, call, asyncio.get_event_loop()))
        return call

    def bind_to_channel(self, channel: grpc.aio.Channel, name: str | bytes) -> Any:
        """Return gRPC's own callable for the named method on a location's channel.

        The name is the one that the interceptors have passed on.
        """
        text = name.decode() if isinstance(name, bytes) else name
        return getattr(channel, self._method_kind)(text, *self._serializers, **self._keyword_arguments)


class _CallContext(NamedTuple):
    """The method and compression of a call, which gRPC does not pass to interceptors."""

    method: _BalancedMethod
    compression: grpc.Compression | None


_STARTING_CALL_CONTEXTVAR = ContextVar[_CallContext]("starting")


def _compute_remaining_s(deadline: float | None) -> float | None:
    return None if deadline is None else max(0.0, deadline - time.monotonic())


class AsyncCallRouter:
    """Makes asyncio calls at the locations that the router chooses, with retries."""

    def __init__(self, router: CallRouter[grpc.aio.Channel], balancers: Balancers, *, max_tries: int) -> None:
        """Store the router, the balancers, and the maximum number of attempts of one call.

        `max_tries` does not apply to calls with a stream of requests, which are attempted only once.
        """
        self.router = router
        self._balancers = balancers
        self._max_tries = max_tries
        self._durations_by_method: defaultdict[str | bytes, DurationEstimate] = defaultdict(DurationEstimate)
        self._cleanup_tasks: set[asyncio.Task[None]] = set()

    async def call_unary_unary(self, details: grpc.aio.ClientCallDetails, request: Any) -> Any:
        """Make a unary call with retries, and return the finished call object."""
        attempts = self._begin_call(
            details, max_tries=self._max_tries, usual_duration=self._durations_by_method[details.method]
        )
        while True:
            try:
                attempt, code, reason = await self._route_next_attempt(attempts), None, None
            except ClientError as error:
                return FailedCall(error)
            try:
                call = _start_attempt(details, attempt, attempts, request)
                await call
            except grpc.aio.AioRpcError as error:
                code, reason = error.code(), error.details()
                if not attempts.should_retry_after_failure(error, attempt.connection.location):
                    return call
            else:
                code = grpc.StatusCode.OK
                return call
            finally:
                self.router.end_attempt(attempt, code, reason, attempts.method_duration_estimate)

    async def call_unary_stream(self, details: grpc.aio.ClientCallDetails, request: Any) -> Any:
        """Start a server-streaming call with retries, and return it once it has output or has ended."""
        attempts = self._begin_call(details, max_tries=self._max_tries)
        while True:
            try:
                call, location = await self._start_stream(details, attempts, request)
            except ClientError as error:
                return FailedCall(error)
            try:
                # Without any metadata, it is not known yet whether a server has answered.
                return call if await call.initial_metadata() else ReadAheadCall(call, [await call.read()])
            except grpc.aio.AioRpcError as error:
                if not attempts.should_retry_after_failure(error, location):
                    # Not the call itself: after `read`, gRPC does not allow iteration.
                    return ReadAheadCall(call, [], error)
            except BaseException:
                call.cancel()
                raise

    async def call_with_request_stream(self, details: grpc.aio.ClientCallDetails, requests: Any) -> Any:
        """Start and return a client-streaming call.

        It is tried only once, because an attempt uses up the stream of requests.
        """
        try:
            call, _ = await self._start_stream(details, self._begin_call(details, max_tries=1), requests)
        except ClientError as error:
            return FailedCall(error)
        return call

    def _begin_call(
        self, details: grpc.aio.ClientCallDetails, *, max_tries: int, usual_duration: DurationEstimate | None = None
    ) -> CallTries:
        self._balancers.watches.loop = asyncio.get_running_loop()
        return CallTries(
            self.router.retry_budget,
            max_tries=max_tries,
            timeout_s=details.timeout,
            metadata=details.metadata,
            wait_for_ready=details.wait_for_ready,
            usual_duration=usual_duration,
        )

    async def _route_next_attempt(self, attempts: CallTries) -> CallAttempt[grpc.aio.Channel]:
        """Choose the location of a call's next attempt, asking balancers or waiting as needed."""
        for channel in self.router.connections.remove_unused_channels(time.monotonic()):
            await channel.close()
        steps = self.router.route(attempts)
        try:
            step = next(steps)
            while True:
                if not isinstance(step, AskBalancerStep):
                    await _wait_for_future(step.seconds, step.until)
                    step = next(steps)
                    continue
                try:
                    found = await self._balancers.pick(self.router.service, avoid=step.avoid, timeout_s=step.timeout_s)
                except ClientError as error:
                    step = steps.throw(error)
                else:
                    step = steps.send(found)
        except StopIteration as stop:
            attempt: CallAttempt[grpc.aio.Channel] = stop.value
            return attempt
        finally:
            steps.close()

    async def _start_stream(
        self, details: grpc.aio.ClientCallDetails, attempts: CallTries, request: Any
    ) -> tuple[Any, ServiceLocation]:
        attempt = await self._route_next_attempt(attempts)
        try:
            call = _start_attempt(details, attempt, attempts, request)
        except BaseException:
            self.router.end_attempt(attempt, None)
            raise
        call.add_done_callback(partial(self._on_stream_done, attempt))
        return call, attempt.connection.location

    def _on_stream_done(self, attempt: CallAttempt[grpc.aio.Channel], call: Any) -> None:
        if call.cancelled():
            self.router.end_attempt(attempt, None)
            return

        async def end() -> None:
            self.router.end_attempt(attempt, await call.code(), await call.details())

        cleanup_task = asyncio.create_task(end())
        self._cleanup_tasks.add(cleanup_task)
        cleanup_task.add_done_callback(self._cleanup_tasks.discard)


def _start_attempt(
    details: grpc.aio.ClientCallDetails, attempt: CallAttempt[grpc.aio.Channel], attempts: CallTries, request: Any
) -> Any:
    """Start the gRPC call for one attempt at its location.

    It does not get `wait_for_ready`, because it would wait for one location while others are ready.
    """
    method, compression = _STARTING_CALL_CONTEXTVAR.get()
    return method.bind_to_channel(attempt.connection.channel, details.method)(
        request,
        timeout=attempts.compute_remaining_s(time.monotonic()),
        metadata=details.metadata,
        credentials=details.credentials,
        compression=compression,
    )


async def _wait_for_future(seconds: float, until: Future[None] | None) -> None:
    """Wait for some seconds, or until a future is done. `asyncio.wait` would leave a granted slot idle for longer."""
    loop, woken = asyncio.get_running_loop(), asyncio.Event()
    timer = loop.call_later(seconds, woken.set)
    if until is not None:
        until.add_done_callback(lambda _: loop.is_closed() or loop.call_soon_threadsafe(woken.set))
    try:
        await woken.wait()
    finally:
        timer.cancel()


def _make_interceptors(caller: AsyncCallRouter) -> list[grpc.aio.ClientInterceptor]:
    """Return one routing interceptor for each kind of gRPC method.

    gRPC does not accept one object for several kinds.
    """
    return [
        _UnaryUnaryInterceptor(caller),
        _UnaryStreamInterceptor(caller),
        _StreamUnaryInterceptor(caller),
        _StreamStreamInterceptor(caller),
    ]


class _RoutingInterceptor:
    def __init__(self, caller: AsyncCallRouter) -> None:
        self._call_router = caller


class _UnaryUnaryInterceptor(_RoutingInterceptor, grpc.aio.UnaryUnaryClientInterceptor):
    async def intercept_unary_unary(
        self, _continuation: Any, client_call_details: grpc.aio.ClientCallDetails, request: Any
    ) -> Any:
        return await self._call_router.call_unary_unary(client_call_details, request)


class _UnaryStreamInterceptor(_RoutingInterceptor, grpc.aio.UnaryStreamClientInterceptor):
    async def intercept_unary_stream(
        self, _continuation: Any, client_call_details: grpc.aio.ClientCallDetails, request: Any
    ) -> Any:
        return await self._call_router.call_unary_stream(client_call_details, request)


class _StreamUnaryInterceptor(_RoutingInterceptor, grpc.aio.StreamUnaryClientInterceptor):
    async def intercept_stream_unary(
        self, _continuation: Any, client_call_details: grpc.aio.ClientCallDetails, request_iterator: Any
    ) -> Any:
        return await self._call_router.call_with_request_stream(client_call_details, request_iterator)


class _StreamStreamInterceptor(_RoutingInterceptor, grpc.aio.StreamStreamClientInterceptor):
    async def intercept_stream_stream(
        self, _continuation: Any, client_call_details: grpc.aio.ClientCallDetails, request_iterator: Any
    ) -> Any:
        return await self._call_router.call_with_request_stream(client_call_details, request_iterator)
