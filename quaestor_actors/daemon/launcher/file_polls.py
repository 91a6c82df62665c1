"""Decides when the launcher polls its files: every second while anything happens, and hardly ever at rest."""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Sequence

from quaestor_actors.adapters.machine.path_watch import FIRST_POLL_DELAY_S, PathWatch
from quaestor_actors.daemon.launcher.event_source import EventSource

POLL_INTERVAL_S = 1.0
POLL_INTERVAL_AT_REST_S = 60.0


class FilePolls(EventSource):
    """Calls `poll_files` of the launcher's components, and pauses while the kernel watches their files."""

    def __init__(self, sources: Sequence[EventSource]) -> None:
        """Begin to poll."""
        self._sources = sources
        self._path_watch = PathWatch()
        self._is_at_rest = False
        self._next_poll_at = time.monotonic() + POLL_INTERVAL_S
        self._polled_at = -math.inf

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptor that ends the rest when a file may have changed."""
        return (self._path_watch.fd,) if self._is_at_rest else ()

    @property
    def wake_at(self) -> float:
        """The monotonic time of the next poll."""
        return self._next_poll_at

    def handle_readable(self, _ready: Collection[int]) -> None:
        """End the rest, because any event may give a component new files or work."""
        self._resume()

    def handle_message(self, _message: object) -> None:
        """End the rest, as for any other event."""
        self._resume()

    def tick(self) -> None:
        """Poll the files if that is due."""
        now = time.monotonic()
        if now < self._next_poll_at:
            return
        is_watched = self._path_watch.renew([each for source in self._sources for each in source.watched_patterns])
        for source in self._sources:
            source.poll_files()
        self._is_at_rest = is_watched and not any(source.needs_polling for source in self._sources)
        self._polled_at = now
        self._next_poll_at = now + (POLL_INTERVAL_AT_REST_S if self._is_at_rest else POLL_INTERVAL_S)

    def close(self) -> None:
        """End the watch."""
        self._path_watch.close()

    def _resume(self) -> None:
        if self._is_at_rest:
            self._is_at_rest = False
            self._next_poll_at = max(time.monotonic() + FIRST_POLL_DELAY_S, self._polled_at + POLL_INTERVAL_S)
