"""Wraps the standard error of quaestor's own processes so that writing never blocks them.

It may be a pipe whose reader has stopped, a terminal after Ctrl+S, or a file on a disk that does not answer.
"""

from __future__ import annotations

import contextlib
import io
import os
import threading
from collections import deque
from collections.abc import Callable
from typing import TextIO, cast

from quaestor_actors.util import bounded

MAX_PENDING_WRITES = 10_000
"""While the stream is blocked, older writes are dropped."""


def make_stream_nonblocking(stream: TextIO, *, keep_file: Callable[[], None] = lambda: None) -> TextIO:
    """Wrap a stream so that its writes never block, but are queued until they are possible.

    The wrapper ignores a closed or full file. A stream without a descriptor never blocks, and is returned itself.
    `keep_file` runs before and after a write, and may block, too.
    """
    try:
        stream.fileno()
    except AttributeError, io.UnsupportedOperation:
        return stream
    return cast("TextIO", _NonBlockingStream(stream, keep_file))


class _NonBlockingStream(io.TextIOBase):
    def __init__(self, stream: TextIO, keep_file: Callable[[], None]) -> None:
        self._stream = stream
        self._keep_file = keep_file
        self._pending: deque[str] = deque(maxlen=MAX_PENDING_WRITES)
        self._lock = threading.Lock()
        self._pid = os.getpid()

    def write(self, text: str, /) -> int:
        """Write a text, with one system call if possible: several processes may write to the same file."""
        if self._pid != os.getpid():
            # The parent writes what waited at the fork.
            self._pending, self._lock, self._pid = (deque(maxlen=MAX_PENDING_WRITES), threading.Lock(), os.getpid())
        self._pending.append(text)
        if self._lock.acquire(blocking=False):
            bounded.BackgroundCall(self._drain).wait(bounded.current_timeout_s())
        return len(text)

    def _drain(self) -> None:
        while True:
            try:
                self._keep_file()
                while self._pending:
                    self._write_now(self._pending.popleft())
                self._keep_file()
            finally:
                self._lock.release()
            if not self._pending or not self._lock.acquire(blocking=False):
                return

    def _write_now(self, text: str) -> None:
        # Not through the stream: a fork flushes that, and would wait for its lock.
        data = text.encode(self._stream.encoding, "backslashreplace")
        with contextlib.suppress(OSError):
            while data:
                data = data[os.write(self.fileno(), data) :]

    def fileno(self) -> int:
        return self._stream.fileno()

    def isatty(self) -> bool:
        return self._stream.isatty()
