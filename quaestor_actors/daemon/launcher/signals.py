"""Turns the launcher's signals into a readable descriptor, so that one loop can wait for everything.

The launcher can then sleep on signals, processes and messages at once.

SIGHUP has two meanings: read the configuration again, or, when the launcher's terminal was closed, stop.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from types import FrameType
from typing import Self

HANDLED_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD)


def _do_nothing(_number: int, _frame: FrameType | None) -> None:
    """Python has already written the signal to the pipe."""


class SignalPipe:
    """Within `with`, signals are readable from `fd`, instead of having their default actions. For the main thread."""

    def __init__(self) -> None:
        self.fd, self._write_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self._old_handlers: dict[int, signal._HANDLER] = {}
        self._had_terminal = sys.stderr.isatty()
        self._is_installed = False
        # A forked actor system must not write to the pipe.
        os.register_at_fork(after_in_child=self._reset_in_child)

    def __enter__(self) -> Self:
        self._old_fd = signal.set_wakeup_fd(self._write_fd, warn_on_full_buffer=False)
        for number in HANDLED_SIGNALS:
            # A signal that the parent has set to be ignored, as nohup does, stays ignored.
            if signal.getsignal(number) is not signal.SIG_IGN:
                self._old_handlers[number] = signal.signal(number, _do_nothing)
        self._is_installed = True
        signal.pthread_sigmask(signal.SIG_UNBLOCK, HANDLED_SIGNALS)
        return self

    def __exit__(self, *_: object) -> None:
        self._is_installed = False
        signal.set_wakeup_fd(self._old_fd)
        for number, handler in self._old_handlers.items():
            signal.signal(number, handler)
        os.close(self.fd)
        os.close(self._write_fd)

    def _reset_in_child(self) -> None:
        if not self._is_installed:
            return
        signal.set_wakeup_fd(-1)
        for number in self._old_handlers:
            signal.signal(number, signal.SIG_DFL)
        self._is_installed = False

    def read(self) -> set[signal.Signals]:
        """Return the signals that came since the last call."""
        numbers = b""
        with contextlib.suppress(BlockingIOError):
            numbers = os.read(self.fd, 4096)
        return {signal.Signals(number) for number in numbers}

    def is_terminal_closed(self) -> bool:
        """Return whether standard error was a terminal, which has since been closed."""
        if not self._had_terminal:
            return False
        try:
            os.tcgetpgrp(sys.stderr.fileno())
        except OSError:
            return True
        return False


def reap_orphans() -> None:
    """Reap the zombies of orphaned processes, which the launcher inherits as their subreaper."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
