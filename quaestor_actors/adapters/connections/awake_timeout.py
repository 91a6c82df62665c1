"""Timeouts that count only the time in which this process was running.

After this process was suspended (the machine slept, or a user stopped the process), all its timers are over at once,
and the answers that came meanwhile are still unread. So an ordinary timeout would not prove that no answer came.
"""

from __future__ import annotations

import asyncio
from types import TracebackType
from typing import Self

SLEEP_SLICE_COUNT = 4
"""The number of equal parts into which `sleep_awake` splits a sleep.

A part that takes far too long shows that the process was suspended, and is then repeated.
"""

SLEEP_SLICE_TOLERANCE_S = 0.1
"""The seconds beyond twice its length that a short sleep may take before it counts as a suspension."""


async def sleep_awake(seconds: float) -> None:
    """Sleep until this process has been running for this many seconds."""
    loop, slice_s, left = asyncio.get_running_loop(), seconds / SLEEP_SLICE_COUNT, SLEEP_SLICE_COUNT
    while left:
        began = loop.time()
        await asyncio.sleep(slice_s)
        if loop.time() - began < 2 * slice_s + SLEEP_SLICE_TOLERANCE_S:
            left -= 1


class AwakeTimeout:
    """Like `asyncio.timeout`, but counts only the time in which this process was running."""

    def __init__(self, seconds: float) -> None:
        """Store the timeout's length, which starts to run when the `async with` block is entered."""
        self._seconds = seconds
        self._timeout = asyncio.timeout(None)
        self._countdown_task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        """Start the timeout."""
        await self._timeout.__aenter__()
        self._countdown_task = asyncio.create_task(sleep_awake(self._seconds))
        self._countdown_task.add_done_callback(self._on_countdown_done)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """End the timeout."""
        self.cancel()
        await self._timeout.__aexit__(kind, error, trace)

    def cancel(self) -> None:
        """Cancel the timeout, so that the rest of the block may take any time."""
        if self._countdown_task is not None:
            self._countdown_task.cancel()
            self._countdown_task = None

    def _on_countdown_done(self, waiting: asyncio.Task[None]) -> None:
        # Otherwise the block has just ended.
        if self._countdown_task is waiting:
            self._timeout.reschedule(asyncio.get_running_loop().time())
