"""Waits for changes of a membership, and for the daemon's answers, without blocking the event loop."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING

from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.outbox import DaemonRequest

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import MessageFromDaemon, RequestFields, RequestName


def _make_event() -> tuple[Callable[[], None], asyncio.Event]:
    """Return a new event, and before it a function with which any thread can set it."""
    loop, event = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        # The loop may have been closed meanwhile.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(event.set)

    return wake, event


async def wait_until(
    membership: GroupMembership, condition: Callable[[], bool], timeout_s: float | None = None
) -> bool:
    """Like `GroupMembership.wait_until`."""
    wake, changed = _make_event()
    end = inf if timeout_s is None else time.monotonic() + timeout_s
    with membership.waking(wake):
        while not membership.check(condition):
            left_s = end - time.monotonic()
            if left_s <= 0:
                return False
            with suppress(TimeoutError):
                async with asyncio.timeout(None if left_s == inf else left_s):
                    await changed.wait()
            changed.clear()
    return True


async def ask_daemon(
    membership: GroupMembership, name: RequestName, fields: RequestFields, timeout_s: float | None = None
) -> MessageFromDaemon:
    """Like `GroupMembership.ask`."""
    wake, answered = _make_event()
    request = DaemonRequest(name, fields, id(asyncio.current_task()), wake, timeout_s)
    membership.submit(request)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(request.timeout_s):
                await answered.wait()
    finally:
        membership.outbox.forget(request)
    return request.unwrap()
