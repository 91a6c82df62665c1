"""Runs the program's handler for messages from other members, for programs with asyncio."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from quaestor_actors.cluster.inbox import Inbox
from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.message_content import decode_content
from quaestor_actors.cluster.peer import Sender
from quaestor_actors.util.tracing import continue_trace

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import IncomingMessageFields

AsyncMessageHandler = Callable[[Any, Sender], Any]
"""A function, possibly a coroutine function, that gets a message and its sender, and returns the answer."""


class HandlerTasks:
    """Handles each message from another member in a task of its own, in the current event loop."""

    def __init__(self, membership: GroupMembership, handler: AsyncMessageHandler) -> None:
        self.handler = handler
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        self._inbox = Inbox(membership, self._schedule)
        self._inbox.open()

    def _schedule(self, envelope: IncomingMessageFields) -> None:
        try:
            self._loop.call_soon_threadsafe(self._spawn, envelope)
        except RuntimeError as error:
            # The loop was closed.
            self._inbox.answer(envelope, error)

    def _spawn(self, envelope: IncomingMessageFields) -> None:
        task = self._loop.create_task(self._handle(envelope))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _handle(self, envelope: IncomingMessageFields) -> None:
        if (sender := self._inbox.accept(envelope)) is None:
            return
        try:
            with continue_trace(envelope.get("trace", {})):
                answer = self.handler(decode_content(envelope), sender)
                if inspect.isawaitable(answer):
                    answer = await answer
        except BaseException as error:
            self._inbox.answer(envelope, error)
            if not isinstance(error, Exception):
                # The program ends.
                raise
        else:
            self._inbox.answer(envelope, answer)
