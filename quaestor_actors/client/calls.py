"""Futures and response streams of the synchronous balanced channel.

Each wraps gRPC's own call of the current attempt, and has the same interface.
"""

from __future__ import annotations

import asyncio
import contextvars
import logging
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from functools import partial
from typing import Any

import grpc

from quaestor_actors.client.errors import CallCancelledError, ChannelClosedError, ClientError
from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.routing import AskBalancer, Attempt, Router, route_on_loop
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.client.status import CANCELLED
from quaestor_actors.client.waiting import OWN_THREAD_NAME, get_own_loop

log = logging.getLogger(__name__)


class CallRunner:
    """Runs the tries of one non-blocking call, until one is final. Thread-safe."""

    def __init__(
        self,
        router: Router[grpc.Channel],
        tries: CallTries,
        *,
        ask: Callable[[AskBalancer], ServiceLocation],
        start: Callable[[Attempt[grpc.Channel], float | None], Any],
    ) -> None:
        """`ask` blocks, and `start` starts gRPC's own call with a timeout. `send` or `route_later` must follow."""
        self.tries = tries
        self._router = router
        self._ask = ask
        self._start = start
        self._context = contextvars.copy_context()
        self._changed = threading.Condition()
        self._call: Any = None
        """The gRPC call or `ClientError` of the current try, or None while a location is being chosen."""
        self._is_final = False
        """No try follows: this is the last one, or the caller has seen its output or has cancelled it."""
        self._has_ended = False
        self._callbacks: list[Callable[[], None]] = []
        self._routing: Future[None] | None = None

    def __repr__(self) -> str:
        return "<call that waits for a location>" if self._call is None else repr(self._call)

    @property
    def has_ended(self) -> bool:
        return self._has_ended or (self._is_final and self._call is not None and bool(self._call.done()))

    def read(self, read: Callable[[Any], Any]) -> Any:
        """Get a message or the initial metadata from gRPC's call. Once a server has sent any, the try is final."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._call is not None)
                call = self._call
            try:
                found = read(call)
            except grpc.RpcError:
                if self._proves_final(call):
                    raise
                continue
            with self._changed:
                if self._call is call and (found or self._is_final or not call.done()):
                    self._is_final = True
                    return found
            if self._proves_final(call):
                return found

    def wait(self, timeout_s: float | None = None) -> Any:
        """Wait until the final try has ended, and return its gRPC call."""
        with self._changed:
            if not self._changed.wait_for(lambda: self._has_ended, timeout_s):
                raise grpc.FutureTimeoutError
            return self._call

    def cancel(self) -> bool:
        """Return False if the call has already ended."""
        with self._changed:
            call, self._is_final = self._call, True
            if call is None:
                self._call = CallCancelledError("Locally cancelled by application!")
        if call is not None:
            return bool(call.cancel())
        if self._routing is not None:
            self._routing.cancel()
        self._finish()
        return True

    def add_callback(self, callback: Callable[[], None]) -> bool:
        """Register a callback for the end of the call, and return False if it has already ended."""
        with self._changed:
            if not self._has_ended:
                self._callbacks.append(callback)
            return not self._has_ended

    def _proves_final(self, call: Any) -> bool:
        """Wait until it is decided whether another try follows one that has ended."""
        with self._changed:
            self._changed.wait_for(lambda: self._has_ended or self._call is not call)
            return self._call is call

    def send(self, attempt: Attempt[grpc.Channel]) -> None:
        try:
            call = self._start(attempt, self.tries.remaining_s(time.monotonic()))
        except BaseException:
            self._router.end(attempt, CANCELLED)
            raise
        with self._changed:
            is_cancelled = self._is_final
            if not is_cancelled:
                self._call = call
                self._changed.notify_all()
        if is_cancelled:
            call.cancel()
        call.add_done_callback(lambda _: self._on_done(attempt, call))

    def route_later(self) -> None:
        """Begin the next try without blocking the caller, or gRPC's own thread."""
        self._routing = self._context.copy().run(asyncio.run_coroutine_threadsafe, self._route(), get_own_loop())
        if self._is_final:
            self._routing.cancel()

    async def _route(self) -> None:
        try:
            steps = self._router.route(self.tries)
            self.send(await route_on_loop(steps, lambda step: asyncio.to_thread(self._ask, step)))
        except ClientError as error:
            self._fail(error)
        except Exception as error:  # noqa: BLE001 - the caller gets it as the call's result
            is_closed = isinstance(error, ValueError) and "closed" in str(error)
            failure = ChannelClosedError() if is_closed else _to_client_error(error)
            failure.__cause__ = error
            self._fail(failure)

    def _fail(self, error: ClientError) -> None:
        with self._changed:
            if self._call is not None:
                return
            self._call = error
        self._finish()

    def _on_done(self, attempt: Attempt[grpc.Channel], call: Any) -> None:
        status, location = attempt.read_status(call), attempt.connection.location
        with self._changed:
            is_current = self._call is call
            should_retry = is_current and not self._is_final and self.tries.should_retry(status, location)
            if should_retry:
                self._call = None
                self._changed.notify_all()
            elif is_current and status.code is not grpc.StatusCode.OK:
                self._call = attempt.find_overrun() or call
        self._router.end(attempt, status, is_repeated=should_retry)
        if should_retry:
            self.route_later()
        elif is_current:
            self._finish()

    def _finish(self) -> None:
        with self._changed:
            self._has_ended = self._is_final = True
            callbacks, self._callbacks = self._callbacks, []
            self._changed.notify_all()
        if callbacks and threading.current_thread().name == OWN_THREAD_NAME:
            # They may block.
            threading.Thread(target=_run_callbacks, args=(callbacks,), name="callbacks", daemon=True).start()
        else:
            _run_callbacks(callbacks)


def _run_callbacks(callbacks: list[Callable[[], None]]) -> None:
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
    """The future or response stream of a balanced call, with the methods of gRPC's own.

    Like that, it cancels the call when it is dropped. So the runner must hold no reference back to it.
    """

    def __init__(self, runner: CallRunner) -> None:
        super().__init__()
        self._runner = runner

    def __del__(self) -> None:
        self._runner.cancel()

    def __repr__(self) -> str:
        return repr(self._runner)

    __str__ = __repr__

    def __iter__(self) -> Iterator[Any]:
        return self

    def __next__(self) -> Any:
        # In a list, because an empty message is something that a server has sent, too.
        return self._runner.read(lambda call: [next(call)])[0]

    next = __next__

    def initial_metadata(self) -> Any:
        return self._runner.read(lambda call: call.initial_metadata())

    def trailing_metadata(self) -> Any:
        return self._runner.wait().trailing_metadata()

    def code(self) -> Any:
        return self._runner.wait().code()

    def details(self) -> Any:
        return self._runner.wait().details()

    def debug_error_string(self) -> Any:
        return self._runner.wait().debug_error_string()

    def result(self, timeout: float | None = None) -> Any:
        return self._runner.wait(timeout).result()

    def exception(self, timeout: float | None = None) -> Any:
        return self._runner.wait(timeout).exception()

    def traceback(self, timeout: float | None = None) -> Any:
        return self._runner.wait(timeout).traceback()

    def cancel(self) -> bool:
        return self._runner.cancel()

    def cancelled(self) -> bool:
        return self._runner.has_ended and bool(self._runner.wait().cancelled())

    def done(self) -> bool:
        return self._runner.has_ended

    def running(self) -> bool:
        return not self._runner.has_ended

    is_active = running

    def time_remaining(self) -> Any:
        return self._runner.tries.remaining_s(time.monotonic())

    def add_callback(self, callback: Callable[[], None]) -> bool:
        return self._runner.add_callback(callback)

    def add_done_callback(self, fn: Callable[[Any], None]) -> None:
        if not self._runner.add_callback(partial(fn, self)):
            fn(self)
