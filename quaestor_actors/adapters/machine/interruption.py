"""Lets a command shut down cleanly when it gets SIGTERM."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType


@contextmanager
def treat_sigterm_as_ctrl_c() -> Iterator[None]:
    """Handle SIGTERM like Ctrl+C inside the `with` block, even if SIGINT is ignored.

    Call this from the main thread.
    """

    def interrupt(_number: int, frame: FrameType | None) -> None:
        # `asyncio.run` has a handler of its own, which cancels its task.
        handler = signal.getsignal(signal.SIGINT)
        (handler if callable(handler) else signal.default_int_handler)(signal.SIGINT, frame)

    before = signal.signal(signal.SIGTERM, interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
