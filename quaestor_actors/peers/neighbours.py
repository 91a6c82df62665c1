"""The links to the peers daemons of other hosts, the etcds that are shared with them, and whether they answer."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterable
from typing import TYPE_CHECKING

from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.adapters.records.store_file import ClusterHost
from quaestor_actors.cluster.snapshot_states import EtcdHostState
from quaestor_actors.core.etcd.majority import describe_missing_majority
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.peers.hosts import WatchedHost, record_check
from quaestor_actors.core.peers.join_request import Address, UnusableMessageError
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.host_cluster import MultiHostEtcd
from quaestor_actors.peers.links import Link, LinkSettings
from quaestor_actors.peers.records import GroupEventLog
from quaestor_actors.peers.stores import ChosenEtcd
from quaestor_actors.peers.streams import HostUnreachableError
from quaestor_actors.util import ports

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import EtcdHostSnapshot
    from quaestor_actors.peers.link_protocol import DeliverRequestHandler, LinkRequestHandlers

ETCD_CHECK_INTERVAL_S = 1.0
LINK_CHECK_INTERVAL_S = 2.0
POLL_INTERVAL_S = 3.0
HELLO_TIMEOUT_S = 1.5


class Neighbours:
    """Opens links to other hosts and starts multi-host etcds when a group member needs them."""

    def __init__(self, sessions: Iterable[GroupSession], deliver: DeliverRequestHandler, loop: TaskSpawner) -> None:
        self._sessions = sessions
        self._deliver = deliver
        self._loop = loop
        self._links: dict[LinkSettings, Link] = {}
        self._etcds: dict[Address, MultiHostEtcd] = {}

    async def open_link(self, store: ChosenEtcd, host: str) -> Link | None:
        """Open and return the link to a group's other hosts. Also start its multi-host etcd, if any.

        `host` is the address of this machine for others.

        Raises:
            UnusableMessageError: the cookie or the port cannot be used, or there is no etcd.
        """
        if not store.cookie_file:
            return None
        address = store.own_address or (host, 0 if store.cluster_host is None else store.cluster_host.peers_port)
        cluster = None if store.own_address is None else self._ensure_etcd(store.own_address)
        settings = LinkSettings(*address, store.cookie_file)
        if (link := self._links.get(settings)) is None:
            handlers: LinkRequestHandlers = {"Deliver": self._deliver}
            if cluster is not None:
                handlers |= {"Hello": cluster.on_hello, "Admit": cluster.on_admit, "Defragment": cluster.on_defragment}
            link = self._links[settings] = Link(settings, handlers)
            if cluster is None:
                self._loop.spawn(self._close_unused(settings, link))
        if cluster is not None and store.hosts is not None:
            cluster.hosts = store.hosts.names
        try:
            if store.cluster_host is not None and not (link.address or link.is_opening):
                link.settings = settings._replace(port=_choose_port(store.cluster_host))
            await link.open()
        except OperationError as error:
            raise UnusableMessageError(str(error)) from error
        if cluster is not None and store.hosts is not None and (start_error := cluster.start(store.hosts, link)):
            raise UnusableMessageError(start_error)
        return link

    async def _close_unused(self, settings: LinkSettings, link: Link) -> None:
        """Close a link that no session has. Only sessions update a link, so it would keep a retired cookie."""
        was_used = is_used = True
        # Two checks, because one may fall between the calls of two members that open the link.
        while was_used or is_used:
            await asyncio.sleep(LINK_CHECK_INTERVAL_S)
            was_used = is_used
            is_used = link.is_opening or any(each.link is link for each in self._sessions)
        del self._links[settings]
        await link.close()

    def explain_outage(self, store: ChosenEtcd) -> str:
        """Return why this host's process of a multi-host etcd is down, or "" if it is up or there is none."""
        cluster = None if store.own_address is None else self._etcds.get(store.own_address)
        return "" if cluster is None else cluster.outage_reason

    def _ensure_etcd(self, this_host: Address) -> MultiHostEtcd:
        if (found := self._etcds.get(this_host)) is None:
            found = self._etcds[this_host] = MultiHostEtcd(this_host)
            self._loop.spawn(self._maintain(found))
        return found

    async def _maintain(self, cluster: MultiHostEtcd) -> None:
        while True:
            await asyncio.sleep(ETCD_CHECK_INTERVAL_S)
            sessions = (each for each in self._sessions if each.store.own_address == cluster.own_address)
            await cluster.maintain([each for each in sessions if each.state.is_current])

    async def close(self) -> None:
        for open_link in tuple(self._links.values()):
            await open_link.close()
        for cluster in self._etcds.values():
            await cluster.stop()


def _choose_port(host: ClusterHost) -> int:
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


class HostWatch:
    """Polls the other hosts of multi-host etcds, and records an event when one is lost or back."""

    def __init__(self, sessions: Iterable[GroupSession], events: GroupEventLog, loop: TaskSpawner) -> None:
        self._sessions = sessions
        self._events = events
        self._loop = loop
        self._hosts: dict[str, WatchedHost] = {}
        self._poll_at = 0.0

    def poll(self) -> None:
        if (now := time.monotonic()) < self._poll_at:
            return
        self._poll_at = now + POLL_INTERVAL_S
        links = {at: each.link for each in self._sessions if each.link is not None for at in each.store.other_hosts}
        self._hosts = {address: self._get(address) for address in links}
        for address, link in links.items():
            self._loop.spawn(self._check(address, link))

    async def _check(self, address: str, link: Link) -> None:
        try:
            answer = await link.ask(address, "Hello", {}, timeout_s=HELLO_TIMEOUT_S)
            state = EtcdHostState.WAITS if answer["members"] is None else EtcdHostState.SERVES
        except HostUnreachableError:
            state = EtcdHostState.LOST
        if (before := self._hosts.get(address)) is None:
            return
        after = self._hosts[address] = record_check(before, state, time.time())
        is_lost = after.state is EtcdHostState.LOST
        if before.state is not None and (before.state is EtcdHostState.LOST) != is_lost:
            self._events.append([_build_event(address, is_lost=is_lost)])

    def describe(self, store: ChosenEtcd, *, is_serving: bool) -> list[EtcdHostSnapshot]:
        """Return the hosts of a multi-host etcd, with this one first. Any other etcd has none."""
        if store.hosts is None:
            return []
        own = EtcdHostState.SERVES if is_serving else EtcdHostState.WAITS
        hosts: list[EtcdHostSnapshot] = [{"address": store.address, "is_here": True, "state": own, "since": None}]
        for address in sorted(store.other_hosts):
            other = self._get(address)
            hosts.append({"address": address, "is_here": False, "state": other.state, "since": other.since})
        return hosts

    def explain_outage(self, store: ChosenEtcd) -> str:
        """Return why the hosts have no majority, or "" if they may have one."""
        lost = [each for each in store.other_hosts if self._get(each).state is EtcdHostState.LOST]
        return describe_missing_majority(len(store.other_hosts) + 1, lost)

    def _get(self, address: str) -> WatchedHost:
        return self._hosts.get(address, WatchedHost())


def _build_event(address: str, *, is_lost: bool) -> Event:
    before, after = ("answers", "lost") if is_lost else ("lost", "answers")
    reason = "it has not answered twice in succession" if is_lost else "it answers again"
    return Event(
        at=time.time(), kind=EventKind.PEERS, subject=f"host at {address}", before=before, after=after, reason=reason
    )
