"""Futures and response streams of the synchronous balanced channel.

Each wraps gRPC's own call of the current attempt, and has the same interface. If that attempt `is_followed`,
a deadline or a cancellation ends only the wrapper, and gRPC's call goes on to its end.
"""

from __future__ import annotations

import contextvars
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import nullcontext, suppress
from functools import partial
from operator import methodcaller
from typing import Any

import grpc

from quaestor_actors.client.errors import CallCancelledError, CallExpiredError, ClientError, CodecError, to_client_error
from quaestor_actors.client.green_threads import run_blocking
from quaestor_actors.client.messages import Codec, convert
from quaestor_actors.client.retries import STATUS_LAG_S, CallTries
from quaestor_actors.client.routing import AskBalancer, Attempt, Router, Steps
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.client.status import UNSENDABLE
from quaestor_actors.client.waiting import Callbacks, Wait, get_timers
from quaestor_actors.util.time_to_finish import ABANDONED_STREAM_S


class CallRunner:
    """Runs the tries of one non-blocking call, until one is final. Thread-safe."""

    def __init__(
        self,
        router: Router[grpc.Channel],
        tries: CallTries,
        *,
        ask: Callable[[AskBalancer], ServiceLocation],
        send: Callable[[Attempt[grpc.Channel]], Any],
    ) -> None:
        """`ask` blocks, and `send` starts gRPC's own call. The method `send` or `route_later` must follow."""
        self.tries = tries
        self._router = router
        self._ask = ask
        self._send = send
        self._context = contextvars.copy_context()
        self._changed = threading.Condition()
        self._call: Any = None
        """The gRPC call or `ClientError` of the current try, or None while a location is being chosen."""
        self._has_ended = False
        self._callbacks: list[Callable[[], None]] = []
        self._steps: Steps[Attempt[grpc.Channel]] | None = None
        """Those of the router, while the call waits in the background. Only the timers' thread takes them."""
        self._cancel_timer: Callable[[], object] | None = None
        """Set while they wait for a time."""
        self._followed: Attempt[grpc.Channel] | None = None
        """The current try, if it is followed, and its caller still waits."""
        self._reading = threading.Lock()
        self._has_answer = False

    def __repr__(self) -> str:
        return "<call that waits for a location>" if self._call is None else repr(self._call)

    @property
    def has_ended(self) -> bool:
        return self._has_ended

    def watch_responses(self, deserializer: Codec) -> Codec:
        """Return the deserializer for a stream. gRPC calls it before it tells of the stream's end."""
        # gRPC's call keeps the function, and a cycle would keep the request until a garbage collection.
        return partial(CallRunner._receive, weakref.proxy(self), deserializer)

    def read_response(self) -> Any:
        while True:
            call = self._await_call()
            try:
                return self._ask_call(call, self._read)
            except grpc.RpcError, StopIteration:
                if self._proves_final(call):
                    raise

    def read_metadata(self) -> Any:
        """Return the initial metadata. Once the caller has seen any, the try is final."""
        while True:
            metadata = self._ask_call(call := self._await_call(), methodcaller("initial_metadata"))
            if not metadata and self.tries.can_repeat:
                self._proves_final(call, STATUS_LAG_S)
            with self._changed:
                if self._call is call:
                    self.tries.can_repeat &= not metadata
                    return metadata

    def wait(self, timeout_s: float | None = None) -> Any:
        """Wait until the final try has ended, and return its gRPC call."""
        if not self._wait_for(lambda: self._has_ended, timeout_s):
            raise grpc.FutureTimeoutError
        return self._call

    def cancel(self) -> bool:
        """Return False if the call has already ended."""
        if self._has_ended and self._steps is None:
            return False
        if self._leave(error := CallCancelledError("Locally cancelled by application!")):
            return True
        with self._changed:
            self.tries.can_repeat = False
            if (call := self._call) is None:
                self._call = error
        if call is not None and not call.cancel():
            return False
        if self._steps is not None:
            get_timers().call_soon_threadsafe(self._stop_routing)
        self._finish()
        return True

    def add_callback(self, callback: Callable[[], None]) -> bool:
        """Register a callback for the end of the call, and return False if it has already ended."""
        with self._changed:
            if not self._has_ended:
                self._callbacks.append(callback)
            return not self._has_ended

    def send(self, attempt: Attempt[grpc.Channel]) -> None:
        try:
            call = self._send(attempt)
        except TypeError, ValueError:
            self._router.end(attempt, UNSENDABLE)
            raise
        with self._changed:
            is_cancelled = self._call is not None
            if not is_cancelled:
                self._call, self._followed = call, attempt if attempt.is_followed else None
                self._changed.notify_all()
        if is_cancelled:
            self._let_go(attempt, call)
        elif attempt.is_followed and (left_s := self.tries.remaining_s(time.monotonic())) is not None:
            _limit(call, left_s, lambda: self._leave(CallExpiredError()))
        call.add_done_callback(partial(self._on_done, attempt))

    def route_later(self) -> None:
        """Begin the next try without blocking the caller, or gRPC's own thread."""
        self._steps = steps = self._router.route(self.tries)
        get_timers().call_soon_threadsafe(self._context.run, self._advance, steps.__next__)

    # A caller that leaves

    def _leave(self, error: ClientError) -> bool:
        """End a followed try for its caller, and return False if there is none."""
        with self._changed:
            if (attempt := self._followed) is None:
                return False
            call, self._call, self._followed = self._call, error, None
        self._let_go(attempt, call)
        self._finish()
        return True

    def _let_go(self, attempt: Attempt[grpc.Channel], call: Any) -> None:
        """A member must not take a part of the requests for all, so such a call is cancelled in any case."""
        if attempt.is_followed:
            self._router.leave(attempt, has_answer=self._has_answer)
        if not (attempt.is_followed and self.tries.has_all_requests):
            call.cancel()
        elif self.tries.streams_responses:
            _limit(call, ABANDONED_STREAM_S, call.cancel)
            threading.Thread(target=self._read_to_end, args=(call,), name="responses", daemon=True).start()

    def _ask_call(self, call: Any, ask: Callable[[Any], Any]) -> Any:
        """Nothing but its end wakes a thread that waits in gRPC's call. So another thread waits in a followed one."""
        if self._followed is None and self._call is call:
            return ask(call)
        answer = Future[Any]()

        def wait() -> None:
            try:
                answer.set_result(ask(call))
            except Exception as error:  # noqa: BLE001 - the caller gets it, also StopIteration
                answer.set_exception(error)
            with self._changed:
                self._changed.notify_all()

        threading.Thread(target=contextvars.copy_context().run, args=(wait,), name="responses", daemon=True).start()
        self._wait_for(lambda: answer.done() or isinstance(self._call, ClientError))
        return ask(self._call) if isinstance(self._call, ClientError) else answer.result()

    def _read(self, call: Any) -> Any:
        with nullcontext() if isinstance(call, ClientError) else self._reading:
            return next(call)

    def _read_to_end(self, call: Any) -> None:
        with suppress(grpc.RpcError, StopIteration):
            while True:
                self._read(call)

    # On the timers' thread

    def _advance(self, resume: Callable[[], AskBalancer | Wait]) -> None:
        if self._call is not None:
            self._stop_routing()
            return
        try:
            try:
                step = resume()
            except StopIteration as stop:
                self._steps = None
                self.send(stop.value)
                return
        except Exception as error:  # noqa: BLE001 - the caller gets it as the call's result
            self._router.abandon(self.tries)
            self._fail(to_client_error(error), replacing=None)
            return
        if isinstance(step, AskBalancer):
            # It must not wait for other requests, which may each take their whole timeout.
            threading.Thread(target=self._ask_balancer, args=(self._steps, step), name="ask", daemon=True).start()
            return
        timers, turn = get_timers(), [self._steps]
        self._cancel_timer = timers.call_later(step.seconds, self._end_wait, turn)
        if step.until is not None:
            step.until(partial(timers.call_soon_threadsafe, self._end_wait, turn))

    def _end_wait(self, turn: list[Any]) -> None:
        """A wait can be ended more than once, so the first time uses its `turn` up."""
        if turn and self._cancel_timer is not None:
            self._cancel_timer()
            self._context.run(self._advance, turn.pop().__next__)

    def _stop_routing(self) -> None:
        if self._cancel_timer is not None:
            self._cancel_timer()
        if self._steps is not None:
            self._steps.close()

    # On other threads

    def _ask_balancer(self, steps: Steps[Attempt[grpc.Channel]], step: AskBalancer) -> None:
        try:
            resume = partial(steps.send, self._context.copy().run(self._ask, step))
        except Exception as error:  # noqa: BLE001 - the router gets it
            resume = partial(steps.throw, error)
        get_timers().call_soon_threadsafe(self._context.run, self._advance, resume)

    def _receive(self, deserializer: Codec, data: bytes) -> Any:
        self.tries.can_repeat, self._has_answer, call = False, True, self._call
        if isinstance(call, ClientError):
            return data
        # gRPC would leave the call open, and with it its slot.
        if (response := convert(data, deserializer)) is None and call.cancel():
            self._fail(CodecError("Exception deserializing response!"), replacing=call)
        return response

    def _on_done(self, attempt: Attempt[grpc.Channel], call: Any) -> None:
        status, location = attempt.read_status(call), attempt.connection.location
        with self._changed:
            is_current, self._followed = self._call is call, None
            should_retry = is_current and self.tries.should_retry(status, location)
            if should_retry:
                self._call = None
                self._changed.notify_all()
            elif is_current and status.code is not grpc.StatusCode.OK and not self._has_ended:
                self._call = attempt.find_overrun() or call
        self._router.end(attempt, status, is_repeated=should_retry)
        if should_retry:
            self.route_later()
        elif is_current:
            self._finish(attempt.connection.callbacks)

    def _wait_for(self, find: Callable[[], Any], timeout_s: float | None = None) -> Any:
        """Return the first true result of `find`, or its false one after the timeout."""

        def wait() -> Any:
            with self._changed:
                return self._changed.wait_for(find, timeout_s)

        return run_blocking(wait)

    def _await_call(self) -> Any:
        return self._wait_for(lambda: self._call)

    def _proves_final(self, call: Any, timeout_s: float | None = None) -> bool:
        """Wait until it is decided whether another try follows one that has ended."""
        self._wait_for(lambda: self._has_ended or self._call is not call, timeout_s)
        return self._call is call

    def _fail(self, error: ClientError, *, replacing: Any) -> None:
        with self._changed:
            if self._call is not replacing:
                return
            self._call = error
        self._finish()

    def _finish(self, runner: Callbacks | None = None) -> None:
        with self._changed:
            self._has_ended = True
            callbacks, self._callbacks = self._callbacks, []
        # First, so that quick callbacks usually come before the program goes on, as in gRPC.
        (runner or Callbacks()).run(callbacks)
        with self._changed:
            self._changed.notify_all()


def _limit(call: Any, seconds: float, end: Callable[[], object]) -> None:
    cancel_timer = get_timers().call_later(seconds, end)
    call.add_done_callback(lambda _: cancel_timer())


class BalancedCall(grpc.RpcError, grpc.Call, grpc.Future):  # type: ignore[type-arg] # generic only in the stubs
    """The future or response stream of a balanced call, with the methods of gRPC's own.

    Like that, it cancels the call when it is dropped. So the runner must hold no reference back to it.
    """

    def __init__(self, runner: CallRunner) -> None:
        super().__init__()
        self._runner = runner

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # At exit, Python freezes the other threads, perhaps with a lock that this needs.
        if not is_finalizing():
            self._runner.cancel()

    def __repr__(self) -> str:
        return repr(self._runner)

    __str__ = __repr__

    def __iter__(self) -> Iterator[Any]:
        return self

    def __next__(self) -> Any:
        return self._runner.read_response()

    next = __next__

    def initial_metadata(self) -> Any:
        return self._runner.read_metadata()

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
