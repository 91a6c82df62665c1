"""Reads the events that the peers daemon has recorded for the groups on this host."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from quaestor_actors.adapters.records.event_log import EventLogReader
from quaestor_actors.adapters.records.event_selection import select_new_events
from quaestor_actors.core.event import Event
from quaestor_actors.operations.queries.peers import get_daemon_directory

EVENTS_FILE_NAME = "events.jsonl"


class GroupEventReader:
    """Reads new events of groups from the peers daemon's event file, as `ClusterEventReader` does for a cluster."""

    def __init__(self) -> None:
        self.path = Path(get_daemon_directory()) / EVENTS_FILE_NAME
        self._reader = EventLogReader(self.path)

    @property
    def has_file(self) -> bool:
        """Whether a service here has ever joined a group."""
        return self.path.exists()

    def read_new_events(
        self, selectors: Sequence[str] = (), *, since: float = 0.0, until: float | None = None, count: int | None = None
    ) -> list[Event]:
        """Return the newest `count` of the matching events since the last call, oldest first."""
        return list(select_new_events([self._reader], selectors, since=since, until=until, count=count))
