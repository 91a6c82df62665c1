"""Polls the other hosts of a multi-host etcd, so that status views can show which are reachable."""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import TYPE_CHECKING

from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.cluster.snapshot_states import EtcdHostState
from quaestor_actors.core.etcd.majority import describe_missing_majority
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.peers.host_watch import WatchedHost, record_host_check
from quaestor_actors.peers.group_session import DaemonEtcdSession
from quaestor_actors.peers.links import PeersDaemonLink
from quaestor_actors.peers.records import GroupEventLog
from quaestor_actors.peers.stores import ChosenEtcd
from quaestor_actors.peers.streams import HostUnreachableError

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import EtcdHostSnapshot

POLL_INTERVAL_S = 3.0
HOST_RESPONSE_TIMEOUT_S = 1.5


class EtcdHostMonitor:
    """Tracks the state of each other host of an etcd."""

    def __init__(self, sessions: Iterable[DaemonEtcdSession], records: GroupEventLog, loop: TaskSpawner) -> None:
        """Store the dependencies, without polling yet.

        Args:
            sessions: those of the daemon.
            records: gets an event when a host is lost, and when it is back.
            loop: runs tasks.
        """
        self._sessions = sessions
        self._event_log = records
        self._loop = loop
        self._host_states_by_address: dict[str, WatchedHost] = {}
        self._next_poll_at = 0.0

    def poll_hosts(self) -> None:
        """Poll all other hosts if the interval has passed. The daemon calls this every second."""
        if (now := time.monotonic()) < self._next_poll_at:
            return
        self._next_poll_at = now + POLL_INTERVAL_S
        links = {
            address: session.link_to_other_daemons
            for session in self._sessions
            if session.link_to_other_daemons is not None
            for address in session.store.other_host_addresses
        }
        self._host_states_by_address = {
            address: self._host_states_by_address.get(address, WatchedHost()) for address in links
        }
        for address, link in links.items():
            self._loop.spawn(self._poll_host(address, link))

    async def _poll_host(self, address: str, link: PeersDaemonLink) -> None:
        try:
            answer = await link.ask(address, "Hello", {}, timeout_s=HOST_RESPONSE_TIMEOUT_S)
            state = EtcdHostState.WAITS if answer["members"] is None else EtcdHostState.SERVES
        except HostUnreachableError:
            state = EtcdHostState.LOST
        if (before := self._host_states_by_address.get(address)) is None:
            return
        after = self._host_states_by_address[address] = record_host_check(before, state, time.time())
        if before.etcd_host_state is not None and (before.etcd_host_state is EtcdHostState.LOST) != (
            after.etcd_host_state is EtcdHostState.LOST
        ):
            self._event_log.append([_build_host_event(address, is_lost=after.etcd_host_state is EtcdHostState.LOST)])

    def describe_hosts(self, store: ChosenEtcd, *, is_serving: bool) -> list[EtcdHostSnapshot]:
        """Return the address and state of each host of a multi-host etcd, with this host first.

        The list is empty for any other kind of etcd.
        """
        if store.multi_host_addresses is None:
            return []
        own = EtcdHostState.SERVES if is_serving else EtcdHostState.WAITS
        hosts: list[EtcdHostSnapshot] = [{"address": store.address, "is_here": True, "state": own, "since": None}]
        for address in sorted(store.other_host_addresses):
            other = self._get_host_state(address)
            hosts.append({"address": address, "is_here": False, "state": other.etcd_host_state, "since": other.since})
        return hosts

    def explain_missing_majority(self, store: ChosenEtcd) -> str:
        """Return a message that says why the hosts of a multi-host etcd have no majority.

        The message is empty if they may have a majority, or if the etcd is of another kind.
        """
        lost = [
            each
            for each in store.other_host_addresses
            if self._get_host_state(each).etcd_host_state is EtcdHostState.LOST
        ]
        return describe_missing_majority(len(store.other_host_addresses) + 1, lost)

    def _get_host_state(self, address: str) -> WatchedHost:
        return self._host_states_by_address.get(address, WatchedHost())


def _build_host_event(address: str, *, is_lost: bool) -> Event:
    before, after = ("answers", "lost") if is_lost else ("lost", "answers")
    reason = "it has not answered twice in succession" if is_lost else "it answers again"
    return Event(
        at=time.time(), kind=EventKind.PEERS, subject=f"host at {address}", before=before, after=after, reason=reason
    )
