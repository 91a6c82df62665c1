"""Writes an actor's events to its event log file, and buffers them in memory while writing fails."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.adapters.records.event_log import EventLog
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

MAX_PENDING_EVENTS = 1000
"""The maximum number of unwritten events that are buffered in memory.

Older ones are dropped, and an event records how many.
"""

WRITE_RETRY_INTERVAL_S = 1.0
_MIN_CLOCK_STEP_S = 1.0


class EventRecorder:
    """Writes the events of an actor, and of what it supervises, to the actor's event log file."""

    def __init__(self, owner: TreeActor, path: Path) -> None:
        """Create a recorder that writes the events of the actor `owner` to a file, and logs write errors."""
        self._owning_actor = owner
        self._log = EventLog(path)
        self._pending_events: deque[Event] = deque(maxlen=MAX_PENDING_EVENTS)
        self._booted_at = 0.0
        """The time of the machine's boot, by the wall clock that the times of the pending events refer to."""
        self._dropped_event_count = 0
        self._events_of_timed_out_write: tuple[Event, ...] = ()
        """The events whose write to the file timed out, but may still succeed in the background.

        The recorder learns the outcome only by repeating the write with the same events.
        """
        self._retry_at = 0.0

    @property
    def now(self) -> float:
        """The timestamp for a new event, in seconds since the epoch."""
        return self._owning_actor.env.wall_clock()

    def write(self, events: Iterable[Event] = ()) -> None:
        """Append these events and any buffered ones to the event log file.

        If writing fails, the events stay buffered for a retry. Of consecutive failures, only the first is logged.
        """
        had_failed = bool(self._pending_events or self._events_of_timed_out_write)
        self._correct_pending_times()
        for event in events:
            self._dropped_event_count += len(self._pending_events) == MAX_PENDING_EVENTS
            self._pending_events.append(event)
        now = self._owning_actor.env.clock()
        if now < self._retry_at:
            return
        try:
            while self._events_of_timed_out_write or self._pending_events:
                self._write_next_batch()
        except OSError as error:
            self._retry_at = now + WRITE_RETRY_INTERVAL_S
            self._owning_actor.call_at(self.write, self._retry_at)
            if not had_failed:
                self._owning_actor.log.error("cannot write events to %s: %s", self._log.path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug

    def record(self, kind: EventKind, subject: str, after: str, reason: str, *, before: str | None = None) -> None:
        """Write one event that happens now."""
        self.write([Event(at=self.now, kind=kind, subject=subject, before=before, after=after, reason=reason)])

    def write_member_event(self, member: str, label: str, reason: str, *, pid: int | None = None) -> None:
        """Record something that has happened to a member, and that is no change of its state."""
        event = Event(
            at=self.now, kind=EventKind.MEMBER, subject=member, before=None, after=label, reason=reason, pid=pid
        )
        self.write([event])

    def _correct_pending_times(self) -> None:
        """Move the pending events by any step of the wall clock, because their lines will claim the current clock."""
        booted_at = self.now - self._owning_actor.env.boot_clock()
        if abs(step_s := booted_at - self._booted_at) >= _MIN_CLOCK_STEP_S:
            moved = (replace(event, at=event.at + step_s) for event in self._pending_events)
            self._pending_events, self._booted_at = deque(moved, maxlen=MAX_PENDING_EVENTS), booted_at

    def _write_next_batch(self) -> None:
        if self._events_of_timed_out_write:
            bounded.write_with_timeout(self._log.path, self._log.append, self._events_of_timed_out_write)
            self._events_of_timed_out_write = ()
            return
        events = (*self._iter_dropped_events_notice(), *self._pending_events)
        try:
            bounded.write_with_timeout(self._log.path, self._log.append, events)
        except UnresponsiveError:
            self._events_of_timed_out_write, self._dropped_event_count = events, 0
            self._pending_events.clear()
            raise
        self._pending_events.clear()
        self._dropped_event_count = 0

    def _iter_dropped_events_notice(self) -> Iterator[Event]:
        if self._dropped_event_count:
            yield Event(
                at=self._pending_events[0].at,
                kind=EventKind.ACTOR,
                subject=self._owning_actor.identity.name,
                before=None,
                after="events lost",
                reason=f"{self._dropped_event_count} events before this could not be written to {self._log.path}",
            )
