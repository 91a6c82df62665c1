"""The parts of the daemon that are created on first use. Members that only elect a leader need none."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING

from quaestor_actors.adapters.etcd.space import DatabaseSizeReader
from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.core.etcd.agent import EtcdQuotaSettings
from quaestor_actors.core.etcd.space import DatabaseSpace
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.peers.group_session import DaemonContext, GroupSession
from quaestor_actors.peers.sessions import SessionPool
from quaestor_actors.peers.stores import ChosenEtcd

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import EtcdHostSnapshot
    from quaestor_actors.peers.messages import MessageRouter
    from quaestor_actors.peers.neighbours import HostWatch, Neighbours


class LazyParts:
    """The modules of the parts are imported on first use, too, which saves a fifth of the daemon's start time."""

    def __init__(self, sessions: SessionPool, daemon: DaemonContext) -> None:
        self._sessions = sessions
        self._daemon = daemon
        self.spaces = SpaceWatch(sessions, daemon.loop)
        self._router: MessageRouter | None = None
        self._neighbours: Neighbours | None = None
        self._hosts: HostWatch | None = None

    @property
    def router(self) -> MessageRouter:
        if self._router is None:
            from quaestor_actors.peers.messages import MessageRouter  # noqa: PLC0415

            self._router = MessageRouter(self._sessions, self._daemon.connections, self._daemon.loop)
        return self._router

    @property
    def neighbours(self) -> Neighbours:
        if self._neighbours is None:
            from quaestor_actors.peers.neighbours import HostWatch, Neighbours  # noqa: PLC0415

            self._neighbours = Neighbours(self._sessions, self.router.deliver, self._daemon.loop)
            self._hosts = HostWatch(self._sessions, self._daemon.events, self._daemon.loop)
        return self._neighbours

    def poll(self) -> None:
        """The daemon calls this every second."""
        self.spaces.poll()
        if self._hosts is not None:
            self._hosts.poll()

    def forget_ended_groups(self) -> None:
        """Forget the messages and the changes of states that were counted for groups that have no member any more."""
        tables = [] if self._router is None else [self._router.delivered, self._router.failed]
        for counts in (*tables, *(session.state_changes for session in self._sessions)):
            for group in list(counts):
                if not any(group in session.state.groups for session in self._sessions):
                    del counts[group]

    def on_connection_lost(self, connection: ControlConnection) -> None:
        if self._router is not None:
            self._router.on_connection_lost(connection)

    def count_messages(self, group: str) -> tuple[int, int]:
        """Return the numbers of delivered and of failed messages that local members have sent to a group."""
        return (0, 0) if self._router is None else (self._router.delivered[group], self._router.failed[group])

    def explain_outage(self, store: ChosenEtcd) -> str:
        """Return why a multi-host etcd does not answer, or "" if that is unknown."""
        if self._neighbours is None or self._hosts is None:
            return ""
        return self._neighbours.explain_outage(store) or self._hosts.explain_outage(store)

    def describe_hosts(self, store: ChosenEtcd, *, is_serving: bool) -> list[EtcdHostSnapshot]:
        return [] if self._hosts is None else self._hosts.describe(store, is_serving=is_serving)

    async def close(self) -> None:
        if self._neighbours is not None:
            await self._neighbours.close()


class SpaceWatch:
    """Reads the size of each etcd that the daemon runs, once it answers. Sessions in the same etcd share a reader."""

    def __init__(self, sessions: Iterable[GroupSession], loop: TaskSpawner) -> None:
        self._sessions = sessions
        self._loop = loop
        self._readers: dict[str, asyncio.Task[None]] = {}
        self.by_etcd: dict[str, DatabaseSpace] = {}

    def poll(self) -> None:
        kept = [session for session in self._sessions if session.store.is_run_by_daemon]
        for name in self._readers.keys() - {session.store.name for session in kept}:
            self._readers.pop(name).cancel()
            self.by_etcd.pop(name, None)
        for session in kept:
            if (name := session.store.name) not in self._readers and session.state.is_current:
                reader = DatabaseSizeReader(
                    [session.store.connection_spec], EtcdQuotaSettings(is_managed=True), environ={}
                )
                self._readers[name] = self._loop.spawn(reader.report_changes(partial(self.by_etcd.__setitem__, name)))
