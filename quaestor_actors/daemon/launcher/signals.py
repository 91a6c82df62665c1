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
    """Do nothing, as a signal handler, because Python has already written the signal to the wakeup pipe."""


class SignalPipe:
    """A context manager that makes signals readable from a pipe, instead of running their default actions."""

    def __init__(self) -> None:
        """Create the pipe, without installing the signal handlers yet.

        `with` installs them. Use this only in the main thread.
        """
        self.fd, self._write_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self._previous_handlers: dict[int, signal._HANDLER] = {}
        self._is_installed = False
        # A forked actor system must not write to the pipe.
        os.register_at_fork(after_in_child=self._reset_signals_in_child)

    def __enter__(self) -> Self:
        """Install the signal handlers.

        A signal that the parent process had set to be ignored (nohup) stays ignored.
        """
        self._previous_fd = signal.set_wakeup_fd(self._write_fd, warn_on_full_buffer=False)
        for number in HANDLED_SIGNALS:
            if signal.getsignal(number) is not signal.SIG_IGN:
                self._previous_handlers[number] = signal.signal(number, _do_nothing)
        self._is_installed = True
        signal.pthread_sigmask(signal.SIG_UNBLOCK, HANDLED_SIGNALS)
        return self

    def __exit__(self, *_: object) -> None:
        """Restore the previous handlers."""
        self._is_installed = False
        signal.set_wakeup_fd(self._previous_fd)
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)
        os.close(self.fd)
        os.close(self._write_fd)

    def _reset_signals_in_child(self) -> None:
        if not self._is_installed:
            return
        signal.set_wakeup_fd(-1)
        for number in self._previous_handlers:
            signal.signal(number, signal.SIG_DFL)
        self._is_installed = False

    def read(self) -> set[signal.Signals]:
        """Return the signals that came since the last call."""
        numbers = b""
        with contextlib.suppress(BlockingIOError):
            numbers = os.read(self.fd, 4096)
        return {signal.Signals(number) for number in numbers}


class LauncherTerminal:
    """Detects that the terminal from which the launcher was started has been closed.

    It checks the terminal of standard error, if there is one.
    """

    def __init__(self) -> None:
        """Record whether standard error is a terminal now."""
        self._had_terminal = sys.stderr.isatty()

    def is_closed(self) -> bool:
        """Return whether the launcher was started from a terminal that has since been closed."""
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
