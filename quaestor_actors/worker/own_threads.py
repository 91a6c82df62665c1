"""Gives chosen gRPC methods their own thread pools, so that they never wait behind other requests."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from typing import Any, TypeVar

ServicerT = TypeVar("ServicerT")
ResultT = TypeVar("ResultT")


def assign_thread_pools(servicer: ServicerT, **threads: ThreadPoolExecutor) -> ServicerT:
    """Make gRPC run the named methods of a servicer on these threads instead of the server's.

    Call this before the servicer is added to a server.
    """
    for name, pool in threads.items():
        setattr(servicer, name, HandlerFunctionWithPool(getattr(servicer, name), pool))
    return servicer


class HandlerFunctionWithPool:
    """Wraps the function of a gRPC method so that gRPC runs it on a dedicated thread pool.

    gRPC finds the threads by an attribute of the function. A bound method cannot have attributes, so this object
    wraps it.
    """

    def __init__(self, behaviour: Callable[[Any, Any], Any], threads: ThreadPoolExecutor) -> None:
        """Store the function and the thread pool on which gRPC is to run it."""
        self._handler_function = behaviour
        self.experimental_thread_pool = threads

    def __call__(self, request: Any, context: Any) -> Any:
        """Call the wrapped function of the gRPC method."""
        return self._handler_function(request, context)


def get_dedicated_pool(behaviour: Callable[..., Any]) -> ThreadPoolExecutor | None:
    """Return the dedicated thread pool of a method's function, or None."""
    threads: ThreadPoolExecutor | None = getattr(behaviour, "experimental_thread_pool", None)
    return threads


class RequestExecutor(Executor):
    """A gRPC server's executor that runs a call on its method's own thread pool, if it has one.

    gRPC would find that pool through an attribute of `HandlerFunctionWithPool`. But an interceptor that wraps the
    method's function, such as OpenTelemetry's, hides the attribute. Health checks would then wait behind requests, and
    watchers could occupy all threads.

    So an interceptor of the server sets `pool_for_next_call` before each call is submitted. That is safe because gRPC
    runs the interceptors and submits the calls on a single thread, one call at a time.
    """

    def __init__(self, default_pool: Executor) -> None:
        """Store the default pool, which runs all calls that have no dedicated pool."""
        self._default_pool = default_pool
        self.pool_for_next_call: ThreadPoolExecutor | None = None
        """The dedicated thread pool for the next submitted call, or None for the default pool."""

    def submit(self, function: Callable[..., ResultT], /, *arguments: Any, **named: Any) -> Future[ResultT]:
        """Submit a call to its dedicated thread pool, or else to the default pool."""
        dedicated_pool, self.pool_for_next_call = self.pool_for_next_call, None
        return (self._default_pool if dedicated_pool is None else dedicated_pool).submit(function, *arguments, **named)
