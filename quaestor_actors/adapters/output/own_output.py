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
"""The maximum number of writes that are queued while the stream is blocked.

Older ones are dropped.
"""


def make_stream_nonblocking(stream: TextIO, *, keep_file: Callable[[], None] = lambda: None) -> TextIO:
    """Wrap a stream so that its writes never block, but are queued until they are possible.

    The wrapper ignores a closed or full file.

    Args:
        stream: has the descriptor; one without a descriptor never blocks, and is returned itself.
        keep_file: runs before and after a write, and may block, too.
    """
    try:
        stream.fileno()
    except (AttributeError, io.UnsupportedOperation):
        return stream
    return cast("TextIO", _NonBlockingStream(stream, keep_file))


class _NonBlockingStream(io.TextIOBase):
    def __init__(self, stream: TextIO, keep_file: Callable[[], None]) -> None:
        self._stream = stream
        self._maintain_log_file = keep_file
        self._pending_texts: deque[str] = deque(maxlen=MAX_PENDING_WRITES)
        self._writer_lock = threading.Lock()
        self._pid = os.getpid()

    def write(self, text: str, /) -> int:
        """Write a text, with one system call if possible: several processes may write to the same file."""
        if self._pid != os.getpid():
            # The parent writes what waited at the fork.
            self._pending_texts, self._writer_lock, self._pid = (
                deque(maxlen=MAX_PENDING_WRITES),
                threading.Lock(),
                os.getpid(),
            )
        self._pending_texts.append(text)
        if self._writer_lock.acquire(blocking=False):
            bounded.BackgroundCall(self._write_pending_texts).wait(bounded.current_timeout_s())
        return len(text)

    def _write_pending_texts(self) -> None:
        while True:
            try:
                self._maintain_log_file()
                while self._pending_texts:
                    self._write_now(self._pending_texts.popleft())
                self._maintain_log_file()
            finally:
                self._writer_lock.release()
            if not self._pending_texts or not self._writer_lock.acquire(blocking=False):
                return

    def _write_now(self, text: str) -> None:
        # Not through the stream: a fork flushes that, and would wait for its lock.
        data = text.encode(self._stream.encoding, "backslashreplace")
        with contextlib.suppress(OSError):
            while data:
                data = data[os.write(self.fileno(), data) :]

    def fileno(self) -> int:
        """Return the descriptor of the wrapped stream."""
        return self._stream.fileno()

    def isatty(self) -> bool:
        """Return whether the wrapped stream is a terminal."""
        return self._stream.isatty()
