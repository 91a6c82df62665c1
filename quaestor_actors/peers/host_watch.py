"""Asks the other hosts that keep an etcd together with this one whether they are there, for people."""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Any

from quaestor_actors.adapters.etcd.store_thread import Spawner
from quaestor_actors.core.etcd.majority import lack_of_majority
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.peers.host_watch import HostState, WatchedHost, looked
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.links import Link
from quaestor_actors.peers.records import Records
from quaestor_actors.peers.stores import ChosenStore
from quaestor_actors.peers.streams import UnreachableError

PERIOD_S = 3.0
ANSWER_S = 1.5


class HostWatch:
    """Knows the state of each other host."""

    def __init__(self, sessions: Iterable[GroupSession], records: Records, loop: Spawner) -> None:
        """Ask nobody yet.

        Args:
            sessions: those of the daemon.
            records: gets an event when a host is lost, and when it is back.
            loop: runs tasks.
        """
        self._sessions = sessions
        self._records = records
        self._loop = loop
        self._hosts: dict[str, WatchedHost] = {}
        self._look_at = 0.0

    def look(self) -> None:
        """Ask all hosts, if it is time. The daemon calls this every second."""
        if (now := time.monotonic()) < self._look_at:
            return
        self._look_at = now + PERIOD_S
        links = {
            address: session.link
            for session in self._sessions
            if session.link is not None
            for address in session.store.others
        }
        self._hosts = {address: self._hosts.get(address, WatchedHost()) for address in links}
        for address, link in links.items():
            self._loop.spawn(self._ask(address, link))

    async def _ask(self, address: str, link: Link) -> None:
        try:
            answer = await link.ask(address, "Hello", {}, timeout_s=ANSWER_S)
            state = HostState.WAITS if answer["members"] is None else HostState.SERVES
        except UnreachableError:
            state = HostState.LOST
        if (before := self._hosts.get(address)) is None:
            return
        after = self._hosts[address] = looked(before, state, time.time())
        if before.state is not None and (before.state is HostState.LOST) != (after.state is HostState.LOST):
            self._records.append([_event(address, is_lost=after.state is HostState.LOST)])

    def document(self, store: ChosenStore, *, is_serving: bool) -> list[dict[str, Any]]:
        """Return the hosts that keep an etcd together as plain data, this one first; none: it is another etcd."""
        if store.hosts is None:
            return []
        own = HostState.SERVES if is_serving else HostState.WAITS
        others = [(each, self._state_of(each)) for each in sorted(store.others)]
        return [
            {"address": store.address, "is_here": True, "state": own, "since": None},
            *({"address": each, "is_here": False, "state": one.state, "since": one.since} for each, one in others),
        ]

    def fault(self, store: ChosenStore) -> str:
        """Return why the hosts that keep an etcd have no majority; empty: they may have one, or it is another etcd."""
        lost = [each for each in store.others if self._state_of(each).state is HostState.LOST]
        return lack_of_majority(len(store.others) + 1, lost)

    def _state_of(self, address: str) -> WatchedHost:
        return self._hosts.get(address, WatchedHost())


def _event(address: str, *, is_lost: bool) -> Event:
    before, after = ("answers", "lost") if is_lost else ("lost", "answers")
    reason = "it has not answered twice in succession" if is_lost else "it answers again"
    return Event(
        at=time.time(), kind=EventKind.PEERS, subject=f"host at {address}", before=before, after=after, reason=reason
    )
