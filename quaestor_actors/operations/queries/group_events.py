"""The events of the groups that services on this host have joined, as the peers daemon has written them."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from pathlib import Path

from quaestor_actors.adapters.records.event_log import EventFollower, chosen, parsed
from quaestor_actors.core.event import Event
from quaestor_actors.operations.queries.peers import folder

EVENTS_NAME = "events.jsonl"


class GroupEvents:
    """Follows these events, as `ClusterEvents` does those of a cluster."""

    def __init__(self) -> None:
        """Begin with the oldest event."""
        self.path = Path(folder()) / EVENTS_NAME
        self._ring = EventFollower(self.path)

    @property
    def exists(self) -> bool:
        """Whether there are any: a service here has joined a group once."""
        return self.path.exists()

    def added(
        self,
        selectors: Sequence[str] = (),
        *,
        since: float = 0.0,
        until: float | None = None,
        count: int | None = None,
    ) -> list[Event]:
        """Return the events that were added since the last call, see `ClusterEvents.added`."""
        newest = (event for line in reversed(self._ring.added_lines()) if (event := parsed(line)) is not None)
        found = islice((event for event in newest if chosen([event], selectors, since=since, until=until)), count)
        return list(found)[::-1]
