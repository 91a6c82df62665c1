"""Waits for changes of a membership, and for the daemon's answers, without blocking the event loop."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING

from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.request import DaemonRequest

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import MessageFromDaemon, RequestFields, RequestName


def _make_threadsafe_event() -> tuple[Callable[[], None], asyncio.Event]:
    """Return a thread-safe function that sets a new asyncio event, together with that event."""
    loop, event = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        # The loop may have been closed meanwhile.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(event.set)

    return wake, event


async def wait_until(
    membership: GroupMembership, condition: Callable[[], bool], timeout_s: float | None = None
) -> bool:
    """Wait until a condition holds or the timeout passes, and return whether the condition holds.

    Raises:
        ClusterError: the member cannot join, or has left.
    """
    wake, changed = _make_threadsafe_event()
    end = inf if timeout_s is None else time.monotonic() + timeout_s
    with membership.register_wakeup_callback(wake):
        while not membership.is_wait_condition_met(condition):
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
    """Send a request to the peers daemon, wait for its answer, and return that.

    This raises the errors of `DaemonRequest.unwrap_answer`.
    """
    wake, answered = _make_threadsafe_event()
    request = DaemonRequest(name, fields, id(asyncio.current_task()), wake, timeout_s)
    membership.submit_request(request)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(request.timeout_s):
                await answered.wait()
    finally:
        membership.outbox.forget(request)
    return request.unwrap_answer()
