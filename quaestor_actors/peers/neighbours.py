"""Manages the links to the peers daemons of other hosts, and the multi-host etcds shared with them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from typing import TYPE_CHECKING

from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.adapters.records.store_file import ClusterHost
from quaestor_actors.core.peers.join_request import Address, UnusableMessageError
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.group_session import DaemonEtcdSession
from quaestor_actors.peers.host_cluster import MultiHostEtcd
from quaestor_actors.peers.links import LinkSettings, PeersDaemonLink
from quaestor_actors.peers.stores import ChosenEtcd
from quaestor_actors.util import ports

if TYPE_CHECKING:
    from quaestor_actors.peers.link_protocol import DeliverRequestHandler, LinkRequestHandlers

ETCD_CHECK_INTERVAL_S = 1.0
LINK_CHECK_INTERVAL_S = 2.0


class HostLinkManager:
    """Opens links to other hosts and starts multi-host etcds when a group member needs them."""

    def __init__(
        self, sessions: Iterable[DaemonEtcdSession], deliver: DeliverRequestHandler, loop: TaskSpawner
    ) -> None:
        """Start without any link or etcd.

        Args:
            sessions: the daemon's sessions.
            deliver: gives messages of other hosts to members here.
            loop: runs tasks.
        """
        self._sessions = sessions
        self._deliver_to_local_member = deliver
        self._loop = loop
        self._links_by_settings: dict[LinkSettings, PeersDaemonLink] = {}
        self._etcds_by_address: dict[Address, MultiHostEtcd] = {}

    async def open_link(self, store: ChosenEtcd, host: str) -> PeersDaemonLink | None:
        """Open and return the link to a group's other hosts. Also start its multi-host etcd, if any.

        Args:
            store: the etcd of the group.
            host: the address of this machine for others.

        Raises:
            UnusableMessageError: the cookie or the port cannot be used, or there is no etcd.
        """
        if not store.cookie_file:
            return None
        address = store.this_host_address or (host, 0 if store.cluster_host is None else store.cluster_host.peers_port)
        cluster = None if store.this_host_address is None else self._ensure_multi_host_etcd(store.this_host_address)
        settings = LinkSettings(*address, store.cookie_file)
        if (link := self._links_by_settings.get(settings)) is None:
            handlers: LinkRequestHandlers = {"Deliver": self._deliver_to_local_member}
            if cluster is not None:
                handlers |= {
                    "Hello": cluster.handle_hello,
                    "Admit": cluster.handle_admission_request,
                    "Defragment": cluster.handle_defragment,
                }
            link = self._links_by_settings[settings] = PeersDaemonLink(settings, handlers)
            if cluster is None:
                self._loop.spawn(self._close_when_unused(settings, link))
        if cluster is not None and store.multi_host_addresses is not None:
            cluster.hosts = store.multi_host_addresses.address_strings
        try:
            if store.cluster_host is not None and not (link.address or link.is_opening):
                link.settings = settings._replace(port=_choose_link_port(store.cluster_host))
            await link.open()
        except OperationError as error:
            raise UnusableMessageError(str(error)) from error
        if (
            cluster is not None
            and store.multi_host_addresses is not None
            and (start_error := cluster.start(store.multi_host_addresses, link))
        ):
            raise UnusableMessageError(start_error)
        return link

    async def _close_when_unused(self, settings: LinkSettings, link: PeersDaemonLink) -> None:
        """Close a link that no session has. Only sessions update a link, so it would keep a retired cookie."""
        was_used = is_used = True
        # Two checks, because one may fall between the calls of two members that open the link.
        while was_used or is_used:
            await asyncio.sleep(LINK_CHECK_INTERVAL_S)
            was_used = is_used
            is_used = link.is_opening or any(each.link_to_other_daemons is link for each in self._sessions)
        del self._links_by_settings[settings]
        await link.close()

    def get_etcd_error(self, store: ChosenEtcd) -> str:
        """Return why the etcd process that this host runs for a multi-host etcd is down.

        Return an empty string if that process is up, or if this host does not run one.
        """
        cluster = None if store.this_host_address is None else self._etcds_by_address.get(store.this_host_address)
        return "" if cluster is None else cluster.outage_reason

    def _ensure_multi_host_etcd(self, this_host: Address) -> MultiHostEtcd:
        if (found := self._etcds_by_address.get(this_host)) is None:
            found = self._etcds_by_address[this_host] = MultiHostEtcd(this_host)
            self._loop.spawn(self._run_etcd_maintenance(found))
        return found

    async def _run_etcd_maintenance(self, cluster: MultiHostEtcd) -> None:
        while True:
            await asyncio.sleep(ETCD_CHECK_INTERVAL_S)
            sessions = (each for each in self._sessions if each.store.this_host_address == cluster.own_address)
            await cluster.run_periodic_tasks([each for each in sessions if each.session_state.are_keys_up_to_date])

    async def close(self) -> None:
        """Close all links, and stop all etcds."""
        for open_link in tuple(self._links_by_settings.values()):
            await open_link.close()
        for cluster in self._etcds_by_address.values():
            await cluster.stop()


def _choose_link_port(host: ClusterHost) -> int:
    """Return the host's fixed port, or a member's port if that is taken, as by the daemon of another user.

    Raises:
        OperationError: all of them are taken.
    """
    if host.peers_port:
        if not ports.is_taken(host.address, host.peers_port):
            return host.peers_port
        logging.getLogger("daemon").warning("port %d is taken, so other hosts must reach another one", host.peers_port)
    if not host.member_ports:
        return 0
    # Members begin at the other end.
    for port in reversed(host.member_ports):
        if not ports.is_taken(host.address, port):
            return port
    raise OperationError("the peers daemon needs one of memberPorts, and all are in use: widen that range")
