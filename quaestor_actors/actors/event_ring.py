"""The event ring of one actor. If the file cannot be written, the events wait in memory."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from pathlib import Path

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.adapters.records.event_log import EventLog
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

MOST_WAITING = 1000
"""The largest number of waiting events. Older ones are dropped, and an event records their number."""

RETRY_S = 1.0
WAKE_KEY = "events"


class EventRing:
    """Records the events of an actor and of what it supervises."""

    def __init__(self, owner: TreeActor, path: Path) -> None:
        """Write to this file, and log in the owner's log if that fails.

        The owner gets `WAKE_KEY` while events wait, and calls `write(())`.
        """
        self._owner = owner
        self._log = EventLog(path)
        self._waiting: deque[Event] = deque(maxlen=MOST_WAITING)
        self._lost = 0
        self._late: tuple[Event, ...] = ()
        """The events of a write that may still take effect. Only an equal call learns whether it has."""
        self._retry_at = 0.0

    @property
    def now(self) -> float:
        """The time for an event: seconds since the epoch."""
        return self._owner.outside.wall_clock()

    def write(self, events: Iterable[Event]) -> None:
        """Write these events and the waiting ones. Only the first of several failures is logged."""
        had_failed = bool(self._waiting or self._late)
        for event in events:
            self._lost += len(self._waiting) == MOST_WAITING
            self._waiting.append(event)
        now = self._owner.outside.clock()
        if now < self._retry_at:
            return
        try:
            while self._late or self._waiting:
                self._write_next()
        except OSError as error:
            self._retry_at = now + RETRY_S
            self._owner.wake_at(WAKE_KEY, self._retry_at)
            if not had_failed:
                self._owner.log.error("cannot write events to %s: %s", self._log.path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug

    def _write_next(self) -> None:
        if self._late:
            bounded.write(self._log.path, self._log.append, self._late)
            self._late = ()
            return
        events = (*self._loss(), *self._waiting)
        try:
            bounded.write(self._log.path, self._log.append, events)
        except UnresponsiveError:
            self._late, self._lost = events, 0
            self._waiting.clear()
            raise
        self._waiting.clear()
        self._lost = 0

    def _loss(self) -> Iterator[Event]:
        if self._lost:
            yield Event(
                at=self._waiting[0].at,
                kind=EventKind.ACTOR,
                subject=self._owner.identity.name,
                before=None,
                after="events lost",
                reason=f"{self._lost} events before this could not be written to {self._log.path}",
            )
