"""Keeps a member of a service with a queue from running more calls than its capacity. Further ones wait in order.

The queue sends no further call by itself. But a balancer may be away, a client may be late, or may not use the queue.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from operator import itemgetter
from time import monotonic

Wake = Callable[[], object]
"""Tells a call that it may run. It must not block."""


class Gate:
    """Thread-safe."""

    def __init__(self, get_capacity: Callable[[], int], on_change: Callable[[int], None]) -> None:
        """`on_change` is called when a call enters or leaves, with the number of calls including that one."""
        self._get_capacity, self._on_change = get_capacity, on_change
        # Reentrant: a garbage-collected stream leaves, perhaps on the thread that holds the lock.
        self._lock = threading.RLock()
        self._running: dict[Wake, tuple[str, float]] = {}
        """Each with its method, and when it began."""
        self._waiting: dict[Wake, str] = {}
        self.queued_services: set[str] = set()
        """While there is one, all counted calls pass the gate. A balancer says that whenever it asks for the load."""
        self.cancelling_services: set[str] = set()
        """Those that have `cancelOnDisconnect`."""
        self.sees_all_calls = False
        """Whether a server without `CountRequests` leads its calls through the gate."""
        self.has_lost_work = False
        """A coroutine was cancelled that may have awaited a thread. The queue must no longer trust the reports."""
        self.times_asked = 0

    def enter(self, wake: Wake, method: str = "") -> bool:
        """Return whether a call may run at once. Otherwise `wake` is called when it may. `leave` must follow."""
        with self._lock:
            if is_admitted := not self._waiting and self._has_room():
                self._running[wake] = method, monotonic()
            else:
                self._waiting[wake] = method
        self._on_change(self.count_calls())
        return is_admitted

    def leave(self, wake: Wake) -> None:
        with self._lock:
            calls = self.count_calls()
            del (self._waiting if wake in self._waiting else self._running)[wake]
            self.admit()
        self._on_change(calls)

    def count_calls(self) -> int:
        with self._lock:
            return len(self._running) + len(self._waiting)

    def admit(self) -> None:
        """Let waiting calls run, as far as there is room."""
        with self._lock:
            while self._waiting and self._has_room():
                wake = next(iter(self._waiting))
                self._running[wake] = self._waiting.pop(wake), monotonic()
                wake()

    def find_oldest(self) -> tuple[str, float]:
        """Return the method and the seconds of the call that has run longest, or 0 seconds."""
        with self._lock:
            method, began_at = min(list(self._running.values()), key=itemgetter(1), default=("", None))
        return method, 0.0 if began_at is None else monotonic() - began_at

    def _has_room(self) -> bool:
        # With a capacity of 0, a call that was already on its way would never run.
        return len(self._running) < max(1, self._get_capacity())
