"""Writes the events of groups to a log file on disk.

After a restart, the peers daemon reads this log to learn when and why the current leader was elected.
"""

from __future__ import annotations

import json
import logging
from pathlib import Path
from queue import SimpleQueue
from threading import Thread

from quaestor_actors.adapters.records.event_log import EventLog, EventLogReader, parse_event
from quaestor_actors.core.event import Event

EVENTS_FILE_NAME = "events.jsonl"
CLOSE_TIMEOUT_S = 2.0


class GroupEventLog:
    """The event log in the working directory. A thread writes it, so that a busy disk delays no election."""

    def __init__(self) -> None:
        self._events = EventLog(Path(EVENTS_FILE_NAME))
        self._log = logging.getLogger("daemon")
        self._batches: SimpleQueue[list[Event] | None] = SimpleQueue()
        self._thread = Thread(target=self._write, daemon=True)
        self._thread.start()

    def append(self, events: list[Event]) -> None:
        self._batches.put(events)

    def close(self) -> None:
        """Wait until all events are written, with a timeout in case the disk hangs."""
        self._batches.put(None)
        self._thread.join(CLOSE_TIMEOUT_S)

    def _write(self) -> None:
        while (events := self._batches.get()) is not None:
            try:
                self._events.append(events)
            except OSError as error:
                self._log.error("cannot write %s: %s", EVENTS_FILE_NAME, error.strerror)

    def find_term_start(self, group: str, leader: str) -> Event | None:
        """Return the event with which a member became leader, if it is the group's most recent leader."""
        name = json.dumps(group).encode()
        lines = (line for line in reversed(EventLogReader(Path(EVENTS_FILE_NAME)).read_new_lines()) if name in line)
        events = (event for event in map(parse_event, lines) if event is not None and event.subject == group)
        found = next(events, None)
        return found if found is not None and found.after == leader else None
