"""Provides `balanced_channel`, a gRPC channel that sends each call to the best location of a service.

`client.routing` chooses the location for each attempt of a call. This module does the blocking parts for it: asking a
balancer, waiting, and making the call.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import wait
from contextlib import nullcontext
from functools import partial
from operator import methodcaller
from types import TracebackType
from typing import Any, Self

import grpc

from quaestor_actors.client.balancers import Balancers
from quaestor_actors.client.calls import BalancedCall, CallAttemptRunner
from quaestor_actors.client.choice import DurationEstimate
from quaestor_actors.client.connections import ChannelPool, open_channel
from quaestor_actors.client.errors import CallCancelledError, ClientError
from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.routing import AskBalancerStep, CallAttempt, CallRouter
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.util.tracing import add_trace_metadata, bypass_interceptors

log = logging.getLogger(__name__)

MAX_BLOCKING_S = 0.5
"""The seconds after which a waiting call looks whether it is cancelled, or its channel closed."""

GrpcChannelOptions = Iterable[tuple[str, Any]]
"""gRPC's channel options."""

GrpcMethodFactory = Callable[[grpc.Channel], Any]
"""A function that returns gRPC's own callable for a method on a given channel."""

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

    Raises:
        ValueError: `max_tries` is below 1.
    """
    if max_tries < 1:
        raise ValueError(f"max_tries must be at least 1, got {max_tries!r}")
    options = tuple(options)
    connections = ChannelPool[ServiceLocation, grpc.Channel](
        lambda location: open_channel(grpc, location.address, credentials, options, compression), idle_s=idle_s
    )
    router = CallRouter(service, balancers.watches, connections, stick_s=stick_s, may_skip_balancer=xds)
    return _BalancedChannel(BlockingCallRouter(router, balancers), max_tries=max_tries)


class _BalancedChannel(grpc.Channel):
    """A gRPC channel whose methods choose a location for each call."""

    def __init__(self, caller: BlockingCallRouter, *, max_tries: int) -> None:
        self._call_router = caller
        self._router = caller.router
        self._max_tries = max_tries
        # By method, because a program may make a stub for each call.
        self._durations_by_method: defaultdict[str, DurationEstimate] = defaultdict(DurationEstimate)
        self._subscribers: dict[ConnectivityCallback, grpc.ChannelConnectivity | None] = {}
        """The callbacks registered with `subscribe`, each with the connectivity state that it was last given."""
        self._notify_lock = threading.RLock()

    def unary_unary(self, method: str, *serializers: Any, **more: Any) -> Any:
        bind = methodcaller("unary_unary", method, *serializers, **more)
        return UnaryResponseMethod(
            self._call_router, bind, max_tries=self._max_tries, usual_duration=self._durations_by_method[method]
        )

    def unary_stream(self, method: str, *serializers: Any, **more: Any) -> Any:
        bind = methodcaller("unary_stream", method, *serializers, **more)
        return StreamResponseMethod(self._call_router, bind, max_tries=self._max_tries)

    def stream_unary(self, method: str, *serializers: Any, **more: Any) -> Any:
        bind = methodcaller("stream_unary", method, *serializers, **more)
        return UnaryResponseMethod(self._call_router, bind, max_tries=None)

    def stream_stream(self, method: str, *serializers: Any, **more: Any) -> Any:
        bind = methodcaller("stream_stream", method, *serializers, **more)
        return StreamResponseMethod(self._call_router, bind, max_tries=None)

    def subscribe(self, callback: ConnectivityCallback, try_to_connect: bool = False) -> None:  # noqa: FBT001, FBT002 - gRPC's
        watch = self._router.service_watch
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
        self._router.service_watch.remove_listener(self._notify_subscribers)
        for channel in self._router.connections.close_and_pop_channels():
            channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _notify_subscribers(self) -> None:
        with self._notify_lock:
            state = self._router.service_watch.connectivity
            for callback, last_state in list(self._subscribers.items()):
                if last_state is not state and callback in self._subscribers:
                    self._subscribers[callback] = state
                    try:
                        callback(state)
                    except Exception:
                        # As in gRPC: the other subscribers must still be notified.
                        log.exception("a subscriber of a channel has failed")
            if not self._subscribers:
                self._router.service_watch.remove_listener(self._notify_subscribers)


class BlockingCallRouter:
    """Routes each attempt of a synchronous call, blocking to ask a balancer or to wait."""

    def __init__(self, router: CallRouter[grpc.Channel], balancers: Balancers) -> None:
        """Store the router, and the balancers to ask."""
        self.router = router
        self._balancers = balancers

    def route(
        self,
        attempts: CallTries,
        is_cancelled: Callable[[], bool] = bool,
        may_queue: bool = True,  # noqa: FBT001, FBT002 - an `AttemptRouter`
    ) -> CallAttempt[grpc.Channel]:
        """Choose the location for a call's next attempt, blocking if needed, and return the attempt.

        Raises:
            ClientError: There is no location, or the call was cancelled meanwhile.
        """
        for channel in self.router.connections.remove_unused_channels(time.monotonic()):
            channel.close()
        steps = self.router.route(attempts, may_queue=may_queue)
        try:
            step = next(steps)
            while True:
                if isinstance(step, AskBalancerStep):
                    try:
                        found = self._balancers.pick(self.router.service, avoid=step.avoid, timeout_s=step.timeout_s)
                    except ClientError as error:
                        step = steps.throw(error)
                    else:
                        step = steps.send(found)
                    continue
                if step.until is None:
                    time.sleep(step.seconds)
                else:
                    wait((step.until,), min(step.seconds, MAX_BLOCKING_S))
                if is_cancelled():
                    raise CallCancelledError("Locally cancelled by application!")
                step = next(steps)
        except StopIteration as stop:
            attempt: CallAttempt[grpc.Channel] = stop.value
            return attempt
        finally:
            steps.close()

    def start_non_blocking_call(
        self, attempts: CallTries, start: Callable[[grpc.Channel, float | None], Any]
    ) -> BalancedCall:
        """Start a non-blocking call, and return its future or response stream."""
        return BalancedCall(CallAttemptRunner(self.router, attempts, route=partial(self.route, attempts), start=start))


class _BalancedMethod:
    """The base class of the callables for the methods of a balanced channel."""

    def __init__(
        self,
        caller: BlockingCallRouter,
        bind: GrpcMethodFactory,
        *,
        max_tries: int | None,
        usual_duration: DurationEstimate | None = None,
    ) -> None:
        """Store what is needed to route and make the calls of one gRPC method.

        `max_tries` is None for a stream of requests, which one try uses up.
        """
        self._call_router = caller
        self._grpc_method_factory = bind
        self._max_tries = max_tries
        self._call_duration_estimate = usual_duration

    def _prepare_call(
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
        """Split the arguments of a gRPC call into its tries, the request and per-attempt options.

        `wait_for_ready` goes into the tries instead of the options. Otherwise gRPC would wait for one location while
        others are ready.
        """
        # An iterator would be used up by the first one that reads it.
        metadata = None if metadata is None else tuple(metadata)
        attempts = CallTries(
            self._call_router.router.retry_budget,
            max_tries=max_tries or 1,
            timeout_s=timeout,
            metadata=metadata,
            wait_for_ready=wait_for_ready,
            usual_duration=self._call_duration_estimate,
            can_repeat=self._max_tries is not None,
        )
        options = {"metadata": metadata, "credentials": credentials, "compression": compression}
        return attempts, request if request_iterator is None else request_iterator, options


class UnaryResponseMethod(_BalancedMethod):
    """The callable for a balanced gRPC method with a single response.

    It stands in for `UnaryUnaryMultiCallable` and `StreamUnaryMultiCallable`.
    """

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        """Make the call with retries, and return its response."""
        return self.with_call(*arguments, **named)[0]

    def with_call(self, *arguments: Any, **named: Any) -> Any:
        """Make the call with retries, and return the response and the gRPC call that succeeded."""
        attempts, request, options = self._prepare_call(self._max_tries, *arguments, **named)
        while True:
            attempt, code, details = self._call_router.route(attempts), None, None
            try:
                method = self._grpc_method_factory(attempt.connection.channel)
                result = method.with_call(request, timeout=attempts.compute_remaining_s(time.monotonic()), **options)
            except grpc.RpcError as error:
                code, details = error.code(), error.details()
                if not attempts.should_retry_after_failure(error, attempt.connection.location):
                    raise
            else:
                code = grpc.StatusCode.OK
                return result
            finally:
                self._call_router.router.end_attempt(attempt, code, details, self._call_duration_estimate)

    def future(self, *arguments: Any, **named: Any) -> BalancedCall:
        """Start a call that is not retried once it has reached a server, and return its future."""
        attempts, request, options = self._prepare_call(1, *arguments, **named)
        return self._call_router.start_non_blocking_call(
            attempts,
            lambda channel, timeout_s: self._grpc_method_factory(channel).future(request, timeout=timeout_s, **options),
        )


class StreamResponseMethod(_BalancedMethod):
    """The callable for a balanced gRPC method with a stream of responses.

    It stands in for `UnaryStreamMultiCallable` and `StreamStreamMultiCallable`.
    """

    def __call__(self, *arguments: Any, **named: Any) -> BalancedCall:
        """Start the call, and return its stream of responses."""
        attempts, request, options = self._prepare_call(self._max_tries, *arguments, **named)
        has_one_request = self._max_tries is not None
        if has_one_request:
            options["metadata"] = add_trace_metadata(options["metadata"])

        def start(channel: grpc.Channel, timeout_s: float | None) -> Any:
            with bypass_interceptors() if has_one_request else nullcontext():
                return self._grpc_method_factory(channel)(request, timeout=timeout_s, **options)

        return self._call_router.start_non_blocking_call(attempts, start)
