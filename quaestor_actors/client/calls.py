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
from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.routing import CallAttempt, CallRouter, MustQueueError

log = logging.getLogger(__name__)

AttemptRouter = Callable[[Callable[[], bool], bool], CallAttempt[grpc.Channel]]
"""A function that blocks until a call's next attempt has a location.

It is told how to find out that the call is cancelled, and then raises `CallCancelledError`; and whether it may queue.
"""

GrpcCallStarter = Callable[[grpc.Channel, float | None], Any]
"""A function that starts gRPC's own call on a channel, with a timeout, and returns it."""


class CallAttemptRunner:
    """Runs the attempts of one non-blocking call, retrying until one is final. Thread-safe."""

    def __init__(
        self, router: CallRouter[grpc.Channel], attempts: CallTries, *, route: AttemptRouter, start: GrpcCallStarter
    ) -> None:
        """Start the call's first attempt. With `wait_for_ready` or a queue, use a new thread, so as not to block.

        Raises:
            ClientError: There is no location, and the call does not wait for one.
        """
        self.attempts = attempts
        self._router = router
        self._route_attempt = route
        self._start_grpc_call = start
        self._caller_contextvars = contextvars.copy_context()
        self._change_condition = threading.Condition()
        self._current_grpc_call: Any = None
        """The current attempt's gRPC call or `ClientError`, or None while a location is being chosen."""
        self._is_final_attempt = False
        """Whether the current attempt will not be retried.

        Either the caller has seen its output, or it is the last attempt.
        """
        self._has_ended = False
        self._callbacks: list[Callable[[], None]] = []
        if attempts.waits_for_ready:
            self._start_attempt_on_thread()
            return
        try:
            self._start_attempt(may_queue=False)
        except MustQueueError:
            self._start_attempt_on_thread()

    def __repr__(self) -> str:
        """Return the repr of the current attempt's gRPC call."""
        return "<call that waits for a location>" if self._current_grpc_call is None else repr(self._current_grpc_call)

    @property
    def has_ended(self) -> bool:
        """Whether the call's final attempt has ended."""
        return self._has_ended or (
            self._is_final_attempt and self._current_grpc_call is not None and bool(self._current_grpc_call.done())
        )

    def read_server_output(self, read: Callable[[Any], Any]) -> Any:
        """Apply `read` to the current attempt's gRPC call, to get a message or the initial metadata.

        Once the server has sent something, the call is not retried any more.
        """
        while True:
            with self._change_condition:
                self._change_condition.wait_for(lambda: self._current_grpc_call is not None)
                call = self._current_grpc_call
            try:
                found = read(call)
            except grpc.RpcError:
                if self._wait_for_retry_decision(call):
                    raise
                continue
            with self._change_condition:
                if self._current_grpc_call is call and (found or self._is_final_attempt or not call.done()):
                    self._is_final_attempt = True
                    return found
            if self._wait_for_retry_decision(call):
                return found

    def wait_for_final_attempt(self, timeout_s: float | None = None) -> Any:
        """Wait until the call's final attempt has ended, and return its gRPC call.

        Raises:
            grpc.FutureTimeoutError: It has not ended within the timeout.
        """
        with self._change_condition:
            if not self._change_condition.wait_for(lambda: self._has_ended, timeout_s):
                raise grpc.FutureTimeoutError
            return self._current_grpc_call

    def cancel(self) -> bool:
        """Cancel the call in its current attempt, and return False if it has already ended."""
        with self._change_condition:
            call, self._is_final_attempt = self._current_grpc_call, True
            if call is None:
                self._current_grpc_call = CallCancelledError("Locally cancelled by application!")
        if call is not None:
            return bool(call.cancel())
        self._finish_call()
        return True

    def add_callback(self, callback: Callable[[], None]) -> bool:
        """Register a callback for the end of the call, and return False if it has already ended."""
        with self._change_condition:
            if not self._has_ended:
                self._callbacks.append(callback)
            return not self._has_ended

    def _wait_for_retry_decision(self, call: Any) -> bool:
        """Wait until it is decided whether an ended attempt is retried, and return True if it is final."""
        with self._change_condition:
            self._change_condition.wait_for(lambda: self._has_ended or self._current_grpc_call is not call)
            return self._current_grpc_call is call

    def _start_attempt(self, *, may_queue: bool = True) -> None:
        attempt = self._route_attempt(lambda: self._is_final_attempt, may_queue)
        try:
            call = self._start_grpc_call(
                attempt.connection.channel, self.attempts.compute_remaining_s(time.monotonic())
            )
        except BaseException:
            self._router.end_attempt(attempt, None)
            raise
        with self._change_condition:
            is_cancelled = self._is_final_attempt
            if not is_cancelled:
                self._current_grpc_call = call
                self._change_condition.notify_all()
        if is_cancelled:
            call.cancel()
        call.add_done_callback(lambda _: self._on_attempt_ended(attempt, call))

    def _start_attempt_on_thread(self) -> None:
        """Start an attempt on a new thread, because neither the caller nor gRPC's own thread may block."""
        threading.Thread(
            target=self._caller_contextvars.copy().run, args=(self._start_attempt_or_fail,), name="retry", daemon=True
        ).start()

    def _start_attempt_or_fail(self) -> None:
        try:
            self._start_attempt()
        except ClientError as error:
            self._fail_call(error)
        except Exception as error:  # noqa: BLE001 - the caller gets it as the call's result
            is_closed = isinstance(error, ValueError) and "closed" in str(error)
            failure = CallCancelledError("Channel closed!") if is_closed else _to_client_error(error)
            failure.__cause__ = error
            self._fail_call(failure)

    def _fail_call(self, error: ClientError) -> None:
        with self._change_condition:
            if self._current_grpc_call is not None:
                return
            self._current_grpc_call = error
        self._finish_call()

    def _on_attempt_ended(self, attempt: CallAttempt[grpc.Channel], call: Any) -> None:
        code = call.code()
        self._router.end_attempt(attempt, code, call.details(), self.attempts.method_duration_estimate)
        with self._change_condition:
            if self._current_grpc_call is not call:
                return
            location = attempt.connection.location
            should_retry = not self._is_final_attempt and self.attempts.should_retry_after_failure(call, location)
            if should_retry:
                self._current_grpc_call = None
                self._change_condition.notify_all()
        if should_retry:
            self._start_attempt_on_thread()
        else:
            self._finish_call()

    def _finish_call(self) -> None:
        with self._change_condition:
            self._has_ended = self._is_final_attempt = True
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

    def __init__(self, tries: CallAttemptRunner) -> None:
        """Store the runner of the call's attempts.

        The runner holds no reference back to this object, so dropping this object cancels the call.
        """
        super().__init__()
        self._attempt_runner = tries

    def __del__(self) -> None:
        self._attempt_runner.cancel()

    def __repr__(self) -> str:
        return repr(self._attempt_runner)

    __str__ = __repr__

    def __iter__(self) -> Iterator[Any]:
        """Return the stream itself."""
        return self

    def __next__(self) -> Any:
        """Return the next message."""
        # In a list, because an empty message is something that a server has sent, too.
        return self._attempt_runner.read_server_output(lambda call: [next(call)])[0]

    next = __next__

    def initial_metadata(self) -> Any:
        """Wait for the initial metadata, and return it."""
        return self._attempt_runner.read_server_output(lambda call: call.initial_metadata())

    def trailing_metadata(self) -> Any:
        """Wait for the call to end, and return its trailing metadata."""
        return self._attempt_runner.wait_for_final_attempt().trailing_metadata()

    def code(self) -> Any:
        """Wait for the call to end, and return its status code."""
        return self._attempt_runner.wait_for_final_attempt().code()

    def details(self) -> Any:
        """Wait for the call to end, and return the details of its status."""
        return self._attempt_runner.wait_for_final_attempt().details()

    def debug_error_string(self) -> Any:
        """Wait for the call to end, and return gRPC's own description of an error."""
        return self._attempt_runner.wait_for_final_attempt().debug_error_string()

    def result(self, timeout: float | None = None) -> Any:
        """Wait for the call to end, and return its response or raise its error."""
        return self._attempt_runner.wait_for_final_attempt(timeout).result()

    def exception(self, timeout: float | None = None) -> Any:
        """Wait for the call to end, and return its error, or None if it succeeded."""
        return self._attempt_runner.wait_for_final_attempt(timeout).exception()

    def traceback(self, timeout: float | None = None) -> TracebackType | None:
        """Wait for the call to end, and return the traceback of its error, or None if it succeeded."""
        found: TracebackType | None = self._attempt_runner.wait_for_final_attempt(timeout).traceback()
        return found

    def cancel(self) -> bool:
        """Cancel the call, and return False if it has already ended."""
        return self._attempt_runner.cancel()

    def cancelled(self) -> bool:
        """Return whether the caller has cancelled the call."""
        return self._attempt_runner.has_ended and bool(self._attempt_runner.wait_for_final_attempt().cancelled())

    def done(self) -> bool:
        """Return whether the call has ended."""
        return self._attempt_runner.has_ended

    def running(self) -> bool:
        """Return whether the call has not ended."""
        return not self._attempt_runner.has_ended

    is_active = running

    def time_remaining(self) -> Any:
        """Return the seconds until the call's deadline, or None if it has none."""
        return self._attempt_runner.attempts.compute_remaining_s(time.monotonic())

    def add_callback(self, callback: Callable[[], None]) -> bool:
        """Register a callback for the end of the call, and return False if it has already ended."""
        return self._attempt_runner.add_callback(callback)

    def add_done_callback(self, fn: Callable[[Any], None]) -> None:
        """Call a function with this call when it ends, or at once if it has ended."""
        if not self._attempt_runner.add_callback(partial(fn, self)):
            fn(self)
