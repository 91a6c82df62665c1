"""The components of the daemon that are created on first use. Members that only elect a leader need none."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.peers.group_session import DaemonContext
from quaestor_actors.peers.sessions import SessionPool
from quaestor_actors.peers.spaces import EtcdDatabaseSizeMonitor
from quaestor_actors.peers.stores import ChosenEtcd

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import EtcdHostSnapshot
    from quaestor_actors.peers.host_watch import EtcdHostMonitor
    from quaestor_actors.peers.messages import MessageRouter
    from quaestor_actors.peers.neighbours import HostLinkManager


class LazyDaemonComponents:
    """Holds the peers daemon's optional parts, such as the message router, and creates each on first use.

    Their modules are imported only then, which saves a fifth of the daemon's start time.
    """

    def __init__(self, sessions: SessionPool, daemon: DaemonContext) -> None:
        """Store the dependencies of the components, which are created later."""
        self._sessions = sessions
        self._daemon = daemon
        self.etcd_space_monitor = EtcdDatabaseSizeMonitor(sessions, daemon.loop)
        self._message_router: MessageRouter | None = None
        self._host_link_manager: HostLinkManager | None = None
        self._etcd_host_monitor: EtcdHostMonitor | None = None

    @property
    def message_router(self) -> MessageRouter:
        """The router for messages between members."""
        if self._message_router is None:
            from quaestor_actors.peers.messages import MessageRouter  # noqa: PLC0415

            self._message_router = MessageRouter(self._sessions, self._daemon.connections, self._daemon.loop)
        return self._message_router

    @property
    def host_link_manager(self) -> HostLinkManager:
        """The manager of the connections to other hosts' peers daemons, and of the multi-host etcds."""
        if self._host_link_manager is None:
            from quaestor_actors.peers.host_watch import EtcdHostMonitor  # noqa: PLC0415
            from quaestor_actors.peers.neighbours import HostLinkManager  # noqa: PLC0415

            self._host_link_manager = HostLinkManager(self._sessions, self.message_router.deliver, self._daemon.loop)
            self._etcd_host_monitor = EtcdHostMonitor(self._sessions, self._daemon.events, self._daemon.loop)
        return self._host_link_manager

    def poll_hosts_and_etcd_space(self) -> None:
        """Check that other hosts are reachable and that etcds have space. The daemon calls this every second."""
        self.etcd_space_monitor.start_and_stop_readers()
        if self._etcd_host_monitor is not None:
            self._etcd_host_monitor.poll_hosts()

    def forget_counts_of_ended_groups(self) -> None:
        """Forget the messages and the changes of states that were counted for groups that have no member any more."""
        router = self._message_router
        tables = [] if router is None else [router.delivered_count_by_group, router.failed_count_by_group]
        for counts in (*tables, *(session.state_change_counts for session in self._sessions)):
            for group in list(counts):
                if not any(group in session.session_state.groups for session in self._sessions):
                    del counts[group]

    def on_connection_lost(self, connection: ControlConnection) -> None:
        """Tell the message router, if there is one, that a member's connection has closed."""
        if self._message_router is not None:
            self._message_router.on_connection_lost(connection)

    def count_messages(self, group: str) -> tuple[int, int]:
        """Return the numbers of delivered and of failed messages that local members have sent to a group."""
        if (router := self._message_router) is None:
            return 0, 0
        return router.delivered_count_by_group[group], router.failed_count_by_group[group]

    def get_etcd_error(self, store: ChosenEtcd) -> str:
        """Return why a multi-host etcd does not answer, or an empty string if the reason is unknown."""
        if self._host_link_manager is None or self._etcd_host_monitor is None:
            return ""
        return self._host_link_manager.get_etcd_error(store) or self._etcd_host_monitor.explain_missing_majority(store)

    def describe_hosts(self, store: ChosenEtcd, *, is_serving: bool) -> list[EtcdHostSnapshot]:
        """Return the state of each host of a multi-host etcd. See `EtcdHostMonitor.describe_hosts`."""
        monitor = self._etcd_host_monitor
        return [] if monitor is None else monitor.describe_hosts(store, is_serving=is_serving)

    async def close(self) -> None:
        """Close the connections to other hosts, and stop this host's processes of multi-host etcds."""
        if self._host_link_manager is not None:
            await self._host_link_manager.close()
