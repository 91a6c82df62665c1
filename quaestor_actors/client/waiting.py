"""Lets a call wait: on its caller's thread or event loop, or on the timers that this process keeps for all others."""

from __future__ import annotations

import asyncio
import logging
import os
import threading
import time
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import cache, partial
from itertools import count
from typing import Any, NamedTuple

from quaestor_actors.client.green_threads import run_blocking

log = logging.getLogger(__name__)

Wake = Callable[[], object]
"""Ends a wait. Any thread may call it, also more than once."""
_Timer = tuple[float, int, Callable[[], object]]
"""Its time, a number that orders timers of the same time, and its function."""


class Wait(NamedTuple):
    """The channel waits for some seconds, or until the function is called that it has given to `until`."""

    seconds: float
    until: Callable[[Wake], object] | None = None


def wait_for_future(seconds: float, future: Future[Any]) -> Wait:
    return Wait(seconds, lambda wake: future.add_done_callback(lambda _: wake()))


class Bell:
    """Wakes one thread. A ring that comes before the wait counts.

    A `SimpleQueue` waits for ever if its timeout passes before the wait has begun, and an `Event` stays locked if a
    signal's handler raises at the wrong moment.
    """

    def __init__(self) -> None:
        self._silent = threading.Lock()
        self._silent.acquire()

    def ring(self) -> None:
        # The error of a second ring.
        with suppress(RuntimeError):
            self._silent.release()

    def wait(self, seconds: float | None = None) -> None:
        self._silent.acquire(timeout=-1 if seconds is None else min(max(0.0, seconds), threading.TIMEOUT_MAX))


def block(wait: Wait) -> None:
    bell = Bell()
    if wait.until is not None:
        wait.until(bell.ring)
    try:
        run_blocking(partial(bell.wait, wait.seconds))
    finally:
        # After a greenlet's timeout, a thread would go on waiting.
        bell.ring()


async def wait_on_loop(wait: Wait) -> None:
    """`asyncio.wait` would leave a granted slot idle for longer."""
    loop = asyncio.get_running_loop()
    woken, thread = loop.create_future(), threading.get_ident()

    def finish() -> None:
        if not woken.done():
            woken.set_result(None)

    def wake() -> None:
        # The error of a closed loop.
        with suppress(RuntimeError):
            # Outside a task, this may be a signal's handler, while the loop sleeps.
            if threading.get_ident() == thread and asyncio.current_task(loop) is not None:
                finish()
            else:
                loop.call_soon_threadsafe(finish)

    timer = loop.call_later(wait.seconds, finish)
    try:
        if wait.until is not None:
            wait.until(wake)
        await woken
    finally:
        timer.cancel()


class Timers:
    """Runs functions on one thread, in the order of their times. They must not block. Thread-safe.

    It has the two methods of an event loop that the SDK needs. A real loop would count as running in all greenlets.
    """

    def __init__(self) -> None:
        # Reentrant: a garbage-collected call is cancelled, perhaps on the thread that holds the lock.
        self._lock = threading.RLock()
        self._due: list[_Timer] = []
        self._numbers, self._bell = count(), Bell()
        threading.Thread(target=self._run, name="waiting calls", daemon=True).start()

    def call_later(self, seconds: float, function: Callable[..., object], *arguments: Any) -> Callable[[], None]:
        """Return a function that cancels the timer."""
        timer: _Timer = time.monotonic() + seconds, next(self._numbers), partial(function, *arguments)
        with self._lock:
            insort(self._due, timer)
        self._bell.ring()
        return partial(self._cancel, timer[:2])

    def call_soon_threadsafe(self, function: Callable[..., object], *arguments: Any) -> None:
        self.call_later(0, function, *arguments)

    def _cancel(self, key: tuple[float, int]) -> None:
        with self._lock:
            if (place := bisect_left(self._due, key)) < len(self._due) and self._due[place][1] == key[1]:
                del self._due[place]

    def _run(self) -> None:
        while True:
            try:
                self._take_next()()
            except Exception:
                log.exception("a timer of the waiting calls has failed")

    def _take_next(self) -> Callable[[], object]:
        while True:
            with self._lock:
                left_s = self._due[0][0] - time.monotonic() if self._due else None
                if left_s is not None and left_s <= 0:
                    return self._due.pop(0)[2]
            self._bell.wait(left_s)


class Callbacks:
    """Runs callers' callbacks in their order, on a thread that ends when none is left. They may block. Thread-safe."""

    def __init__(self) -> None:
        # Reentrant, as that of `Timers`.
        self._lock = threading.RLock()
        self._due = deque[Callable[[], object]]()
        """Its first callback is running."""

    def run(self, callbacks: Sequence[Callable[[], object]]) -> None:
        with self._lock:
            is_idle = not self._due
            self._due.extend(callbacks)
        if is_idle and callbacks:
            threading.Thread(target=self._run, name="callbacks", daemon=True).start()

    def _run(self) -> None:
        while True:
            try:
                self._due[0]()
            except BaseException:
                # As in gRPC: the other callbacks have to run.
                log.exception("a callback of a call has failed")
            with self._lock:
                self._due.popleft()
                if not self._due:
                    return


def get_timers() -> Timers:
    """Return the timers for synchronous channels."""
    return _start_timers(os.getpid())


@cache
def _start_timers(_pid: int) -> Timers:
    """A forked child lacks its parent's thread."""
    return Timers()
