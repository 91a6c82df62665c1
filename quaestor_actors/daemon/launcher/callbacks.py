"""The timers and descriptors of the launcher's parts. As in an actor, each takes a callback."""

from __future__ import annotations

import time
from collections.abc import Iterable

from quaestor_actors.actors.base import Callback, Wakeups


class Callbacks:
    def __init__(self) -> None:
        self._wakeups = Wakeups()
        self._handlers: dict[int, Callback] = {}

    def call_at(self, callback: Callback, at: float | None) -> None:
        """Have a function called at a monotonic time, instead of any other that was set for it. None cancels it."""
        self._wakeups.set(callback, at)

    def call_in(self, callback: Callback, delay_s: float) -> None:
        self.call_at(callback, time.monotonic() + delay_s)

    def watch(self, descriptor: int, handler: Callback) -> None:
        """Call the handler whenever the descriptor is readable."""
        self._handlers[descriptor] = handler

    def unwatch(self, descriptor: int) -> None:
        """Call this before the descriptor is closed."""
        self._handlers.pop(descriptor, None)

    # What the loop calls

    @property
    def fds(self) -> tuple[int, ...]:
        return tuple(self._handlers)

    @property
    def timeout_s(self) -> float | None:
        """The time until the next call is due."""
        at = self._wakeups.earliest
        return None if at is None else max(0.0, at - time.monotonic())

    def run_readable(self, ready: Iterable[int]) -> None:
        for descriptor, handler in [(each, self._handlers.get(each)) for each in ready]:
            # An earlier handler may have closed this one, and a new descriptor may have its number.
            if handler is not None and self._handlers.get(descriptor) is handler:
                handler()

    def run_due(self) -> None:
        for callback in self._wakeups.pop_due(time.monotonic()):
            callback()
