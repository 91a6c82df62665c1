"""Reads the events that actors have written to a ring."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.records.event_log import EventLogReader, parse_event
from quaestor_actors.core.event import Event


def added_events(follower: EventLogReader) -> list[Event]:
    """Return the events that were added to the ring since the last call."""
    return [event for line in follower.read_new_lines() if (event := parse_event(line)) is not None]


def events_in(path: Path) -> list[Event]:
    """Return all events of a ring, the oldest first."""
    return added_events(EventLogReader(path))
