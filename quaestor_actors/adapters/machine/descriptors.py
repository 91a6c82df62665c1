"""Combines any number of file descriptors into a single one to wait for, with epoll(7).

Waiting for it costs the same for one and for thousands.
"""

from __future__ import annotations

import select
from collections.abc import Iterable


class DescriptorSet:
    """The descriptors that one actor watches."""

    def __init__(self) -> None:
        """Create an empty set."""
        self._epoll = select.epoll()

    @property
    def fds_to_watch(self) -> tuple[int, ...]:
        """The one epoll descriptor to wait for. It is readable as soon as any descriptor of the set is."""
        return (self._epoll.fileno(),)

    def add(self, descriptor: int) -> None:
        """Watch an open descriptor."""
        self._epoll.register(descriptor, select.EPOLLIN)

    def remove(self, descriptor: int) -> None:
        """Stop watching a descriptor, before it is closed."""
        self._epoll.unregister(descriptor)

    def list_readable(self, _found: Iterable[int]) -> list[int]:
        """Return the watched descriptors that are readable now.

        Call this when the descriptor in `fds_to_watch` has become readable.
        """
        return [descriptor for descriptor, _ in self._epoll.poll(0)]
