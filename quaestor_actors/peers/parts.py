"""The parts of the daemon that begin with their first use. Most members only elect a leader, and need none of them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from quaestor_actors.adapters.etcd.store_thread import Spawner
from quaestor_actors.peers.connection import Connection
from quaestor_actors.peers.records import Records
from quaestor_actors.peers.sessions import Sessions
from quaestor_actors.peers.spaces import Spaces
from quaestor_actors.peers.stores import ChosenStore

if TYPE_CHECKING:
    from quaestor_actors.peers.host_watch import HostWatch
    from quaestor_actors.peers.messages import Messages
    from quaestor_actors.peers.neighbours import Neighbours


class Parts:
    """Imports each part when it is needed, which saves a fifth of the daemon's start."""

    def __init__(
        self, sessions: Sessions, connections: Mapping[int, Connection], records: Records, loop: Spawner
    ) -> None:
        """Take what the parts need, and begin none."""
        self._sessions = sessions
        self._connections = connections
        self._records = records
        self._loop = loop
        self.spaces = Spaces(sessions, loop)
        self._messages: Messages | None = None
        self._neighbours: Neighbours | None = None
        self._host_watch: HostWatch | None = None

    @property
    def messages(self) -> Messages:
        """The messages between members."""
        if self._messages is None:
            from quaestor_actors.peers.messages import Messages  # noqa: PLC0415

            self._messages = Messages(self._sessions, self._connections, self._loop)
        return self._messages

    @property
    def neighbours(self) -> Neighbours:
        """The other hosts."""
        if self._neighbours is None:
            from quaestor_actors.peers.host_watch import HostWatch  # noqa: PLC0415
            from quaestor_actors.peers.neighbours import Neighbours  # noqa: PLC0415

            self._neighbours = Neighbours(self._sessions, self.messages.deliver, self._loop)
            self._host_watch = HostWatch(self._sessions, self._records, self._loop)
        return self._neighbours

    def look(self) -> None:
        """Look whether other hosts are there, and etcds have space. The daemon calls this every second."""
        self.spaces.update()
        if self._host_watch is not None:
            self._host_watch.look()

    def lost(self, connection: Connection) -> None:
        """Note the end of a member's connection."""
        if self._messages is not None:
            self._messages.lost(connection)

    def messages_of(self, group: str) -> tuple[int, int]:
        """Return how many messages members here have sent to their group: those that arrived, and the others."""
        return (0, 0) if self._messages is None else (self._messages.carried[group], self._messages.failed[group])

    def fault(self, store: ChosenStore) -> str:
        """Return why the etcd that this host keeps with others does not answer; empty: the reason is unknown."""
        if self._neighbours is None or self._host_watch is None:
            return ""
        return self._neighbours.fault(store) or self._host_watch.fault(store)

    def hosts_of(self, store: ChosenStore, *, is_serving: bool) -> list[dict[str, Any]]:
        """Return the hosts that keep an etcd together, see `HostWatch.document`."""
        return [] if self._host_watch is None else self._host_watch.document(store, is_serving=is_serving)

    async def close(self) -> None:
        """End everything that has to do with other hosts."""
        if self._neighbours is not None:
            await self._neighbours.close()
