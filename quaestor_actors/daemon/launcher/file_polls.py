"""Decides when the launcher polls its files: every second while anything happens, and hardly ever at rest."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence
from typing import Protocol

from quaestor_actors.adapters.machine.path_watch import FIRST_POLL_DELAY_S, PathWatch
from quaestor_actors.daemon.launcher.callbacks import Callbacks

POLL_INTERVAL_S = 1.0
POLL_INTERVAL_AT_REST_S = 60.0


class Polled(Protocol):
    """A part of the launcher that has files."""

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        """Glob patterns. A poll follows within a second after one of their files has changed."""

    def poll_files(self) -> bool:
        """Return whether the next poll must come in a second, even if no file changes."""


class FilePolls:
    def __init__(self, parts: Sequence[Polled], callbacks: Callbacks) -> None:
        self._parts, self._callbacks = parts, callbacks
        self._watch = PathWatch()
        self._is_at_rest = False
        self._polled_at = -math.inf
        callbacks.call_in(self._poll, POLL_INTERVAL_S)

    def _poll(self) -> None:
        self.end_rest()
        self._polled_at = now = time.monotonic()
        is_watched = self._watch.renew([each for part in self._parts for each in part.watched_patterns])
        busy = [part for part in self._parts if part.poll_files()]
        self._is_at_rest = is_watched and not busy
        self._callbacks.call_at(self._poll, now + (POLL_INTERVAL_AT_REST_S if self._is_at_rest else POLL_INTERVAL_S))
        if self._is_at_rest:
            self._callbacks.watch(self._watch.fd, self.end_rest)

    def end_rest(self) -> None:
        """Call this after each event, because any may give a part new files or work."""
        if self._is_at_rest:
            self._is_at_rest = False
            self._callbacks.unwatch(self._watch.fd)
            soon = max(time.monotonic() + FIRST_POLL_DELAY_S, self._polled_at + POLL_INTERVAL_S)
            self._callbacks.call_at(self._poll, soon)

    def close(self) -> None:
        self._watch.close()
