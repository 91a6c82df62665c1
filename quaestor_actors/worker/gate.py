"""Keeps a member of a service with a queue from running more calls than its capacity. Further ones wait in order.

The queue sends no further call by itself. But a balancer may be away, a client may be late, or may not use the queue.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

Wake = Callable[[], object]
"""Tells a call that it may run. It must not block."""


class Gate:
    """Thread-safe."""

    def __init__(self, get_capacity: Callable[[], int]) -> None:
        self._get_capacity = get_capacity
        # Reentrant: a garbage-collected stream leaves, perhaps on the thread that holds the lock.
        self._lock = threading.RLock()
        self._running = 0
        self._waiting: dict[Wake, None] = {}
        self.queued_services: set[str] = set()
        """While there is one, all counted calls pass the gate. A balancer says that whenever it asks for the load."""
        self.times_asked = 0

    def enter(self, wake: Wake) -> bool:
        """Return whether a call may run at once. Otherwise `wake` is called when it may. `leave` must follow."""
        with self._lock:
            if self._waiting or not self._has_room():
                self._waiting[wake] = None
                return False
            self._running += 1
            return True

    def leave(self, wake: Wake) -> None:
        with self._lock:
            if wake in self._waiting:
                del self._waiting[wake]
            else:
                self._running -= 1
            self.admit()

    def admit(self) -> None:
        """Let waiting calls run, as far as there is room."""
        with self._lock:
            while self._waiting and self._has_room():
                del self._waiting[wake := next(iter(self._waiting))]
                self._running += 1
                wake()

    def _has_room(self) -> bool:
        # With a capacity of 0, a call that was already on its way would never run.
        return self._running < max(1, self._get_capacity())
