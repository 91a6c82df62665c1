"""Own threads for single methods of a server, so that they never wait for its other requests."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from typing import Any, TypeVar

Servicer = TypeVar("Servicer")
T = TypeVar("T")


def run_on(servicer: Servicer, **threads: ThreadPoolExecutor) -> Servicer:
    """Make gRPC run the named methods of a servicer on these threads instead of the server's.

    Call this before the servicer is added to a server.
    """
    for name, pool in threads.items():
        setattr(servicer, name, OnThreads(getattr(servicer, name), pool))
    return servicer


class OnThreads:
    """A method's function with its own threads.

    gRPC finds the threads by an attribute of the function. A bound method cannot have attributes, so this object
    wraps it.
    """

    def __init__(self, behaviour: Callable[[Any, Any], Any], threads: ThreadPoolExecutor) -> None:
        """Run a function on these threads."""
        self._behaviour = behaviour
        self.experimental_thread_pool = threads

    def __call__(self, request: Any, context: Any) -> Any:
        """Call the function."""
        return self._behaviour(request, context)


def threads_of(behaviour: Callable[..., Any]) -> ThreadPoolExecutor | None:
    """Return the own threads of a method's function, or None."""
    threads: ThreadPoolExecutor | None = getattr(behaviour, "experimental_thread_pool", None)
    return threads


class RequestThreads(Executor):
    """The threads of a server's requests. Calls of methods with own threads go on to those.

    gRPC knows these methods by the attribute of `OnThreads`. An interceptor that wraps a method's function loses it, as
    OpenTelemetry's does. Health checks would then wait for requests, and watchers occupy all threads. So the
    server notes for each call where it belongs. gRPC runs its interceptors and submits it on one thread, call by call.
    """

    def __init__(self, usual: Executor) -> None:
        """Run all other calls on these threads."""
        self._usual = usual
        self.own: ThreadPoolExecutor | None = None
        """The own threads of the call that comes next; None: it has none."""

    def submit(self, function: Callable[..., T], /, *arguments: Any, **named: Any) -> Future[T]:
        """Run a call on its threads."""
        own, self.own = self.own, None
        return (self._usual if own is None else own).submit(function, *arguments, **named)
