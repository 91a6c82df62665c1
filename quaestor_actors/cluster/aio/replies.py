"""Messages from other members, for programs with asyncio."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from typing import Any

from quaestor_actors.cluster.inbox import Inbox, Letter
from quaestor_actors.cluster.letters import message_in
from quaestor_actors.cluster.membership import Membership
from quaestor_actors.cluster.peer import Sender
from quaestor_actors.util.tracing import continued

Handler = Callable[[Any, Sender], Any]
"""Gets a message and its sender, and returns the answer. It may be a coroutine function."""


class Replies:
    """Handles each message in a task of its own."""

    def __init__(self, membership: Membership, handler: Handler) -> None:
        """Take the function, which runs in the present event loop."""
        self.handler = handler
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        self._inbox = Inbox(membership, self._begin)
        self._inbox.begin()

    def _begin(self, letter: Letter) -> None:
        try:
            self._loop.call_soon_threadsafe(self._spawn, letter)
        except RuntimeError as error:
            # The loop was closed.
            self._inbox.finish(letter, error)

    def _spawn(self, letter: Letter) -> None:
        task = self._loop.create_task(self._handle(letter))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _handle(self, letter: Letter) -> None:
        if (sender := self._inbox.sender_of(letter)) is None:
            return
        try:
            with continued(letter.get("trace", {})):
                answer = self.handler(message_in(letter), sender)
                if inspect.isawaitable(answer):
                    answer = await answer
        except BaseException as error:
            self._inbox.finish(letter, error)
            if not isinstance(error, Exception):
                # The program ends.
                raise
        else:
            self._inbox.finish(letter, answer)
