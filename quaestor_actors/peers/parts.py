"""The components of the daemon that are created on first use. Members that only elect a leader need none."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.peers.records import GroupEventLog
from quaestor_actors.peers.sessions import SessionPool
from quaestor_actors.peers.spaces import SpaceMonitor
from quaestor_actors.peers.stores import ChosenStore

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import EtcdHostSnapshot
    from quaestor_actors.peers.host_watch import EtcdHostMonitor
    from quaestor_actors.peers.messages import MessageRouter
    from quaestor_actors.peers.neighbours import NeighbourHosts


class LazyComponents:
    """Imports and creates each component of the peers daemon on first use.

    That saves a fifth of the daemon's start time.
    """

    def __init__(
        self,
        sessions: SessionPool,
        connections: Mapping[int, ControlConnection],
        records: GroupEventLog,
        loop: TaskSpawner,
    ) -> None:
        """Store the dependencies of the components, which are created later."""
        self._sessions = sessions
        self._connections = connections
        self._records = records
        self._loop = loop
        self.spaces = SpaceMonitor(sessions, loop)
        self._messages: MessageRouter | None = None
        self._neighbours: NeighbourHosts | None = None
        self._host_watch: EtcdHostMonitor | None = None

    @property
    def messages(self) -> MessageRouter:
        """The router for messages between members."""
        if self._messages is None:
            from quaestor_actors.peers.messages import MessageRouter  # noqa: PLC0415

            self._messages = MessageRouter(self._sessions, self._connections, self._loop)
        return self._messages

    @property
    def neighbours(self) -> NeighbourHosts:
        """The links to other hosts, and the etcds shared with them."""
        if self._neighbours is None:
            from quaestor_actors.peers.host_watch import EtcdHostMonitor  # noqa: PLC0415
            from quaestor_actors.peers.neighbours import NeighbourHosts  # noqa: PLC0415

            self._neighbours = NeighbourHosts(self._sessions, self.messages.deliver, self._loop)
            self._host_watch = EtcdHostMonitor(self._sessions, self._records, self._loop)
        return self._neighbours

    def poll(self) -> None:
        """Check that other hosts are reachable and that etcds have space. The daemon calls this every second."""
        self.spaces.update()
        if self._host_watch is not None:
            self._host_watch.poll_hosts()

    def on_connection_lost(self, connection: ControlConnection) -> None:
        """Tell the message router, if there is one, that a member's connection has closed."""
        if self._messages is not None:
            self._messages.on_connection_lost(connection)

    def count_messages(self, group: str) -> tuple[int, int]:
        """Return the numbers of delivered and of failed messages that local members have sent to a group."""
        return (
            (0, 0)
            if self._messages is None
            else (self._messages.delivered_by_group[group], self._messages.failed_by_group[group])
        )

    def get_etcd_error(self, store: ChosenStore) -> str:
        """Return why a multi-host etcd does not answer, or an empty string if the reason is unknown."""
        if self._neighbours is None or self._host_watch is None:
            return ""
        return self._neighbours.get_etcd_error(store) or self._host_watch.explain_missing_majority(store)

    def describe_hosts(self, store: ChosenStore, *, is_serving: bool) -> list[EtcdHostSnapshot]:
        """Return the state of each host of a multi-host etcd. See `EtcdHostMonitor.describe_hosts`."""
        return [] if self._host_watch is None else self._host_watch.describe_hosts(store, is_serving=is_serving)

    async def close(self) -> None:
        """Close the links to other hosts, and stop the etcds shared with them."""
        if self._neighbours is not None:
            await self._neighbours.close()
