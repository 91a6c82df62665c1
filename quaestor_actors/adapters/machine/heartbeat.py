"""Shows a parent that an actor's process still waits for messages, without sending it any.

Both processes share a timer. The actor's event loop keeps postponing it, so it wakes the parent only if that loop
stands still. The parent then pings the actor.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from quaestor_actors.adapters.machine.timer import Timer

_BEAT_FRACTION: Final = 0.8

_for_forks: tuple[Heartbeat, ...] = ()
"""The heartbeats of the actor that this process forks next, and of that actor's own child."""


class Heartbeat:
    """A timer whose descriptor `fd` is readable while the last beat is older than the timeout."""

    def __init__(self, timeout_s: float) -> None:
        """The timeout begins with the first beat."""
        self._timeout_s = timeout_s
        self._timer = Timer()
        self.fd = self._timer.fd
        self.next_beat_at = 0.0
        """The monotonic time at which this process should beat again."""

    def renew(self, now: float) -> None:
        """Begin the timeout again, at the current monotonic time."""
        self._timer.set(now + self._timeout_s)
        self.next_beat_at = now + self._timeout_s * _BEAT_FRACTION

    def close(self) -> None:
        os.close(self.fd)


@contextmanager
def pass_to_forked_actor(*heartbeats: Heartbeat) -> Iterator[None]:
    """Give the first heartbeat to the actor that is forked meanwhile, and a second one to that actor's child."""
    global _for_forks  # noqa: PLW0603 - Thespian passes nothing to a forked process
    _for_forks = heartbeats
    try:
        yield
    finally:
        _for_forks = ()


def take_inherited() -> tuple[Heartbeat, ...]:
    """Return the heartbeats that a freshly forked actor has got, beginning with its own."""
    global _for_forks
    inherited, _for_forks = _for_forks, _for_forks[1:]
    return inherited
