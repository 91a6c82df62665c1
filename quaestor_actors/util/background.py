"""Runs a blocking function on a thread, so that the event loop keeps running."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable
from functools import partial
from typing import ParamSpec, TypeVar

ParamsT = ParamSpec("ParamsT")
ResultT = TypeVar("ResultT")


async def run_in_thread(function: Callable[ParamsT, ResultT], *args: ParamsT.args, **kwargs: ParamsT.kwargs) -> ResultT:
    """Unlike asyncio's threads, this one never delays the exit of the process."""
    loop = asyncio.get_running_loop()
    result: asyncio.Future[ResultT] = loop.create_future()

    def run() -> None:
        finish: Callable[[], None]
        try:
            finish = partial(result.set_result, function(*args, **kwargs))
        except Exception as error:  # noqa: BLE001 - the caller gets it
            finish = partial(result.set_exception, error)
        # The loop may have ended meanwhile.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(lambda: None if result.cancelled() else finish())

    threading.Thread(target=run, daemon=True).start()
    return await result
