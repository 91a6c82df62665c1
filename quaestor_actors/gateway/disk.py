"""Waits for the disk beside the event loop. A thread cannot be stopped, so a cancellation waits for it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress


async def finish[T](work: Awaitable[T]) -> T:
    """If the calling task is cancelled, it learns of that only when the work is done."""
    task = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        while not task.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait([task])
        raise


async def on_disk[**P, T](function: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    return await finish(asyncio.to_thread(function, *arguments, **named))
