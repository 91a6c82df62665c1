"""Lets a call wait: on its caller's thread or event loop, or on a loop that this process keeps for all other calls."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from typing import NamedTuple

OWN_THREAD_NAME = "waiting calls"

Wake = Callable[[], object]
"""Ends a wait. Any thread may call it, also more than once."""


class Wait(NamedTuple):
    """The channel waits for some seconds, or until the function is called that it has given to `until`."""

    seconds: float
    until: Callable[[Wake], object] | None = None


def wait_for_future(seconds: float, future: Future[None]) -> Wait:
    return Wait(seconds, lambda wake: future.add_done_callback(lambda _: wake()))


def block(wait: Wait) -> None:
    # Not a `SimpleQueue`: it waits for ever if its timeout passes before the wait has begun.
    asleep = threading.Lock()
    asleep.acquire()

    def wake() -> None:
        # The error of a second wake.
        with suppress(RuntimeError):
            asleep.release()

    if wait.until is not None:
        wait.until(wake)
    asleep.acquire(timeout=wait.seconds)


async def wait_on_loop(wait: Wait) -> None:
    """`asyncio.wait` would leave a granted slot idle for longer."""
    loop = asyncio.get_running_loop()
    woken = loop.create_future()

    def finish() -> None:
        if not woken.done():
            woken.set_result(None)

    def wake() -> None:
        # The error of a closed loop.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(finish)

    timer = loop.call_later(wait.seconds, finish)
    try:
        if wait.until is not None:
            wait.until(wake)
        await woken
    finally:
        timer.cancel()


def get_own_loop() -> asyncio.AbstractEventLoop:
    """Return the loop for synchronous channels. Nothing on it may block."""
    return _start_loop(os.getpid())


@cache
def _start_loop(_pid: int) -> asyncio.AbstractEventLoop:
    """A forked child lacks its parent's thread."""
    loop = asyncio.SelectorEventLoop()
    # A request to a balancer must not wait for others, which may each take their whole timeout.
    loop.set_default_executor(ThreadPoolExecutor(sys.maxsize, thread_name_prefix="ask"))
    threading.Thread(target=loop.run_forever, name=OWN_THREAD_NAME, daemon=True).start()
    return loop
