"""A faster replacement for the part of the standard module `selectors` that Thespian's transport uses.

Stock Thespian creates a selector for each message, and registers every descriptor in it. That costs a supervisor of
hundreds of actors more than handling the message. This one waits for all descriptors with one system call.

It also keeps the process's heartbeat while it waits, which costs less than a round of Thespian's loop.
"""

from __future__ import annotations

import errno
import math
import os
import select
import time
from typing import NamedTuple

from quaestor_actors.adapters.machine.heartbeat import Heartbeat

EVENT_READ = 1
EVENT_WRITE = 2

_heartbeats: dict[int, Heartbeat] = {}


def start_heartbeat(heartbeat: Heartbeat, *, listener: int) -> None:
    """Beat whenever this process waits for its listening socket.

    Thespian leaves that socket out while it only sends, and handles no messages.
    """
    _heartbeats[listener] = heartbeat


def stop_heartbeat() -> None:
    _heartbeats.clear()


class SelectorKey(NamedTuple):
    fd: int


class DefaultSelector:
    """For a single use."""

    def __init__(self) -> None:
        self._poll = select.poll()
        self._events: dict[int, int] = {}

    def register(self, descriptor: int, event: int) -> None:
        self._poll.register(descriptor, select.POLLIN if event == EVENT_READ else select.POLLOUT)
        self._events[descriptor] = event

    def select(self, timeout_s: float | None) -> list[tuple[SelectorKey, int]]:
        """Return the descriptors that are ready, or whose other end is closed. Raise an OSError for a closed one."""
        found = self._wait(timeout_s)
        if any(events & select.POLLNVAL for _, events in found):
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return [(SelectorKey(descriptor), self._events[descriptor]) for descriptor, _ in found]

    def _wait(self, timeout_s: float | None) -> list[tuple[int, int]]:
        for listener, heartbeat in _heartbeats.items():
            if listener in self._events:
                return self._wait_and_beat(math.inf if timeout_s is None else timeout_s, heartbeat)
        return self._poll.poll(None if timeout_s is None else _to_milliseconds(timeout_s))

    def _wait_and_beat(self, timeout_s: float, heartbeat: Heartbeat) -> list[tuple[int, int]]:
        now = time.monotonic()
        until = now + timeout_s
        while True:
            if now >= heartbeat.next_beat_at:
                heartbeat.renew(now)
            found = self._poll.poll(_to_milliseconds(min(until, heartbeat.next_beat_at) - now))
            if found or (now := time.monotonic()) >= until:
                return found

    def close(self) -> None:
        """Do nothing: this selector has no descriptor of its own."""


def _to_milliseconds(timeout_s: float) -> int:
    # Rounded up: if the call returned a moment too early, there would be nothing to do yet.
    return max(0, math.ceil(timeout_s * 1000))
