"""Provides `balanced_channel`, a gRPC channel that sends each call to the best location of a service.

routing.py chooses the location for each try of a call. This module does the blocking parts for it: asking a balancer,
waiting, and making the call. A plain call takes the path `_UnaryMethod.with_call`, `_Caller.route`, `_Call.send`.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import nullcontext, suppress
from functools import partial, partialmethod
from typing import Any, ClassVar, Self

import grpc

from quaestor_actors.client.balancers import Balancers
from quaestor_actors.client.calls import BalancedCall, CallRunner
from quaestor_actors.client.choice import UsualDuration
from quaestor_actors.client.connections import ChannelPool, open_channel
from quaestor_actors.client.errors import ClientError, CodecError
from quaestor_actors.client.messages import Codec, convert, read_first, serialize_stream
from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.routing import AskBalancer, Attempt, MustQueueError, Router
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.client.status import CANCELLED, SUCCEEDED
from quaestor_actors.client.waiting import Wait, block
from quaestor_actors.util.tracing import add_trace_metadata, bypass_interceptors

log = logging.getLogger(__name__)

GrpcChannelOptions = Iterable[tuple[str, Any]]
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
) -> grpc.Channel:
    """Return a channel for generated stubs that sends each call to the best location of the service.

    A call that fails with UNAVAILABLE or RESOURCE_EXHAUSTED before the first response message is retried at another
    location, within its own deadline. Use this only for calls that may run twice: a server that dies may have done part
    of the work. For other calls, set `max_tries` to 1. A call that no server has begun is retried even then. Futures
    and calls with a stream of requests are begun only once.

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
        max_tries: The most tries of one call that a server may begin.
        stick_s: For how long calls go to the same location before the channel chooses again; 0: for one call.
        idle_s: The next call closes connections that no call has used for this long.
        xds: False: ask a balancer before each call, if all members report their load.
        background: In a queue, the calls take only slots that no other call wants. For one call, put `BACKGROUND`
            into its metadata.

    Raises:
        TypeError: `balancers` is no `Balancers` object.
        ValueError: `max_tries` is below 1.
    """
    connect = partial(open_channel, grpc, credentials=credentials, compression=compression)
    router = make_router(
        service, balancers, connect, options, max_tries, idle_s, stick_s=stick_s, xds=xds, background=background
    )
    return _BalancedChannel(_Caller(router, balancers, max_tries=max_tries))


def make_router(  # noqa: PLR0913 - those of `balanced_channel`
    service: str,
    balancers: object,
    connect: Callable[..., Any],
    options: GrpcChannelOptions,
    max_tries: int,
    idle_s: float,
    *,
    stick_s: float,
    xds: bool,
    background: bool,
) -> Router[Any]:
    """Check the arguments of either kind of channel, and return its router."""
    if not hasattr(balancers, "watches"):
        raise TypeError(f"balancers must be a Balancers object, as from Balancers(['host:port']), got {balancers!r}")
    if max_tries < 1:
        raise ValueError(f"max_tries must be at least 1, got {max_tries!r}")
    options = tuple(options)
    connections = ChannelPool[ServiceLocation, Any](lambda at: connect(at.address, options=options), idle_s=idle_s)
    return Router(
        service, balancers.watches, connections, stick_s=stick_s, may_skip_balancer=xds, is_background=background
    )


class _Caller:
    """Performs the router's steps by blocking."""

    def __init__(self, router: Router[grpc.Channel], balancers: Balancers, *, max_tries: int) -> None:
        self.router, self._balancers, self.max_tries = router, balancers, max_tries
        # By method, because a program may make a stub for each call.
        self.durations: defaultdict[str, UsualDuration] = defaultdict(UsualDuration)

    def route(self, tries: CallTries, *, may_queue: bool = True) -> Attempt[grpc.Channel]:
        """Raise a `ClientError` if there is no location."""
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

    def start_call(self, call: _Call, way: str) -> BalancedCall:
        runner = CallRunner(self.router, call.tries, ask=self._ask, send=partial(call.send, way))
        if call.method.kind.endswith("stream"):
            call.deserializer = runner.watch_responses(call.deserializer)
        started = BalancedCall(runner)
        if call.tries.wait_for_ready:
            self._sweep()
        else:
            with suppress(MustQueueError):
                runner.send(self.route(call.tries, may_queue=False))
                return started
        if call.method.streams_requests:
            call.request = read_first(call.request)
        runner.route_later()
        return started

    def _ask(self, step: AskBalancer) -> ServiceLocation:
        return self._balancers.pick(self.router.service, avoid=step.avoid, timeout_s=step.timeout_s)

    def _sweep(self) -> None:
        for channel in self.router.connections.sweep(time.monotonic()):
            channel.close()


class _Method:
    """Stands in for one of gRPC's multi-callables."""

    kind: ClassVar[str]

    def __init__(
        self,
        caller: _Caller,
        method: str,
        request_serializer: Codec = None,
        response_deserializer: Codec = None,
        _registered_method: bool = False,  # noqa: FBT001, FBT002 - gRPC's signature
    ) -> None:
        self.caller, self.name = caller, method
        self.serializer, self.deserializer = request_serializer, response_deserializer
        self.streams_requests = self.kind.startswith("stream")


class _UnaryMethod(_Method):
    """A method with a single response."""

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        return self.with_call(*arguments, **named)[0]

    def with_call(self, *arguments: Any, **named: Any) -> Any:
        """Make the call with retries, and return the response and the gRPC call that succeeded."""
        call = _Call(self, self.caller.max_tries, *arguments, **named)
        while True:
            attempt, status, is_repeated = self.caller.route(call.tries), CANCELLED, False
            try:
                result = call.send("with_call", attempt)
            except grpc.RpcError as error:
                status = attempt.read_status(error)
                if overrun := attempt.find_overrun():
                    raise overrun from None
                if not (is_repeated := call.tries.should_retry(status, attempt.connection.location)):
                    raise
            else:
                status = SUCCEEDED
                return result
            finally:
                self.caller.router.end(attempt, status, is_repeated=is_repeated)

    def future(self, *arguments: Any, **named: Any) -> Any:
        """Start a call that is not retried once it has reached a server, and return its future."""
        return self.caller.start_call(_Call(self, 1, *arguments, **named), "future")


class _StreamMethod(_Method):
    """A method with a stream of responses."""

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        return self.caller.start_call(_Call(self, self.caller.max_tries, *arguments, **named), "__call__")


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
        # With `wait_for_ready`, gRPC would wait for one location while others are ready.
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
        self.tries = CallTries(
            method.caller.router.budget,
            max_tries=1 if method.streams_requests else max_tries,
            timeout_s=timeout,
            method=method.name,
            metadata=None if metadata is None else tuple(metadata),
            wait_for_ready=wait_for_ready,
            usual_duration=method.caller.durations[method.name] if method.kind == "unary_unary" else None,
            can_repeat=not method.streams_requests,
        )

    def send(self, way: str, attempt: Attempt[grpc.Channel]) -> Any:
        """Make gRPC's own call by a method of its multi-callable, such as `future`."""
        bind = getattr(attempt.connection.channel, self.method.kind)
        send = getattr(bind(self.method.name, self._serializer, self.deserializer), way)
        timeout_s, metadata = self.tries.remaining_s(time.monotonic()), attempt.mark(self.tries.metadata)
        with bypass_interceptors() if self._is_untraced else nullcontext():
            return send(self.request, timeout=timeout_s, metadata=metadata, **self._options)


class _BalancedChannel(grpc.Channel):
    def __init__(self, caller: _Caller) -> None:
        self._caller = caller
        self._router = caller.router
        self._subscribers: dict[ConnectivityCallback, grpc.ChannelConnectivity | None] = {}
        """Each with the state that it was last given."""
        self._notify_lock = threading.RLock()

    def _bind(self, method_class: type[_Method], /, *arguments: Any, **named: Any) -> _Method:
        return method_class(self._caller, *arguments, **named)

    unary_unary: Any = partialmethod(_bind, _UnaryUnary)
    unary_stream: Any = partialmethod(_bind, _UnaryStream)
    stream_unary: Any = partialmethod(_bind, _StreamUnary)
    stream_stream: Any = partialmethod(_bind, _StreamStream)

    def subscribe(self, callback: ConnectivityCallback, try_to_connect: bool = False) -> None:  # noqa: FBT001, FBT002 - gRPC's
        watch = self._router.watch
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
        self._router.watch.remove_listener(self._notify_subscribers)
        for channel in self._router.close():
            channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _notify_subscribers(self) -> None:
        with self._notify_lock:
            state = self._router.watch.connectivity
            for callback, last_state in list(self._subscribers.items()):
                if last_state is not state and callback in self._subscribers:
                    self._subscribers[callback] = state
                    try:
                        callback(state)
                    except Exception:
                        # As in gRPC: the other subscribers must still be notified.
                        log.exception("a subscriber of a channel has failed")
            if not self._subscribers:
                self._router.watch.remove_listener(self._notify_subscribers)
