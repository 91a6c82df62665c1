"""A thread pool for a server's requests that costs less for each call than a `ThreadPoolExecutor`.

gRPC needs no result of a call. Without a future for each, the pool saves much of what counting the call costs.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from queue import Empty, SimpleQueue
from typing import Any, Final

IDLE_THREAD_TIMEOUT_S = 0.1
"""The seconds that a thread waits for the next call. The end of the process waits as long after the last call."""

_COMPLETED_FUTURE: Final = Future[None]()
_COMPLETED_FUTURE.set_result(None)

log = logging.getLogger(__name__)


class RequestPool(Executor):
    """Runs gRPC's calls in their order, on a limited number of threads.

    It borrows the threads from a `ThreadPoolExecutor`, which keeps the idle ones and waits for the others at exit.
    """

    def __init__(self, threads: int) -> None:
        """Create the pool without starting a thread.

        Raises:
            ValueError: `threads` is not positive.
        """
        self._executor = ThreadPoolExecutor(threads, thread_name_prefix="request")
        self._max_threads = threads
        self._calls: SimpleQueue[tuple[Callable[..., Any], tuple[Any, ...], dict[str, Any]]] = SimpleQueue()
        self._lock = threading.Lock()
        self._unfinished_calls = 0
        self._borrowed_threads = 0

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **named: Any) -> Future[Any]:
        """Queue a function that handles its own errors. The returned future says nothing about it."""
        with self._lock:
            self._unfinished_calls += 1
            if self._borrowed_threads < min(self._unfinished_calls, self._max_threads):
                self._borrowed_threads += 1
                self._executor.submit(self._run_calls_until_idle)
        self._calls.put((function, arguments, named))
        return _COMPLETED_FUTURE

    def _run_calls_until_idle(self) -> None:
        while True:
            has_run = self._run_next_call()
            with self._lock:
                if has_run:
                    self._unfinished_calls -= 1
                elif self._unfinished_calls < self._borrowed_threads:
                    self._borrowed_threads -= 1
                    return

    def _run_next_call(self) -> bool:
        """Run the next call, and return False if none comes in time. Nothing refers to the call afterwards."""
        try:
            function, arguments, named = self._calls.get(timeout=IDLE_THREAD_TIMEOUT_S)
        except Empty:
            return False
        try:
            function(*arguments, **named)
        except BaseException:
            # Such as SystemExit, which gRPC does not catch.
            log.exception("a method has ended without an answer")
        return True
