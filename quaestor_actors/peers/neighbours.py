"""The other hosts of a group: the links to their peers daemons, and the etcds that are kept together with them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from quaestor_actors.adapters.etcd.store_thread import Spawner
from quaestor_actors.core.peers.joining import Address, UnusableMessageError
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.host_cluster import HostCluster
from quaestor_actors.peers.links import Handler, Link, LinkPlan
from quaestor_actors.peers.stores import ChosenStore

LOOK_S = 1.0


class Neighbours:
    """Opens links, and starts the etcds of hosts, when a member needs them."""

    def __init__(self, sessions: Iterable[GroupSession], deliver: Handler, loop: Spawner) -> None:
        """Open nothing yet.

        Args:
            sessions: those of the daemon.
            deliver: gives messages of other hosts to members here.
            loop: runs tasks.
        """
        self._sessions = sessions
        self._deliver = deliver
        self._loop = loop
        self._links: dict[LinkPlan, Link] = {}
        self._clusters: dict[Address, HostCluster] = {}

    async def link(self, store: ChosenStore, host: str) -> Link | None:
        """Return the link of a group's daemon to those of other hosts, and have its etcd run if the hosts keep that.

        Args:
            store: the etcd of the group.
            host: the address of this machine for others.

        Raises:
            UnusableMessageError: the cookie or the port cannot be used, or there is no etcd.
        """
        if not store.cookie_file:
            return None
        address = store.this or (host, 0)
        cluster = None if store.this is None else self._cluster(store.this)
        plan = LinkPlan(*address, store.cookie_file)
        if (link := self._links.get(plan)) is None:
            handlers = {"Deliver": self._deliver}
            if cluster is not None:
                handlers |= {"Hello": cluster.hello, "Admit": cluster.admit, "Defragment": cluster.defragment}
            link = self._links[plan] = Link(plan, handlers)
        if cluster is not None and store.hosts is not None:
            cluster.hosts = store.hosts.names
        try:
            await link.open()
        except OperationError as error:
            raise UnusableMessageError(str(error)) from error
        if cluster is not None and store.hosts is not None and (lack := cluster.start(store.hosts, link)):
            raise UnusableMessageError(lack)
        return link

    def fault(self, store: ChosenStore) -> str:
        """Return why the etcd that this host keeps with others does not run; empty: it does, or it is another."""
        cluster = None if store.this is None else self._clusters.get(store.this)
        return "" if cluster is None else cluster.fault

    def _cluster(self, this: Address) -> HostCluster:
        if (found := self._clusters.get(this)) is None:
            found = self._clusters[this] = HostCluster(this)
            self._loop.spawn(self._look_after(found))
        return found

    async def _look_after(self, cluster: HostCluster) -> None:
        while True:
            await asyncio.sleep(LOOK_S)
            sessions = (each for each in self._sessions if each.store.this == cluster.this)
            await cluster.look_after([each for each in sessions if each.state.is_current])

    async def close(self) -> None:
        """Close all links, and stop all etcds."""
        for link in self._links.values():
            await link.close()
        for cluster in self._clusters.values():
            await cluster.stop()
