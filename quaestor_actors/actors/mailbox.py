"""Passes items from an actor's background threads to a handler on the actor's own thread."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.adapters.machine.mailbox import PollableQueue

ItemT = TypeVar("ItemT")


class Mailbox(Generic[ItemT]):
    """A queue that any thread may `post` to. A posted exception is raised, so a thread's crash ends the actor."""

    def __init__(self, owner: TreeActor, handler: Callable[[ItemT], None]) -> None:
        self._handler = handler
        self._queue: PollableQueue[ItemT | BaseException] = owner.env.create_adapter(PollableQueue)
        self.post = self._queue.post
        owner.watch(self._queue.fd, self._drain)

    def _drain(self) -> None:
        for item in self._queue.drain():
            if isinstance(item, BaseException):
                raise item
            self._handler(item)
