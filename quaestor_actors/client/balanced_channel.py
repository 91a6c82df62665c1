"""Provides `balanced_channel`, a gRPC channel that sends each call to the best location of a service.

routing.py chooses the location for each try of a call. This module does the blocking parts for it: asking a balancer,
waiting, and making the call. A plain call takes the path `_UnaryMethod.with_call`, `_Caller.route`.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from operator import methodcaller
from typing import Any, Self

import grpc

from quaestor_actors.client.balancers import Balancers
from quaestor_actors.client.calls import BalancedCall, CallRunner
from quaestor_actors.client.choice import UsualDuration
from quaestor_actors.client.connections import ChannelPool, open_channel
from quaestor_actors.client.errors import ClientError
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
        ValueError: `max_tries` is below 1.
    """
    if max_tries < 1:
        raise ValueError(f"max_tries must be at least 1, got {max_tries!r}")
    options = tuple(options)
    connections = ChannelPool[ServiceLocation, grpc.Channel](
        lambda location: open_channel(grpc, location.address, credentials, options, compression), idle_s=idle_s
    )
    router = Router(
        service, balancers.watches, connections, stick_s=stick_s, may_skip_balancer=xds, is_background=background
    )
    return _BalancedChannel(_Caller(router, balancers), max_tries=max_tries)


class _BalancedChannel(grpc.Channel):
    def __init__(self, caller: _Caller, *, max_tries: int) -> None:
        self._caller = caller
        self._router = caller.router
        self._max_tries = max_tries
        # By method, because a program may make a stub for each call.
        self._durations: defaultdict[str, UsualDuration] = defaultdict(UsualDuration)
        self._subscribers: dict[ConnectivityCallback, grpc.ChannelConnectivity | None] = {}
        """Each with the state that it was last given."""
        self._notify_lock = threading.RLock()

    def unary_unary(self, method: str, *serializers: Any, **named: Any) -> Any:
        bind = methodcaller("unary_unary", method, *serializers, **named)
        return _UnaryMethod(
            self._caller, method, bind, max_tries=self._max_tries, usual_duration=self._durations[method]
        )

    def unary_stream(self, method: str, *serializers: Any, **named: Any) -> Any:
        bind = methodcaller("unary_stream", method, *serializers, **named)
        return _StreamMethod(self._caller, method, bind, max_tries=self._max_tries)

    def stream_unary(self, method: str, *serializers: Any, **named: Any) -> Any:
        bind = methodcaller("stream_unary", method, *serializers, **named)
        return _UnaryMethod(self._caller, method, bind, max_tries=None)

    def stream_stream(self, method: str, *serializers: Any, **named: Any) -> Any:
        bind = methodcaller("stream_stream", method, *serializers, **named)
        return _StreamMethod(self._caller, method, bind, max_tries=None)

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


class _Caller:
    """Performs the router's steps by blocking."""

    def __init__(self, router: Router[grpc.Channel], balancers: Balancers) -> None:
        self.router = router
        self._balancers = balancers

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

    def start_call(self, tries: CallTries, start: Callable[[Attempt[grpc.Channel], float | None], Any]) -> BalancedCall:
        runner = CallRunner(self.router, tries, ask=self._ask, start=start)
        if tries.wait_for_ready:
            self._sweep()
            runner.route_later()
            return BalancedCall(runner)
        try:
            runner.send(self.route(tries, may_queue=False))
        except MustQueueError:
            runner.route_later()
        return BalancedCall(runner)

    def _ask(self, step: AskBalancer) -> ServiceLocation:
        return self._balancers.pick(self.router.service, avoid=step.avoid, timeout_s=step.timeout_s)

    def _sweep(self) -> None:
        for channel in self.router.connections.sweep(time.monotonic()):
            channel.close()


class _Method:
    """Stands in for one of gRPC's multi-callables."""

    def __init__(
        self,
        caller: _Caller,
        name: str,
        bind: Callable[[grpc.Channel], Any],
        *,
        max_tries: int | None,
        usual_duration: UsualDuration | None = None,
    ) -> None:
        self._caller = caller
        self._name = name
        self._bind = bind
        """Returns gRPC's own multi-callable on a location's channel."""
        self._max_tries = max_tries
        """None for a stream of requests, which one try uses up."""
        self._usual_duration = usual_duration

    def _prepare(
        self,
        max_tries: int | None,
        request: Any = None,
        timeout: float | None = None,
        metadata: Any = None,
        credentials: grpc.CallCredentials | None = None,
        wait_for_ready: bool | None = None,  # noqa: FBT001 - gRPC's signature
        compression: grpc.Compression | None = None,
        *,
        request_iterator: Any = None,
    ) -> tuple[CallTries, Any, dict[str, Any]]:
        """Split the arguments of a gRPC call into its tries, the request and the options of each try.

        `wait_for_ready` is not among the options, or gRPC would wait for one location while others are ready.
        """
        # An iterator would be used up by the first one that reads it.
        metadata = None if metadata is None else tuple(metadata)
        tries = CallTries(
            self._caller.router.budget,
            max_tries=max_tries or 1,
            timeout_s=timeout,
            method=self._name,
            metadata=metadata,
            wait_for_ready=wait_for_ready,
            usual_duration=self._usual_duration,
            can_repeat=self._max_tries is not None,
        )
        options = {"credentials": credentials, "compression": compression}
        return tries, request if request_iterator is None else request_iterator, options


class _UnaryMethod(_Method):
    """A method with a single response."""

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        return self.with_call(*arguments, **named)[0]

    def with_call(self, *arguments: Any, **named: Any) -> Any:
        """Make the call with retries, and return the response and the gRPC call that succeeded."""
        tries, request, options = self._prepare(self._max_tries, *arguments, **named)
        while True:
            attempt, status, is_repeated = self._caller.route(tries), CANCELLED, False
            try:
                method = self._bind(attempt.connection.channel)
                timeout_s, metadata = tries.remaining_s(time.monotonic()), attempt.mark(tries.metadata)
                result = method.with_call(request, timeout=timeout_s, metadata=metadata, **options)
            except grpc.RpcError as error:
                status = attempt.read_status(error)
                if overrun := attempt.find_overrun():
                    raise overrun from None
                if not (is_repeated := tries.should_retry(status, attempt.connection.location)):
                    raise
            else:
                status = SUCCEEDED
                return result
            finally:
                self._caller.router.end(attempt, status, is_repeated=is_repeated)

    def future(self, *arguments: Any, **named: Any) -> BalancedCall:
        """Start a call that is not retried once it has reached a server, and return its future."""
        tries, request, options = self._prepare(1, *arguments, **named)

        def start(attempt: Attempt[grpc.Channel], timeout_s: float | None) -> Any:
            return self._bind(attempt.connection.channel).future(
                request, timeout=timeout_s, metadata=attempt.mark(tries.metadata), **options
            )

        return self._caller.start_call(tries, start)


class _StreamMethod(_Method):
    """A method with a stream of responses."""

    def __call__(self, *arguments: Any, **named: Any) -> BalancedCall:
        tries, request, options = self._prepare(self._max_tries, *arguments, **named)
        has_one_request = self._max_tries is not None
        metadata = add_trace_metadata(tries.metadata) if has_one_request else tries.metadata

        def start(attempt: Attempt[grpc.Channel], timeout_s: float | None) -> Any:
            with bypass_interceptors() if has_one_request else nullcontext():
                return self._bind(attempt.connection.channel)(
                    request, timeout=timeout_s, metadata=attempt.mark(metadata), **options
                )

        return self._caller.start_call(tries, start)
