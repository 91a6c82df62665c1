"""Waits for a store's disk beside the event loop, and measures how far it is behind."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from time import monotonic

BEHIND_S = 1.0
"""While any work has been overdue for so long, the store takes no new request."""
PATIENCE_S = 2.0
"""A caller that has not been promised anything waits so long for each piece of work."""
BYTES_PER_S = 5_000_000
"""Work on a large file is due so much later."""


async def finish[T](work: Awaitable[T]) -> T:
    """If the calling task is cancelled, it learns of that only when the work is done."""
    task = asyncio.ensure_future(work)
    try:
        await asyncio.wait([task])
    except asyncio.CancelledError as cancellation:
        while not task.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([task])
        raise cancellation from (None if task.cancelled() else task.exception())
    return task.result()


class Lane:
    """Threads for one kind of work, which no other kind can use up. `size` is the bytes that the work moves."""

    def __init__(self, threads: int) -> None:
        self._threads = ThreadPoolExecutor(threads)
        self._due_at: dict[object, float] = {}

    @property
    def lag_s(self) -> float:
        return monotonic() - min([monotonic(), *self._due_at.values()])

    def start[*A, T](self, function: Callable[[*A], T], *arguments: *A, size: int = 0) -> Future[T]:
        work = self._threads.submit(function, *arguments)
        self._due_at[work] = monotonic() + size / BYTES_PER_S
        work.add_done_callback(self._due_at.pop)
        return work

    async def run[*A, T](self, function: Callable[[*A], T], *arguments: *A, size: int = 0) -> T:
        """A thread cannot be stopped, so a cancellation waits for it."""
        return await finish(asyncio.wrap_future(self.start(function, *arguments, size=size)))

    async def run_in_time[*A, T](self, function: Callable[[*A], T], *arguments: *A, size: int = 0) -> T:
        """After a `TimeoutError` or a cancellation, the work may still be under way."""
        async with asyncio.timeout(PATIENCE_S + size / BYTES_PER_S):
            return await asyncio.wrap_future(self.start(function, *arguments, size=size))


class Disk:
    def __init__(self) -> None:
        self.new, self.accepted, self.reading = Lane(8), Lane(16), Lane(8)
        """For the writes of new requests, for those of accepted ones, and for work that writes nothing."""

    @property
    def is_behind(self) -> bool:
        return any(each.lag_s > BEHIND_S for each in (self.new, self.accepted, self.reading))
