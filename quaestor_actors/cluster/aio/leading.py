"""Cancels a block of leader work when its term ends."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from quaestor_actors.cluster.terms import TermState


class CancelOnTermEnd:
    """Cancels a task when a leader's term ends, as `asyncio.timeout` does at a deadline."""

    def __init__(self, lead: TermState) -> None:
        """Remember the current asyncio task, and the leader term at whose end it is to be cancelled.

        The caller must call `schedule_term_check` after each change of the membership.
        """
        task = asyncio.current_task()
        assert task is not None  # noqa: S101 - asyncio runs coroutines in tasks alone
        self._task = task
        self._term_state = lead
        self._loop = task.get_loop()
        self._initial_cancel_count = task.cancelling()
        self._has_cancelled = False
        self._has_stopped_watching = False

    def schedule_term_check(self) -> None:
        """Have the event loop cancel the task if the term has ended. Any thread may call this."""
        # The loop may have been closed meanwhile.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._cancel_if_term_over)

    def _cancel_if_term_over(self) -> None:
        if not self._has_stopped_watching and not self._has_cancelled and not self._term_state.holds():
            self._has_cancelled = True
            self._task.cancel()

    def stop_watching(self) -> bool:
        """Stop watching the term, and return whether only the term's end has cancelled the task."""
        self._has_stopped_watching = True
        return self._has_cancelled and self._task.uncancel() <= self._initial_cancel_count
