"""Futures and response streams of the synchronous balanced channel.

Each wraps gRPC's own call of the current attempt, and has the same interface.
"""

from __future__ import annotations

import contextvars
import logging
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from types import TracebackType
from typing import Any

import grpc

from quaestor_actors.client.errors import CallCancelledError, ClientError
from quaestor_actors.client.routing import CallTry, RetryBudget, Router

log = logging.getLogger(__name__)

RouteFunction = Callable[[Callable[[], bool]], CallTry[grpc.Channel]]
"""A function that blocks until a call's next attempt has a location.

It raises `CallCancelledError` if the call is cancelled.
"""

StartFunction = Callable[[grpc.Channel, float | None], Any]
"""A function that starts gRPC's own call on a channel, with a timeout, and returns it."""


class TryRunner:
    """Runs the attempts of one non-blocking call, retrying until one is final. Thread-safe."""

    def __init__(
        self, router: Router[grpc.Channel], attempts: RetryBudget, *, route: RouteFunction, start: StartFunction
    ) -> None:
        """Start the first attempt, on another thread if the call is to wait for a location.

        Raises:
            ClientError: There is no location, and the call does not wait for one.
        """
        self.attempts = attempts
        self._router = router
        self._route = route
        self._start = start
        self._context = contextvars.copy_context()
        self._change_condition = threading.Condition()
        self._call: Any = None
        """The current attempt's gRPC call or `ClientError`, or None while a location is being chosen."""
        self._is_settled = False
        """Whether the current attempt will not be retried.

        Either the caller has seen its output, or it is the last attempt.
        """
        self._has_ended = False
        self._callbacks: list[Callable[[], None]] = []
        if attempts.waits_for_ready:
            self._start_try_on_thread()
        else:
            self._start_try()

    def __repr__(self) -> str:
        """Return the repr of the current attempt's gRPC call."""
        return "<call that waits for a location>" if self._call is None else repr(self._call)

    @property
    def has_ended(self) -> bool:
        """Whether the call's final attempt has ended."""
        return self._has_ended or (self._is_settled and self._call is not None and bool(self._call.done()))

    def read(self, read: Callable[[Any], Any]) -> Any:
        """Read server output, such as a message, from the current attempt. After that the call is not retried."""
        while True:
            with self._change_condition:
                self._change_condition.wait_for(lambda: self._call is not None)
                call = self._call
            try:
                found = read(call)
            except grpc.RpcError:
                if self._await_is_last_try(call):
                    raise
                continue
            with self._change_condition:
                if self._call is call and (found or self._is_settled or not call.done()):
                    self._is_settled = True
                    return found
            if self._await_is_last_try(call):
                return found

    def await_end(self, timeout_s: float | None = None) -> Any:
        """Wait until the call's final attempt has ended, and return its gRPC call.

        Raises:
            grpc.FutureTimeoutError: It has not ended within the timeout.
        """
        with self._change_condition:
            if not self._change_condition.wait_for(lambda: self._has_ended, timeout_s):
                raise grpc.FutureTimeoutError
            return self._call

    def cancel(self) -> bool:
        """Cancel the call in its current attempt, and return False if it has already ended."""
        with self._change_condition:
            call, self._is_settled = self._call, True
            if call is None:
                self._call = CallCancelledError("Locally cancelled by application!")
        if call is not None:
            return bool(call.cancel())
        self._finish()
        return True

    def add_callback(self, callback: Callable[[], None]) -> bool:
        """Register a callback for the end of the call, and return False if it has already ended."""
        with self._change_condition:
            if not self._has_ended:
                self._callbacks.append(callback)
            return not self._has_ended

    def _await_is_last_try(self, call: Any) -> bool:
        """Wait until it is decided whether an ended attempt is retried, and return True if it is final."""
        with self._change_condition:
            self._change_condition.wait_for(lambda: self._has_ended or self._call is not call)
            return self._call is call

    def _start_try(self) -> None:
        attempt = self._route(lambda: self._is_settled)
        try:
            call = self._start(attempt.connection.channel, self.attempts.compute_remaining_s(time.monotonic()))
        except BaseException:
            self._router.end_try(attempt, None)
            raise
        with self._change_condition:
            is_cancelled = self._is_settled
            if not is_cancelled:
                self._call = call
                self._change_condition.notify_all()
        if is_cancelled:
            call.cancel()
        call.add_done_callback(lambda _: self._on_try_ended(attempt, call))

    def _start_try_on_thread(self) -> None:
        """Start an attempt on a new thread, because neither the caller nor gRPC's own thread may block."""
        threading.Thread(
            target=self._context.copy().run, args=(self._start_try_or_fail,), name="retry", daemon=True
        ).start()

    def _start_try_or_fail(self) -> None:
        try:
            self._start_try()
        except ClientError as error:
            self._fail(error)
        except Exception as error:  # noqa: BLE001 - the caller gets it as the call's result
            is_closed = isinstance(error, ValueError) and "closed" in str(error)
            failure = CallCancelledError("Channel closed!") if is_closed else _to_client_error(error)
            failure.__cause__ = error
            self._fail(failure)

    def _fail(self, error: ClientError) -> None:
        with self._change_condition:
            if self._call is not None:
                return
            self._call = error
        self._finish()

    def _on_try_ended(self, attempt: CallTry[grpc.Channel], call: Any) -> None:
        code = call.code()
        self._router.end_try(attempt, code, self.attempts.usual_duration)
        with self._change_condition:
            if self._call is not call:
                return
            location = attempt.connection.location
            should_retry = not self._is_settled and self.attempts.may_try_again(code, call.details(), location)
            if should_retry:
                self._call = None
                self._change_condition.notify_all()
        if should_retry:
            self._start_try_on_thread()
        else:
            self._finish()

    def _finish(self) -> None:
        with self._change_condition:
            self._has_ended = self._is_settled = True
            callbacks, self._callbacks = self._callbacks, []
            self._change_condition.notify_all()
        for callback in callbacks:
            try:
                callback()
            except Exception:
                # As in gRPC: the other callbacks have to run.
                log.exception("a callback of a call has failed")


def _to_client_error(error: Exception) -> ClientError:
    code = error.code() if isinstance(error, grpc.Call) else grpc.StatusCode.INTERNAL
    sentence = f"the call could not start: {error!r}"
    return ClientError(code, sentence, code, sentence)


class BalancedCall(grpc.RpcError, grpc.Call, grpc.Future):  # type: ignore[type-arg] # generic only in the stubs
    """The future or response stream of a balanced call.

    Like gRPC's own, it cancels the call when it is deleted.
    """

    def __init__(self, tries: TryRunner) -> None:
        """Store the runner of the call's attempts.

        The runner holds no reference to this object.
        """
        super().__init__()
        self._tries = tries

    def __del__(self) -> None:
        self._tries.cancel()

    def __repr__(self) -> str:
        return repr(self._tries)

    __str__ = __repr__

    def __iter__(self) -> Iterator[Any]:
        """Return the stream itself."""
        return self

    def __next__(self) -> Any:
        """Return the next message."""
        # In a list, because an empty message is something that a server has sent, too.
        return self._tries.read(lambda call: [next(call)])[0]

    next = __next__

    def initial_metadata(self) -> Any:
        """Wait for the initial metadata, and return it."""
        return self._tries.read(lambda call: call.initial_metadata())

    def trailing_metadata(self) -> Any:
        """Wait for the call to end, and return its trailing metadata."""
        return self._tries.await_end().trailing_metadata()

    def code(self) -> Any:
        """Wait for the call to end, and return its status code."""
        return self._tries.await_end().code()

    def details(self) -> Any:
        """Wait for the call to end, and return the details of its status."""
        return self._tries.await_end().details()

    def debug_error_string(self) -> Any:
        """Wait for the call to end, and return gRPC's own description of an error."""
        return self._tries.await_end().debug_error_string()

    def result(self, timeout: float | None = None) -> Any:
        """Wait for the call to end, and return its response or raise its error."""
        return self._tries.await_end(timeout).result()

    def exception(self, timeout: float | None = None) -> Any:
        """Wait for the call to end, and return its error, or None if it succeeded."""
        return self._tries.await_end(timeout).exception()

    def traceback(self, timeout: float | None = None) -> TracebackType | None:
        """Wait for the call to end, and return the traceback of its error, or None if it succeeded."""
        found: TracebackType | None = self._tries.await_end(timeout).traceback()
        return found

    def cancel(self) -> bool:
        """Cancel the call, and return False if it has already ended."""
        return self._tries.cancel()

    def cancelled(self) -> bool:
        """Return whether the caller has cancelled the call."""
        return self._tries.has_ended and bool(self._tries.await_end().cancelled())

    def done(self) -> bool:
        """Return whether the call has ended."""
        return self._tries.has_ended

    def running(self) -> bool:
        """Return whether the call has not ended."""
        return not self._tries.has_ended

    is_active = running

    def time_remaining(self) -> Any:
        """Return the seconds until the call's deadline, or None if it has none."""
        return self._tries.attempts.compute_remaining_s(time.monotonic())

    def add_callback(self, callback: Callable[[], None]) -> bool:
        """Register a callback for the end of the call, and return False if it has already ended."""
        return self._tries.add_callback(callback)

    def add_done_callback(self, fn: Callable[[Any], None]) -> None:
        """Call a function with this call when it ends, or at once if it has ended."""
        if not self._tries.add_callback(partial(fn, self)):
            fn(self)
