"""Writes an actor's events to its event log, and keeps them in memory while that fails."""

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
"""Older ones are dropped, and an event records how many."""
RETRY_INTERVAL_S = 1.0
_MIN_CLOCK_STEP_S = 1.0


class EventRecorder:
    def __init__(self, owner: TreeActor, path: Path) -> None:
        self._owner = owner
        self._log = EventLog(path)
        self._pending: deque[Event] = deque(maxlen=MAX_PENDING_EVENTS)
        self._booted_at = 0.0
        """The machine's boot, by the wall clock that the times of the pending events refer to."""
        self._dropped = 0
        self._timed_out: tuple[Event, ...] = ()
        """Their write may still succeed in the background. Only a write of the same events tells the outcome."""
        self._retry_at = 0.0

    @property
    def now(self) -> float:
        return self._owner.env.wall_clock()

    def record(self, kind: EventKind, subject: str, after: str, reason: str, *, before: str | None = None) -> None:
        self.write([Event(at=self.now, kind=kind, subject=subject, before=before, after=after, reason=reason)])

    def record_member(self, member: str, label: str, reason: str, *, pid: int | None = None) -> None:
        """Record something that has happened to a member, and that is no change of its state."""
        kind = EventKind.MEMBER
        self.write([Event(at=self.now, kind=kind, subject=member, before=None, after=label, reason=reason, pid=pid)])

    def write(self, events: Iterable[Event] = ()) -> None:
        """Append the pending events, and these. Of failures in a row, only the first is logged."""
        had_failed = bool(self._pending or self._timed_out)
        self._correct_times()
        for event in events:
            self._dropped += len(self._pending) == MAX_PENDING_EVENTS
            self._pending.append(event)
        now = self._owner.env.clock()
        if now < self._retry_at:
            return
        try:
            while self._timed_out or self._pending:
                self._write_batch()
        except OSError as error:
            self._retry_at = now + RETRY_INTERVAL_S
            self._owner.call_at(self.write, self._retry_at)
            if not had_failed:
                self._owner.log.error("cannot write events to %s: %s", self._log.path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug

    def _correct_times(self) -> None:
        """Move the pending events by any step of the wall clock, because their lines will claim the current clock."""
        booted_at = self.now - self._owner.env.boot_clock()
        if abs(step_s := booted_at - self._booted_at) >= _MIN_CLOCK_STEP_S:
            moved = (replace(event, at=event.at + step_s) for event in self._pending)
            self._pending, self._booted_at = deque(moved, maxlen=MAX_PENDING_EVENTS), booted_at

    def _write_batch(self) -> None:
        if self._timed_out:
            bounded.write_with_timeout(self._log.path, self._log.append, self._timed_out)
            self._timed_out = ()
            return
        events = (*self._describe_loss(), *self._pending)
        try:
            bounded.write_with_timeout(self._log.path, self._log.append, events)
        except UnresponsiveError:
            self._timed_out, self._dropped = events, 0
            self._pending.clear()
            raise
        self._pending.clear()
        self._dropped = 0

    def _describe_loss(self) -> Iterator[Event]:
        if self._dropped:
            at, name = self._pending[0].at, self._owner.identity.name
            reason = f"{self._dropped} events before this could not be written to {self._log.path}"
            yield Event(at=at, kind=EventKind.ACTOR, subject=name, before=None, after="events lost", reason=reason)
