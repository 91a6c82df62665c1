"""Provides `balanced_channel`, a gRPC channel that sends each call to the best location of a service.

routing.py chooses the location for each try of a call. This module does the blocking parts for it: asking a balancer,
waiting, and making the call. A plain call takes the path `make_call`, `_route`, `_Call.send`.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import nullcontext, suppress
from functools import partial, partialmethod
from typing import Any, Self

import grpc

from quaestor_actors.client.balancers import Balancers
from quaestor_actors.client.base_channel import BaseChannel, BaseMethod, GrpcChannelOptions
from quaestor_actors.client.calls import BalancedCall, CallRunner
from quaestor_actors.client.errors import ClientError, CodecError
from quaestor_actors.client.messages import COMPLETE_STREAMS, Codec, ReadAhead, convert, serialize_stream
from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.routing import Attempt, MustQueueError
from quaestor_actors.client.status import SUCCEEDED
from quaestor_actors.client.waiting import Wait, block
from quaestor_actors.util.tracing import add_trace_metadata, bypass_interceptors

log = logging.getLogger(__name__)

ConnectivityCallback = Callable[[grpc.ChannelConnectivity], None]


def balanced_channel(  # noqa: PLR0913 - those of gRPC's channels, and a few of its own
    service: str,
    balancers: Balancers,
    *,
    credentials: grpc.ChannelCredentials | None = None,
    options: GrpcChannelOptions = (),
    compression: grpc.Compression | None = None,
    max_tries: int = 3,
    stick_s: float = 0.0,
    idle_s: float = 60.0,
    xds: bool = True,
    background: bool = False,
    idempotent: bool | None = None,
) -> grpc.Channel:
    """Return a channel for generated stubs that sends each call to the best location of the service.

    A call that no server has begun is retried at another location, within its own deadline. One that a server may have
    begun is retried only if it is declared idempotent, and has failed with UNAVAILABLE or RESOURCE_EXHAUSTED before the
    first response message. Futures and calls with a stream of requests are begun only once.

    While no balancer answers, calls go to the last known locations. If there is none, the call fails with a
    `ClientError`, which is a `grpc.RpcError` like any other. A future or a stream then fails at once, when it is made.
    With `wait_for_ready` or a queue, a call waits for a location instead.

    The channel is thread-safe. Do not use it in a process that was forked from one that has used it.
    For interceptors, wrap it in `grpc.intercept_channel`. They see each call once, however often it is tried.

    Args:
        service: Name under which the service is registered.
        balancers: Must stay open for at least as long as the channel. The caller closes them.
        credentials: For locations with TLS; None: plain text. A balancer does not say which one a location needs.
        options: gRPC's channel options for the connections to locations.
        compression: The default of the calls.
        max_tries: The most tries of an idempotent call that a server may begin.
        stick_s: For how long calls go to the same location before the channel chooses again; 0: for one call.
        idle_s: The next call closes connections that no call has used for this long.
        xds: False: ask a balancer before each call, if all members report their load.
        background: In a queue, the calls take only slots that no other call wants. For one call, put `BACKGROUND`
            into its metadata.
        idempotent: Whether the calls may run twice; None: those whose method has an `idempotency_level` in its proto.
            For one call, put `IDEMPOTENT` into its metadata.

    Raises:
        TypeError: `balancers` is no `Balancers` object.
        ValueError: `max_tries` is below 1.
    """
    settings = {"max_tries": max_tries, "stick_s": stick_s, "idle_s": idle_s, "xds": xds, "background": background}
    return _BalancedChannel(service, balancers, credentials, options, compression, idempotent=idempotent, **settings)


_Method = BaseMethod["_BalancedChannel"]


class _UnaryMethod(_Method):
    """A method with a single response."""

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        return self.with_call(*arguments, **named)[0]

    def with_call(self, *arguments: Any, **named: Any) -> Any:
        """Make the call with retries, and return the response and the gRPC call that succeeded."""
        return self.channel.make_call(_Call(self, self.channel.max_tries, *arguments, **named))

    def future(self, *arguments: Any, **named: Any) -> Any:
        """Start a call that is not retried once it has reached a server, and return its future."""
        return self.channel.start_call(_Call(self, 1, *arguments, **named), "future")


class _StreamMethod(_Method):
    """A method with a stream of responses."""

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        return self.channel.start_call(_Call(self, self.channel.max_tries, *arguments, **named), "__call__")


class _UnaryUnary(_UnaryMethod, grpc.UnaryUnaryMultiCallable):  # type: ignore[type-arg] # generic only in the stubs
    kind = "unary_unary"


class _UnaryStream(_StreamMethod, grpc.UnaryStreamMultiCallable):  # type: ignore[type-arg] # as above
    kind = "unary_stream"


class _StreamUnary(_UnaryMethod, grpc.StreamUnaryMultiCallable):  # type: ignore[type-arg] # as above
    kind = "stream_unary"


class _StreamStream(_StreamMethod, grpc.StreamStreamMultiCallable):  # type: ignore[type-arg] # as above
    kind = "stream_stream"


class _Call:
    """The arguments of a call, as they were when it was made."""

    def __init__(  # noqa: PLR0913 - gRPC's signature
        self,
        method: _Method,
        max_tries: int,
        /,
        request: Any = None,
        timeout: float | None = None,
        metadata: Any = None,
        credentials: grpc.CallCredentials | None = None,
        wait_for_ready: bool | None = None,  # noqa: FBT001
        compression: grpc.Compression | None = None,
        *,
        request_iterator: Any = None,
    ) -> None:
        self.method, self.request, self.deserializer = method, request, method.deserializer
        self._serializer: Codec = None
        data = None
        self._options = {"credentials": credentials, "compression": compression}
        if method.streams_requests:
            self.request = serialize_stream(
                request if request_iterator is None else request_iterator, method.serializer
            )
        elif (data := convert(request, method.serializer)) is None:
            raise CodecError("Exception serializing request!")
        else:
            # gRPC still gets the request itself, which the hooks of OpenTelemetry want to see.
            self._serializer = lambda _: data
        self._is_untraced = method.kind == "unary_stream"
        if self._is_untraced:
            metadata = add_trace_metadata(metadata)
        self.tries = method.begin(method.name, timeout, metadata, waits=wait_for_ready, tries=max_tries)
        self.tries.set_request(data)

    def send(self, way: str, attempt: Attempt[grpc.Channel]) -> Any:
        """Make gRPC's own call by a method of its multi-callable, such as `future`."""
        bind = getattr(attempt.connection.channel, self.method.kind)
        send = getattr(bind(self.method.name, self._serializer, self.deserializer), way)
        request = self._stream_requests() if self.method.streams_requests else self.request
        with bypass_interceptors() if self._is_untraced else nullcontext():
            return send(request, timeout=attempt.timeout_s, metadata=self.tries.metadata, **self._options)

    def _stream_requests(self) -> Iterator[Any]:
        yield from self.request
        self.tries.has_all_requests = True


class _BalancedChannel(BaseChannel, grpc.Channel):
    def __init__(self, *arguments: Any, **named: Any) -> None:
        super().__init__(*arguments, **named)
        self._subscribers: dict[ConnectivityCallback, grpc.ChannelConnectivity | None] = {}
        """Each with the state that it was last given."""
        self._notify_lock = threading.RLock()

    def _bind(self, method_class: type[_Method], /, *arguments: Any, **named: Any) -> _Method:
        return method_class(self, *arguments, **named)

    unary_unary: Any = partialmethod(_bind, _UnaryUnary)
    unary_stream: Any = partialmethod(_bind, _UnaryStream)
    stream_unary: Any = partialmethod(_bind, _StreamUnary)
    stream_stream: Any = partialmethod(_bind, _StreamStream)

    def _route(self, tries: CallTries, *, may_queue: bool = True) -> Attempt[grpc.Channel]:
        """Perform the router's steps by blocking. Raise a `ClientError` if there is no location."""
        self._sweep()
        steps = self.router.route(tries, may_queue=may_queue)
        try:
            step = next(steps)
            while True:
                if isinstance(step, Wait):
                    block(step)
                    step = next(steps)
                    continue
                try:
                    found = self._ask(step)
                except ClientError as error:
                    step = steps.throw(error)
                else:
                    step = steps.send(found)
        except StopIteration as stop:
            attempt: Attempt[grpc.Channel] = stop.value
            return attempt
        finally:
            steps.close()

    def make_call(self, call: _Call) -> Any:
        try:
            while True:
                if (attempt := self._route(call.tries)).is_followed:
                    runner = CallRunner(self.router, call.tries, ask=self._ask, send=partial(call.send, "future"))
                    runner.send(attempt)
                    break
                try:
                    result = call.send("with_call", attempt)
                except grpc.RpcError as error:
                    status = attempt.read_status(error)
                    is_repeated = call.tries.should_retry(status, attempt.connection.location)
                    self.router.end(attempt, status, is_repeated=is_repeated)
                    if not is_repeated:
                        if overrun := attempt.find_overrun():
                            raise overrun from None
                        raise
                else:
                    self.router.end(attempt, SUCCEEDED)
                    return result
        except BaseException:
            self.router.abandon(call.tries)
            raise
        try:
            return (ended := runner.wait()).result(), ended
        finally:
            runner.cancel()

    def start_call(self, call: _Call, way: str) -> BalancedCall:
        runner = CallRunner(self.router, call.tries, ask=self._ask, send=partial(call.send, way))
        if call.tries.streams_responses:
            call.deserializer = runner.watch_responses(call.deserializer)
        started = BalancedCall(runner)
        try:
            if call.tries.wait_for_ready:
                self._sweep()
            else:
                with suppress(MustQueueError):
                    runner.send(self._route(call.tries, may_queue=False))
                    return started
            if call.method.streams_requests and not isinstance(call.request, COMPLETE_STREAMS):
                call.request = ReadAhead(call.request)
                runner.add_callback(call.request.close)
            runner.route_later()
        except BaseException:
            runner.cancel()
            self.router.abandon(call.tries)
            raise
        return started

    def _sweep(self) -> None:
        for channel in self.router.connections.sweep(time.monotonic()):
            channel.close()

    def subscribe(self, callback: ConnectivityCallback, try_to_connect: bool = False) -> None:  # noqa: FBT001, FBT002 - gRPC's
        watch = self.router.watch
        with self._notify_lock:
            if not self._subscribers:
                watch.add_listener(self._notify_subscribers)
            self._subscribers[callback] = None
        if try_to_connect:
            watch.keep_active(time.monotonic())
        # Not on this thread: `grpc.channel_ready_future` subscribes while it holds a lock.
        threading.Thread(target=self._notify_subscribers, name="connectivity", daemon=True).start()

    def unsubscribe(self, callback: ConnectivityCallback) -> None:
        # Without the lock, because a subscriber may hold one of its own for which its callback waits.
        self._subscribers.pop(callback, None)

    def close(self) -> None:
        self._subscribers.clear()
        self.router.watch.remove_listener(self._notify_subscribers)
        for channel in self.router.close():
            channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _notify_subscribers(self) -> None:
        with self._notify_lock:
            state = self.router.watch.connectivity
            for callback, last_state in list(self._subscribers.items()):
                if last_state is not state and callback in self._subscribers:
                    self._subscribers[callback] = state
                    try:
                        callback(state)
                    except Exception:
                        # As in gRPC: the other subscribers must still be notified.
                        log.exception("a subscriber of a channel has failed")
            if not self._subscribers:
                self.router.watch.remove_listener(self._notify_subscribers)
