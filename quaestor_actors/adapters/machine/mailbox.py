"""Passes items from a background thread to its actor: a queue, and an eventfd that the actor watches.

Thespian's `send` loses messages when other threads call it. A file descriptor in the actor's ThespianWatch wakes the
actor within microseconds.
"""

from __future__ import annotations

import os
from collections import deque
from typing import Generic, TypeVar

ItemT = TypeVar("ItemT")


class PollableQueue(Generic[ItemT]):
    """A queue that any thread may fill, and whose consumer is woken through a file descriptor."""

    def __init__(self) -> None:
        """Open the event descriptor; `close` releases it."""
        self._items: deque[ItemT] = deque()
        self._fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)

    @property
    def fd(self) -> int:
        """The event descriptor, which is readable while there may be items in the queue."""
        return self._fd

    def post(self, item: ItemT) -> None:
        """Append an item, from any thread."""
        self._items.append(item)
        os.eventfd_write(self._fd, 1)

    def drain(self) -> list[ItemT]:
        """Remove and return all items, in order."""
        try:
            os.eventfd_read(self._fd)
        except BlockingIOError:
            return []
        taken: list[ItemT] = []
        while self._items:
            taken.append(self._items.popleft())
        return taken

    def close(self) -> None:
        """Release the descriptor."""
        os.close(self._fd)
