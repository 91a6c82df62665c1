"""The threads of a synchronous server. Chosen methods get their own, so that they never wait behind requests."""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Callable, Collection
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import partial
from queue import Empty, Queue
from typing import Any, Final, TypeVar

from quaestor_actors.worker.load import ServiceLoad

SPARE_THREADS = 4
"""Beyond the capacity, for methods that are not counted."""
IDLE_THREAD_TIMEOUT_S = 0.1
"""The seconds that a thread waits for the next call. The end of the process waits as long after the last call."""

_COMPLETED_FUTURE: Final = Future[None]()
_COMPLETED_FUTURE.set_result(None)

# Users may have configured it by this name.
log = logging.getLogger("quaestor_actors.worker.request_pool")

ServicerT = TypeVar("ServicerT")
ResultT = TypeVar("ResultT")


def count_threads(loads: Collection[ServiceLoad]) -> int:
    """Return how many the capacities need."""
    return sum(each.request_capacity + SPARE_THREADS for each in set(loads))


def assign_thread_pools(servicer: ServicerT, **pools: ThreadPoolExecutor) -> ServicerT:
    """Make gRPC run the named methods of a servicer on these threads instead of the server's.

    Call this before the servicer is added to a server.
    """
    for name, pool in pools.items():
        # gRPC finds the threads by an attribute, which a bound method cannot have.
        function: Any = partial(getattr(servicer, name))
        function.experimental_thread_pool = pool
        setattr(servicer, name, function)
    return servicer


class RequestExecutor(Executor):
    """A gRPC server's executor that runs a call on its method's own thread pool, if it has one.

    An interceptor that wraps the method's function, such as OpenTelemetry's, hides its `experimental_thread_pool` from
    gRPC. Health checks would then wait behind requests, and watchers could occupy all threads.

    So an interceptor of the server sets `next_pool` before each call is submitted. That is safe because gRPC runs the
    interceptors and submits the calls on a single thread, one call at a time.
    """

    def __init__(self, default_pool: Executor) -> None:
        self._default_pool = default_pool
        self.next_pool: ThreadPoolExecutor | None = None

    def submit(self, function: Callable[..., ResultT], /, *arguments: Any, **named: Any) -> Future[ResultT]:
        pool, self.next_pool = self.next_pool, None
        return (self._default_pool if pool is None else pool).submit(function, *arguments, **named)


class RequestPool(Executor):
    """Runs gRPC's calls in their order, on a limited number of threads.

    gRPC needs no result of a call. Without a future for each, this pool saves much of what counting the call costs.
    It borrows the threads from a `ThreadPoolExecutor`, which keeps the idle ones and waits for the others at exit.
    """

    def __init__(self, threads: int, loads: Collection[ServiceLoad] = ()) -> None:
        """There are more `threads` if the present capacities of the `loads` need them."""
        self._executor = ThreadPoolExecutor(sys.maxsize if loads else threads, thread_name_prefix="request")
        self._min_threads, self._loads = threads, loads
        # Not a `SimpleQueue`: its `get` may miss the timeout, and the process would then never end.
        self._calls: Queue[tuple[Callable[..., Any], tuple[Any, ...], dict[str, Any]]] = Queue()
        self._lock = threading.Lock()
        self._unfinished_calls = 0
        self._borrowed_threads = 0

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **named: Any) -> Future[Any]:
        """Queue a function that handles its own errors. The returned future says nothing about it."""
        with self._lock:
            self._unfinished_calls += 1
            if self._borrowed_threads < self._unfinished_calls and self._may_borrow():
                self._borrowed_threads += 1
                self._executor.submit(self._run_until_idle)
        self._calls.put((function, arguments, named))
        return _COMPLETED_FUTURE

    def _may_borrow(self) -> bool:
        return self._borrowed_threads < self._min_threads or self._borrowed_threads < count_threads(self._loads)

    def _run_until_idle(self) -> None:
        while True:
            has_run = self._run_next()
            with self._lock:
                if has_run:
                    self._unfinished_calls -= 1
                elif self._unfinished_calls < self._borrowed_threads:
                    self._borrowed_threads -= 1
                    return

    def _run_next(self) -> bool:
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
