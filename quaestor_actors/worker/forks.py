"""Keeps a server's signal handling out of the processes that it forks.

A child inherits the handler of SIGTERM, so it would not end at that signal. It also inherits the descriptor to which
Python writes each signal, so an asyncio server would take the child's signals for its own. Programs that a child
executes inherit neither.
"""

from __future__ import annotations

import os
import signal
import threading


class _ForkSignalGuard:
    """Resets the inherited signal handling in each forked child process."""

    def __init__(self) -> None:
        self.sigterm_handler: object = None
        """The server's SIGTERM handler, or None if no server has started in this process."""
        self._signal_masks_by_thread: dict[int, set[int | signal.Signals]] = {}
        """The signal mask that each forking thread had before the fork, by thread id."""
        os.register_at_fork(
            before=self._block_signals, after_in_parent=self._restore_signal_mask, after_in_child=self._reset_in_child
        )

    def _block_signals(self) -> None:
        # The parent may signal the child before the child has run any code. That signal has to wait for the reset.
        if self.sigterm_handler is not None:
            self._signal_masks_by_thread[threading.get_ident()] = signal.pthread_sigmask(
                signal.SIG_BLOCK, signal.valid_signals()
            )

    def _restore_signal_mask(self) -> None:
        if (mask := self._signal_masks_by_thread.pop(threading.get_ident(), None)) is not None:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _reset_in_child(self) -> None:
        if self.sigterm_handler is not None:
            signal.set_wakeup_fd(-1)
            # A handler that the program has installed since then is its own matter.
            if signal.getsignal(signal.SIGTERM) is self.sigterm_handler:
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
            self.sigterm_handler = None
        self._restore_signal_mask()


_fork_guard = _ForkSignalGuard()


def reset_signals_in_forked_children() -> None:
    """Make forked children drop the current SIGTERM handler and the signal wakeup descriptor."""
    _fork_guard.sigterm_handler = signal.getsignal(signal.SIGTERM)
