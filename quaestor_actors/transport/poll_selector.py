"""A faster replacement for the part of the standard module `selectors` that Thespian's transport uses.

Stock Thespian creates a selector for each message, and registers every descriptor in it. That costs a supervisor of
hundreds of actors more than handling the message. This one waits for all descriptors with one system call.
"""

from __future__ import annotations

import errno
import math
import os
import select
from typing import NamedTuple

EVENT_READ = 1
EVENT_WRITE = 2


class SelectorKey(NamedTuple):
    """A registered file descriptor, like `selectors.SelectorKey`."""

    fd: int


class DefaultSelector:
    """A single-use selector that waits for many file descriptors with one `poll` call."""

    def __init__(self) -> None:
        """Begin without descriptors."""
        self._poll = select.poll()
        self._event_masks_by_descriptor: dict[int, int] = {}

    def register(self, descriptor: int, event: int) -> None:
        """Register a descriptor to be watched for readability or writability."""
        self._poll.register(descriptor, select.POLLIN if event == EVENT_READ else select.POLLOUT)
        self._event_masks_by_descriptor[descriptor] = event

    def select(self, timeout_s: float | None) -> list[tuple[SelectorKey, int]]:
        """Wait up to `timeout_s`, and return the descriptors that are ready or whose other end is closed.

        If `timeout_s` is None, there is no timeout.

        Raises:
            OSError: one of the descriptors is closed.
        """
        # Rounded up: if the call returned a moment too early, there would be nothing to do yet.
        found = self._poll.poll(None if timeout_s is None else max(0, math.ceil(timeout_s * 1000)))
        if any(events & select.POLLNVAL for _, events in found):
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return [(SelectorKey(descriptor), self._event_masks_by_descriptor[descriptor]) for descriptor, _ in found]

    def close(self) -> None:
        """Do nothing: this selector has no descriptor of its own."""
