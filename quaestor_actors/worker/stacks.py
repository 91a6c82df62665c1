"""Writes to the log where a server's calls are, when its supervisor is about to end it because one is stuck."""

from __future__ import annotations

import asyncio
import faulthandler
import gc
import sys
import traceback
from collections.abc import Collection, Iterator
from itertools import chain
from types import AsyncGeneratorType, CoroutineType, FrameType
from typing import Any

from quaestor_actors.util.signal_names import STACKS_SIGNAL

_STDERR = 2


def log_threads_on_request(*, chains: bool = False) -> None:
    """It also works while a thread holds the GIL."""
    faulthandler.register(STACKS_SIGNAL, file=_STDERR, all_threads=True, chain=chains)


def log_tasks_on_request(*groups: Collection[asyncio.Task[Any]]) -> None:
    """A coroutine that waits is on no thread's stack."""

    def log() -> None:
        for task in chain(*groups):
            stack = traceback.StackSummary.extract((each, each.f_lineno) for each in _follow_awaits(task.get_coro()))
            sys.stderr.write(f"A call waits here (most recent call last):\n{''.join(stack.format())}")
        sys.stderr.flush()

    faulthandler.unregister(STACKS_SIGNAL)
    asyncio.get_running_loop().add_signal_handler(STACKS_SIGNAL, log)
    log_threads_on_request(chains=True)


def _follow_awaits(awaited: Any) -> Iterator[FrameType]:
    while awaited is not None:
        if isinstance(awaited, AsyncGeneratorType):
            frame, awaited = awaited.ag_frame, awaited.ag_await
        elif hasattr(awaited, "cr_await"):
            frame, awaited = awaited.cr_frame, awaited.cr_await
        else:
            # A step of an asynchronous generator, or compiled code's wrapper of a coroutine, has no attribute for it.
            wrapped = (
                each for each in gc.get_referents(awaited) if isinstance(each, AsyncGeneratorType | CoroutineType)
            )
            frame, awaited = None, next(wrapped, None)
        if frame is not None and frame.f_lineno:
            yield frame
