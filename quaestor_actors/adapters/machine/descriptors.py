"""What an actor waits for: a set of descriptors, and a queue that its other threads fill."""

from __future__ import annotations

import os
import select
from collections import deque
from collections.abc import Iterable
from typing import Generic, TypeVar

ItemT = TypeVar("ItemT")


class DescriptorSet:
    """Combines descriptors into one, with epoll(7). Waiting for it costs the same for one and for thousands."""

    def __init__(self) -> None:
        self._epoll = select.epoll()

    @property
    def fds_to_watch(self) -> tuple[int, ...]:
        """The one epoll descriptor to wait for. It is readable as soon as any descriptor of the set is."""
        return (self._epoll.fileno(),)

    def add(self, descriptor: int) -> None:
        self._epoll.register(descriptor, select.EPOLLIN)

    def remove(self, descriptor: int) -> None:
        """Call this before it is closed."""
        self._epoll.unregister(descriptor)

    def list_readable(self, _found: Iterable[int]) -> list[int]:
        """Call this when the descriptor in `fds_to_watch` has become readable."""
        return [descriptor for descriptor, _ in self._epoll.poll(0)]


class PollableQueue(Generic[ItemT]):
    """Any thread may `post`, and `fd` is readable while there may be items.

    Thespian's `send` loses messages when other threads call it. A descriptor wakes the actor within microseconds.
    """

    def __init__(self) -> None:
        self._items: deque[ItemT] = deque()
        self.fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)

    def post(self, item: ItemT) -> None:
        self._items.append(item)
        os.eventfd_write(self.fd, 1)

    def drain(self) -> list[ItemT]:
        try:
            os.eventfd_read(self.fd)
        except BlockingIOError:
            return []
        taken: list[ItemT] = []
        while self._items:
            taken.append(self._items.popleft())
        return taken

    def close(self) -> None:
        os.close(self.fd)
