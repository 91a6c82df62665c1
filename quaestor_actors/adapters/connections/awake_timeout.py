"""Timeouts that count only the time in which this process was running.

After this process was suspended (the machine slept, or a user stopped the process), all its timers are over at once,
and the answers that came meanwhile are still unread. So an ordinary timeout would not prove that no answer came.
"""

from __future__ import annotations

import asyncio
from types import TracebackType
from typing import Self

SLICES = 4
"""A slice of a sleep that takes far too long shows that the process was suspended, and is repeated."""

TOLERANCE_S = 0.1
"""The seconds beyond twice its length that a short sleep may take before it counts as a suspension."""


async def sleep_awake(seconds: float) -> None:
    """Sleep until this process has been running for this many seconds."""
    loop, slice_s, left = asyncio.get_running_loop(), seconds / SLICES, SLICES
    while left:
        began = loop.time()
        await asyncio.sleep(slice_s)
        if loop.time() - began < 2 * slice_s + TOLERANCE_S:
            left -= 1


class AwakeTimeout:
    """Like `asyncio.timeout`, but counts only the time in which this process was running."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._timeout = asyncio.timeout(None)
        self._countdown: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        await self._timeout.__aenter__()
        self._countdown = asyncio.create_task(sleep_awake(self._seconds))
        self._countdown.add_done_callback(self._expire)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.cancel()
        await self._timeout.__aexit__(kind, error, trace)

    def cancel(self) -> None:
        """Cancel the timeout, so that the rest of the block may take any time."""
        if self._countdown is not None:
            self._countdown.cancel()
            self._countdown = None

    def _expire(self, waiting: asyncio.Task[None]) -> None:
        # Otherwise the block has just ended.
        if self._countdown is waiting:
            self._timeout.reschedule(asyncio.get_running_loop().time())
