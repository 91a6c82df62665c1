"""Cancels a block of code when the term ends in which it runs."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from quaestor_actors.cluster.terms import TermState


class TermCancellation:
    """Cancels a task at the end of a term, as `asyncio.timeout` does at the end of a time."""

    def __init__(self, lead: TermState) -> None:
        """Take the term and the current task. Call `wake` after each change."""
        task = asyncio.current_task()
        assert task is not None  # noqa: S101 - asyncio runs coroutines in tasks alone
        self._task = task
        self._lead = lead
        self._loop = task.get_loop()
        self._initial_cancel_count = task.cancelling()
        self._has_cancelled = False
        self._is_over = False

    def wake(self) -> None:
        """Have the event loop check the term. Any thread may call this."""
        # The loop may have been closed meanwhile.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._cancel_if_term_over)

    def _cancel_if_term_over(self) -> None:
        if not self._is_over and not self._has_cancelled and not self._lead.holds():
            self._has_cancelled = True
            self._task.cancel()

    def stop_watching(self) -> bool:
        """End the watch, and return whether this object alone has cancelled the task."""
        self._is_over = True
        return self._has_cancelled and self._task.uncancel() <= self._initial_cancel_count
