"""Keeps sessions and members up to date with their clusters.

Members and the daemon may keep running while their cluster gets another etcd, other credentials or another cookie, and
while their host is drained.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.adapters.records.drain_file import DrainRecord, read_drain_file
from quaestor_actors.adapters.records.runtime_directory import find_runtime_directory
from quaestor_actors.adapters.records.store_access import build_copy_directory_path
from quaestor_actors.adapters.records.store_file import ClusterHost
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.peers.join_request import JoinRequest, UnusableMessageError
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.peers.session_state import PeerUpdated
from quaestor_actors.errors import OperationError
from quaestor_actors.peers import stores
from quaestor_actors.peers.group_session import GroupSession
from quaestor_actors.peers.parts import LazyParts
from quaestor_actors.peers.sessions import SessionPool
from quaestor_actors.peers.stores import ChosenEtcd
from quaestor_actors.util.background import run_in_thread

UPDATE_INTERVAL_S = 2.0
DRAIN_POLL_INTERVAL_S = 1.0


@dataclass(slots=True)
class _Tracked:
    request: JoinRequest
    """That of the member that joined last."""
    cluster_host: ClusterHost | None = None
    """This machine's entry in the cluster's hosts, as it was when the link to other hosts was opened."""
    logged_error: str = ""


class SessionUpdater:
    """Periodically applies changes of a cluster's etcd settings or cookie to the daemon's etcd sessions."""

    def __init__(self, sessions: SessionPool, parts: LazyParts, loop: TaskSpawner) -> None:
        self._sessions = sessions
        self._parts = parts
        self._loop = loop
        self._tracked: dict[GroupSession, _Tracked] = {}
        self._log = logging.getLogger("daemon")

    def track(self, session: GroupSession, request: JoinRequest) -> None:
        # The certificates of an etcd that the daemon keeps change only with a restart.
        if session.store.is_run_by_daemon or not (request.environment_tag or request.cookie_file):
            return
        if session not in self._tracked:
            self._tracked[session] = _Tracked(request, stores.find_cluster_host(request.environment_tag))
            self._loop.spawn(self._follow(session, self._tracked[session]))
        self._tracked[session].request = request

    async def _follow(self, session: GroupSession, tracked: _Tracked) -> None:
        while session in self._sessions:
            await asyncio.sleep(UPDATE_INTERVAL_S)
            try:
                await self._update(session, tracked)
            except OperationError as error:
                if str(error) != tracked.logged_error:
                    self._log.warning("the groups in %s keep their previous settings: %s", session.store.name, error)
                tracked.logged_error = str(error)
            else:
                tracked.logged_error = ""
        del self._tracked[session]

    async def _update(self, session: GroupSession, tracked: _Tracked) -> None:
        store, host = await run_in_thread(_read_cluster, tracked.request)
        # Otherwise the cluster has no etcd any more, or its runtime directory is gone.
        if store == session.store:
            session.use_store(store)
            if store.cookie_file and host != tracked.cluster_host:
                await self._replace_link(session, tracked.request)
                tracked.cluster_host = host
        if session.link is not None:
            await session.link.open()

    async def _replace_link(self, session: GroupSession, request: JoinRequest) -> None:
        """Reopen the link to other hosts at this host's current address, and announce that address."""
        here = await run_in_thread(stores.find_advertised_address, request, session.store)
        link = session.link = await self._parts.neighbours.open_link(session.store, here)
        for number, local in tuple(session.state.members.items()):
            if link is not None and not local.end_reason and local.peer.daemon_address != link.address:
                session.handle(PeerUpdated(number=number, peer=replace(local.peer, daemon_address=link.address)))


def _read_cluster(request: JoinRequest) -> tuple[ChosenEtcd, ClusterHost | None]:
    stores.update_cluster_files_copy(request)
    return stores.choose_etcd_for_group(request), stores.find_cluster_host(request.environment_tag)


class DrainFollower:
    """Marks the members of a cluster as drained while their host is. It polls the cluster's runtime directory."""

    def __init__(self, sessions: SessionPool, loop: TaskSpawner) -> None:
        self._sessions = sessions
        self._loop = loop
        self._members: dict[Path, set[int]] = {}
        """The connection numbers, by runtime directory."""

    def track(self, number: int, request: JoinRequest, peer: PeerRecord) -> PeerRecord:
        """Return the record of a joining member with its cluster and its drain, and keep the drain up to date."""
        if (directory := find_runtime_directory(request.environment_tag)) is None:
            return replace(peer, cluster="")
        if directory not in self._members:
            self._loop.spawn(self._follow(directory, request))
        self._members.setdefault(directory, set()).add(number)
        agent = MemberName.parse(stores.parse_member_name(request.environment_tag)).agent
        return _apply_drain(replace(peer, cluster=directory.name, agent=agent), _read_drain(directory))

    async def _follow(self, directory: Path, request: JoinRequest) -> None:
        numbers = self._members[directory]
        while numbers:
            await asyncio.sleep(DRAIN_POLL_INTERVAL_S)
            if build_copy_directory_path(directory).exists():
                # `SessionUpdater` logs this error.
                with suppress(UnusableMessageError):
                    await run_in_thread(stores.update_cluster_files_copy, request)
            drain = _read_drain(directory)
            numbers &= {number for session in self._sessions for number in session.state.members}
            for session in self._sessions:
                for number in numbers:
                    local = session.state.members.get(number)
                    if local is not None and (peer := _apply_drain(local.peer, drain)) is not local.peer:
                        session.handle(PeerUpdated(number=number, peer=peer))
        del self._members[directory]


def _apply_drain(peer: PeerRecord, drain: DrainRecord | None) -> PeerRecord:
    is_drained = drain is not None and peer.agent not in drain.floating_agents
    return peer if is_drained == peer.is_drained else replace(peer, is_drained=is_drained)


def _read_drain(directory: Path) -> DrainRecord | None:
    try:
        try:
            return read_drain_file(directory)
        except PermissionError:
            return read_drain_file(build_copy_directory_path(directory))
    except OSError as error:
        logging.getLogger("daemon").warning("cannot read whether this host is drained: %s", error)
        return None
