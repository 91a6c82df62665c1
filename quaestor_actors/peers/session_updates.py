"""Keeps each session up to date with the cluster of its members and with its cookie.

Members and the daemon may run on while their cluster gets another etcd, other credentials or another cookie.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass, replace

from quaestor_actors.adapters.etcd.store_thread import Spawner
from quaestor_actors.adapters.records.store_file import ClusterHost
from quaestor_actors.core.peers.joining import JoinRequest
from quaestor_actors.core.peers.session_state import Altered
from quaestor_actors.errors import OperationError
from quaestor_actors.peers import stores
from quaestor_actors.peers.background import in_background
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.parts import Parts
from quaestor_actors.peers.sessions import Sessions
from quaestor_actors.peers.stores import ChosenStore

INTERVAL_S = 2.0


@dataclass(slots=True)
class _Followed:
    request: JoinRequest
    """That of the last member that has joined."""
    host: ClusterHost | None = None
    """The one for which the link was opened."""
    error: str = ""
    """The last one, which is in the log."""


class SessionUpdates:
    """One task for each session that depends on a cluster or a cookie."""

    def __init__(self, sessions: Sessions, parts: Parts, loop: Spawner) -> None:
        """Follow nothing yet."""
        self._sessions = sessions
        self._parts = parts
        self._loop = loop
        self._followed: dict[GroupSession, _Followed] = {}
        self._log = logging.getLogger("daemon")

    def follow(self, session: GroupSession, request: JoinRequest) -> None:
        """Repeat the choice of etcd and link for a member that has joined, as long as its session lasts."""
        # The certificates of an etcd that the daemon keeps change only with a restart.
        if session.store.is_kept or not (request.mark or request.cookie_file):
            return
        if session not in self._followed:
            self._followed[session] = _Followed(request, stores.host_in_cluster(request.mark))
            self._loop.spawn(self._run(session, self._followed[session]))
        self._followed[session].request = request

    async def _run(self, session: GroupSession, followed: _Followed) -> None:
        while session in self._sessions:
            await asyncio.sleep(INTERVAL_S)
            try:
                await self._update(session, followed)
            except OperationError as error:
                if str(error) != followed.error:
                    self._log.warning("the groups in %s keep their previous settings: %s", session.store.name, error)
                followed.error = str(error)
            else:
                followed.error = ""
        del self._followed[session]

    async def _update(self, session: GroupSession, followed: _Followed) -> None:
        store, host = await in_background(_choose, followed.request)
        # Otherwise the cluster has no etcd any more, or its runtime directory is gone.
        if store == session.store:
            session.use(store)
            if store.cookie_file and host != followed.host:
                await self._replace_link(session, followed.request)
                followed.host = host
        if session.link is not None:
            await session.link.open()

    async def _replace_link(self, session: GroupSession, request: JoinRequest) -> None:
        """Listen at the address that the host has now, and tell the other hosts."""
        here = await in_background(stores.address_here, request, session.store)
        link = session.link = await self._parts.neighbours.link(session.store, here)
        for number, local in tuple(session.state.locals.items()):
            if link is not None and not local.over and local.peer.link != link.address:
                session.apply(Altered(number=number, peer=replace(local.peer, link=link.address)))


def _choose(request: JoinRequest) -> tuple[ChosenStore, ClusterHost | None]:
    stores.fetch_cluster(request)
    return stores.choose(request), stores.host_in_cluster(request.mark)
