"""Provides an asyncio gRPC channel that sends each call to the best location of a service.

Each call starts on a dummy channel that never connects. There it passes the user's interceptors, and then this
module's, which make the real call at the location that `client.routing` chooses. Thus the caller gets gRPC's own call
object at once, and can await it, iterate over it, write to it or cancel it while the location is being chosen.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Generator, Sequence
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple, NoReturn, Self
from weakref import WeakSet, finalize

import grpc

from quaestor_actors.client.aio.balancers import Balancers
from quaestor_actors.client.balanced_channel import GrpcChannelOptions
from quaestor_actors.client.choice import UsualDuration
from quaestor_actors.client.connections import ChannelPool, open_channel
from quaestor_actors.client.errors import ClientError
from quaestor_actors.client.retries import REDISCOVERY_DELAY_S, CallTries
from quaestor_actors.client.routing import AskBalancer, Attempt, Router, route_on_loop
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.client.status import CANCELLED, SUCCEEDED
from quaestor_actors.client.waiting import wait_for_future, wait_on_loop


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
    background: bool = False,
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
    router = Router(
        service, balancers.watches, connections, stick_s=stick_s, may_skip_balancer=xds, is_background=background
    )
    return _BalancedChannel(_Caller(router, balancers, max_tries=max_tries), interceptors or ())


class _BalancedChannel(grpc.aio.Channel):
    def __init__(self, caller: _Caller, interceptors: Sequence[grpc.aio.ClientInterceptor]) -> None:
        self._router = caller.router
        own = _UnaryUnary(caller), _UnaryStream(caller), _StreamUnary(caller), _StreamStream(caller)
        self._dummy = grpc.aio.insecure_channel("localhost:0", interceptors=[*interceptors, *own])
        self._calls = _Calls(caller.router)

    def unary_unary(self, method: str, *serializers: Any, **named: Any) -> Any:
        return self._bind("unary_unary", method, serializers, named)

    def unary_stream(self, method: str, *serializers: Any, **named: Any) -> Any:
        return self._bind("unary_stream", method, serializers, named)

    def stream_unary(self, method: str, *serializers: Any, **named: Any) -> Any:
        return self._bind("stream_unary", method, serializers, named)

    def stream_stream(self, method: str, *serializers: Any, **named: Any) -> Any:
        return self._bind("stream_stream", method, serializers, named)

    def _bind(self, kind: str, method: str, serializers: tuple[Any, ...], named: dict[str, Any]) -> _Method:
        return _Method(self._calls, getattr(self._dummy, kind)(method), kind, serializers, named)

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:  # noqa: FBT001, FBT002 - gRPC's signature
        if self._calls.is_closed:
            return grpc.ChannelConnectivity.SHUTDOWN
        if try_to_connect:
            self._router.watch.keep_active(time.monotonic())
        return self._router.watch.connectivity

    async def wait_for_state_change(self, last_observed_state: grpc.ChannelConnectivity) -> None:
        while self.get_state() is last_observed_state:
            await wait_on_loop(wait_for_future(REDISCOVERY_DELAY_S, self._router.watch.next_update))

    async def channel_ready(self) -> None:
        while (state := self.get_state(try_to_connect=True)) is not grpc.ChannelConnectivity.READY:
            if state is grpc.ChannelConnectivity.SHUTDOWN:
                raise grpc.aio.UsageError("Channel is closed.")
            await self.wait_for_state_change(state)

    async def close(self, grace: float | None = None) -> None:
        # Some calls may have no location yet, so the connections do not know all of them.
        await self._calls.close(grace)
        await asyncio.gather(*(channel.close() for channel in self._router.close()))
        await self._dummy.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class _Calls:
    """Holds weak references to a channel's calls, so that closing the channel can cancel them."""

    def __init__(self, router: Router[grpc.aio.Channel]) -> None:
        self._picker = router.watch.picker
        self.started = WeakSet[grpc.aio.Call]()
        self.is_closed = False

    def free_slot(self, call: grpc.aio.Call, loop: asyncio.AbstractEventLoop) -> None:
        """Cancel a stream that its caller has dropped, if it would keep a slot of a queue. Any thread may call this."""
        if self._picker.has_queue and not loop.is_closed():
            loop.call_soon_threadsafe(call.cancel)

    async def close(self, grace_s: float | None) -> None:
        """Refuse new calls, and cancel the calls that are still running after the grace period."""
        self.is_closed = True
        ends = [_end_of(call) for call in self.started if grace_s and not call.done()]
        if ends:
            await asyncio.wait(ends, timeout=grace_s)
        for call in list(self.started):
            call.cancel()


def _end_of(call: grpc.aio.Call) -> asyncio.Future[None]:
    end = asyncio.get_running_loop().create_future()
    call.add_done_callback(lambda _: end.set_result(None))
    return end


class _Method:
    """Stands in for gRPC's multi-callable of any kind. `dummy` is that of the dummy channel."""

    def __init__(
        self, calls: _Calls, dummy: Any, kind: str, serializers: tuple[Any, ...], named: dict[str, Any]
    ) -> None:
        self._calls = calls
        self._dummy = dummy
        self._kind = kind
        self._serializers = serializers
        self._named = named

    def __call__(self, *request: Any, compression: grpc.Compression | None = None, **options: Any) -> Any:
        if self._calls.is_closed:
            raise grpc.aio.UsageError("Channel is closed.")
        # The call's task copies the context.
        token = _STARTING.set(_CallContext(self, compression))
        try:
            call = self._dummy(*request, **options)
        finally:
            _STARTING.reset(token)
        self._calls.started.add(call)
        timeout_s = options.get("timeout")
        # gRPC leaves this method out of intercepted calls.
        call.time_remaining = partial(_remaining_s, None if timeout_s is None else time.monotonic() + timeout_s)
        if self._kind.endswith("stream"):
            return OwnedStream(call, partial(self._calls.free_slot, call, asyncio.get_event_loop()))
        return call

    def bind(self, channel: grpc.aio.Channel, name: str | bytes) -> Any:
        """Return gRPC's own callable on a location's channel, for the name that the interceptors have passed on."""
        text = name.decode() if isinstance(name, bytes) else name
        return getattr(channel, self._kind)(text, *self._serializers, **self._named)


class _CallContext(NamedTuple):
    """The method and compression of a call, which gRPC does not pass to interceptors."""

    method: _Method
    compression: grpc.Compression | None


_STARTING = ContextVar[_CallContext]("starting")


def _remaining_s(deadline: float | None) -> float | None:
    return None if deadline is None else max(0.0, deadline - time.monotonic())


class _Caller:
    """Makes asyncio calls at the locations that the router chooses, with retries."""

    def __init__(self, router: Router[grpc.aio.Channel], balancers: Balancers, *, max_tries: int) -> None:
        self.router = router
        self._balancers = balancers
        self._max_tries = max_tries
        self._durations: defaultdict[str | bytes, UsualDuration] = defaultdict(UsualDuration)
        self._ending: set[asyncio.Task[None]] = set()

    async def unary_unary(self, details: grpc.aio.ClientCallDetails, request: Any) -> Any:
        """Return the call once it has ended."""
        tries = self._begin(details, max_tries=self._max_tries, usual_duration=self._durations[details.method])
        while True:
            try:
                attempt, status, is_repeated = await self._route(tries), CANCELLED, False
            except ClientError as error:
                return FailedCall(error)
            try:
                call = _send(details, attempt, tries, request)
                await call
            except grpc.aio.AioRpcError as error:
                status = attempt.read_status(error)
                if not (is_repeated := tries.should_retry(status, attempt.connection.location)):
                    return FailedCall(overrun) if (overrun := attempt.find_overrun()) else call
            else:
                status = SUCCEEDED
                return call
            finally:
                self.router.end(attempt, status, is_repeated=is_repeated)

    async def unary_stream(self, details: grpc.aio.ClientCallDetails, request: Any) -> Any:
        """Return the call once it has output or has ended."""
        tries = self._begin(details, max_tries=self._max_tries)
        while True:
            try:
                call, attempt = await self._start_stream(details, tries, request)
            except ClientError as error:
                return FailedCall(error)
            is_repeated = False
            try:
                # Without any metadata, it is not known yet whether a server has answered.
                messages = [] if await call.initial_metadata() else [await call.read()]
                return ReadAheadCall(call, messages, attempt=attempt) if messages or attempt.ticket else call
            except grpc.aio.AioRpcError as error:
                status = attempt.read_status(error)
                if not (is_repeated := tries.should_retry(status, attempt.connection.location)):
                    # Not the call itself: after `read`, gRPC does not allow iteration.
                    return (
                        FailedCall(overrun) if (overrun := attempt.find_overrun()) else ReadAheadCall(call, [], error)
                    )
                self.router.end(attempt, status, is_repeated=True)
            except BaseException:
                call.cancel()
                raise
            finally:
                if not is_repeated:
                    self._end_when_done(attempt, call)

    async def stream_requests(self, details: grpc.aio.ClientCallDetails, requests: Any) -> Any:
        """Return the call once it has started. It has only one try, which uses up the requests."""
        try:
            call, attempt = await self._start_stream(details, self._begin(details, max_tries=1), requests)
        except ClientError as error:
            return FailedCall(error)
        self._end_when_done(attempt, call)
        return call

    def _begin(
        self, details: grpc.aio.ClientCallDetails, *, max_tries: int, usual_duration: UsualDuration | None = None
    ) -> CallTries:
        self._balancers.watches.loop = asyncio.get_running_loop()
        return CallTries(
            self.router.budget,
            max_tries=max_tries,
            timeout_s=details.timeout,
            method=os.fsdecode(details.method),
            metadata=details.metadata,
            wait_for_ready=details.wait_for_ready,
            usual_duration=usual_duration,
        )

    async def _route(self, tries: CallTries) -> Attempt[grpc.aio.Channel]:
        for channel in self.router.connections.sweep(time.monotonic()):
            await channel.close()
        return await route_on_loop(self.router.route(tries), self._ask)

    async def _ask(self, step: AskBalancer) -> ServiceLocation:
        return await self._balancers.pick(self.router.service, avoid=step.avoid, timeout_s=step.timeout_s)

    async def _start_stream(
        self, details: grpc.aio.ClientCallDetails, tries: CallTries, request: Any
    ) -> tuple[Any, Attempt[grpc.aio.Channel]]:
        attempt = await self._route(tries)
        try:
            call = _send(details, attempt, tries, request)
        except BaseException:
            self.router.end(attempt, CANCELLED)
            raise
        return call, attempt

    def _end_when_done(self, attempt: Attempt[grpc.aio.Channel], call: Any) -> None:
        if call.done():
            # gRPC would never call back.
            self._on_stream_done(attempt, call)
        else:
            call.add_done_callback(partial(self._on_stream_done, attempt))

    def _on_stream_done(self, attempt: Attempt[grpc.aio.Channel], call: Any) -> None:
        if call.cancelled():
            self.router.end(attempt, CANCELLED)
            return

        async def end() -> None:
            code, details, trailers = await call.code(), await call.details(), await call.trailing_metadata()
            ended = grpc.aio.AioRpcError(code, grpc.aio.Metadata(), trailers, details)
            self.router.end(attempt, attempt.read_status(ended))

        task = asyncio.create_task(end())
        self._ending.add(task)
        task.add_done_callback(self._ending.discard)


def _send(
    details: grpc.aio.ClientCallDetails, attempt: Attempt[grpc.aio.Channel], tries: CallTries, request: Any
) -> Any:
    """Start gRPC's own call. With `wait_for_ready`, it would wait for one location while others are ready."""
    method, compression = _STARTING.get()
    return method.bind(attempt.connection.channel, details.method)(
        request,
        timeout=tries.remaining_s(time.monotonic()),
        metadata=attempt.mark(details.metadata),
        credentials=details.credentials,
        compression=compression,
    )


class _Interceptor:
    """gRPC does not accept one object for several kinds of method."""

    def __init__(self, caller: _Caller) -> None:
        self._caller = caller


class _UnaryUnary(_Interceptor, grpc.aio.UnaryUnaryClientInterceptor):
    async def intercept_unary_unary(self, _next: Any, details: grpc.aio.ClientCallDetails, request: Any) -> Any:
        return await self._caller.unary_unary(details, request)


class _UnaryStream(_Interceptor, grpc.aio.UnaryStreamClientInterceptor):
    async def intercept_unary_stream(self, _next: Any, details: grpc.aio.ClientCallDetails, request: Any) -> Any:
        return await self._caller.unary_stream(details, request)


class _StreamUnary(_Interceptor, grpc.aio.StreamUnaryClientInterceptor):
    async def intercept_stream_unary(self, _next: Any, details: grpc.aio.ClientCallDetails, requests: Any) -> Any:
        return await self._caller.stream_requests(details, requests)


class _StreamStream(_Interceptor, grpc.aio.StreamStreamClientInterceptor):
    async def intercept_stream_stream(self, _next: Any, details: grpc.aio.ClientCallDetails, requests: Any) -> Any:
        return await self._caller.stream_requests(details, requests)


class ReadAheadCall(grpc.aio.UnaryStreamCall[Any, Any]):
    """Wraps a streaming gRPC call whose first message or final error has already been read."""

    def __init__(
        self,
        call: Any,
        messages: list[Any],
        error: grpc.aio.AioRpcError | None = None,
        attempt: Attempt[grpc.aio.Channel] | None = None,
    ) -> None:
        self._call = call
        self._attempt = attempt
        self._messages = messages
        self._error = error
        """An intercepted gRPC call raises it only once."""

    async def read(self) -> Any:
        if self._error is not None:
            raise self._error
        try:
            return self._messages.pop() if self._messages else await self._call.read()
        except grpc.aio.AioRpcError:
            if self._attempt is None or (overrun := self._attempt.find_overrun()) is None:
                raise
            self._call = FailedCall(overrun)
            raise overrun from None

    async def __aiter__(self) -> AsyncIterator[Any]:
        while (message := await self.read()) is not grpc.aio.EOF:
            yield message

    def cancel(self) -> bool:
        return bool(self._call.cancel())

    def cancelled(self) -> bool:
        return bool(self._call.cancelled())

    def done(self) -> bool:
        return bool(self._call.done())

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        self._call.add_done_callback(lambda _: callback(self))

    def time_remaining(self) -> float | None:
        return self._call.time_remaining()  # type: ignore[no-any-return] # calls are Any: gRPC has many kinds

    async def initial_metadata(self) -> grpc.aio.Metadata:
        return await self._call.initial_metadata()  # type: ignore[no-any-return] # see above

    async def trailing_metadata(self) -> grpc.aio.Metadata:
        return await self._call.trailing_metadata()  # type: ignore[no-any-return] # see above

    async def code(self) -> grpc.StatusCode:
        return await self._call.code()  # type: ignore[no-any-return] # see above

    async def details(self) -> str:
        return await self._call.details()  # type: ignore[no-any-return] # see above

    async def debug_error_string(self) -> str | None:
        return await self._call.debug_error_string()  # type: ignore[no-any-return] # see above

    async def wait_for_connection(self) -> None:
        await self._call.wait_for_connection()


class OwnedStream(ReadAheadCall, grpc.aio.StreamStreamCall[Any, Any]):
    """A stream of responses that notices at once when its caller drops it.

    gRPC's own refers to itself, and it does not end until its messages are read.
    """

    def __init__(self, call: Any, on_dropped: Callable[[], object]) -> None:
        super().__init__(call, [])
        finalize(self, on_dropped)

    async def write(self, request: Any) -> None:
        await self._call.write(request)

    async def done_writing(self) -> None:
        await self._call.done_writing()


class FailedCall(
    grpc.aio.UnaryUnaryCall[Any, Any],
    grpc.aio.UnaryStreamCall[Any, Any],
    grpc.aio.StreamUnaryCall[Any, Any],
    grpc.aio.StreamStreamCall[Any, Any],
):
    """A call of any kind that has found no location. Interceptors get it like any other failed call."""

    def __init__(self, error: ClientError) -> None:
        self._error = error

    def __await__(self) -> Generator[Any, None, Any]:
        return self.read().__await__()

    async def __aiter__(self) -> AsyncIterator[Any]:
        yield await self.read()

    async def read(self) -> Any:
        raise self._error

    async def write(self, request: Any) -> NoReturn:  # noqa: ARG002 - gRPC's signature
        raise self._error

    async def wait_for_connection(self) -> NoReturn:
        raise self._error

    async def done_writing(self) -> None:
        pass

    def cancel(self) -> bool:
        return False

    def cancelled(self) -> bool:
        return False

    def done(self) -> bool:
        return True

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        callback(self)

    def time_remaining(self) -> float | None:
        return None

    async def initial_metadata(self) -> grpc.aio.Metadata:
        return self._error.initial_metadata()

    async def trailing_metadata(self) -> grpc.aio.Metadata:
        return self._error.trailing_metadata()

    async def code(self) -> grpc.StatusCode:
        return self._error.code()

    async def details(self) -> str:
        return str(self._error)

    async def debug_error_string(self) -> str:
        return str(self._error)
