"""Runs one task for each target of a checker, and ends those tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Hashable
from typing import Any, Generic, TypeVar

from quaestor_actors.adapters.connections.event_loop import LoopThread

TargetKeyT = TypeVar("TargetKeyT", bound=Hashable)


class TargetTasks(Generic[TargetKeyT]):
    """The base of a checker that has one task for each target, under the caller's key."""

    def __init__(self, loop: LoopThread) -> None:
        """Start without targets."""
        self._loop = loop
        self._tasks: dict[TargetKeyT, asyncio.Task[None]] = {}
        self._cancelled_tasks: set[asyncio.Task[None]] = set()

    def _replace_task(self, key: TargetKeyT, work: Coroutine[Any, Any, None]) -> None:
        self.remove(key)
        self._tasks[key] = self._loop.spawn(work)

    def remove(self, key: TargetKeyT) -> None:
        """Stop checking a target, and kill its running command if it has one; no effect if the key is unknown."""
        if (task := self._tasks.pop(key, None)) is not None:
            task.cancel()
            self._cancelled_tasks.add(task)
            task.add_done_callback(self._cancelled_tasks.discard)

    async def close(self) -> None:
        """Stop all checks, and return when every connection is closed and every command has ended."""
        for key in list(self._tasks):
            self.remove(key)
        if self._cancelled_tasks:
            await asyncio.wait(list(self._cancelled_tasks))
