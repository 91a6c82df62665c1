"""The events of the groups that services on this host have joined, as the peers daemon has written them."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from pathlib import Path

from quaestor_actors.adapters.records.event_log import EventFollower, filter_events, parse_event
from quaestor_actors.core.event import Event
from quaestor_actors.operations.queries.peers import get_daemon_directory

EVENTS_FILE_NAME = "events.jsonl"


class GroupEvents:
    """Follows the events of groups, as `ClusterEvents` does those of a cluster."""

    def __init__(self) -> None:
        """Begin with the oldest event."""
        self.path = Path(get_daemon_directory()) / EVENTS_FILE_NAME
        self._follower = EventFollower(self.path)

    @property
    def exists(self) -> bool:
        """Whether the event file exists: a service here has once joined a group."""
        return self.path.exists()

    def read_new(
        self,
        selectors: Sequence[str] = (),
        *,
        since: float = 0.0,
        until: float | None = None,
        count: int | None = None,
    ) -> list[Event]:
        """Return the events that were added since the last call, see `ClusterEvents.added`."""
        newest = (
            event for line in reversed(self._follower.read_new_lines()) if (event := parse_event(line)) is not None
        )
        found = islice(
            (event for event in newest if filter_events([event], selectors, since=since, until=until)), count
        )
        return list(found)[::-1]
