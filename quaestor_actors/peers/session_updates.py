"""Updates each etcd session when its members' cluster settings or its cookie change.

Members and the daemon may keep running while their cluster gets another etcd, other credentials or another cookie.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass, replace

from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.adapters.records.store_file import ClusterHost
from quaestor_actors.core.peers.join_request import JoinRequest
from quaestor_actors.core.peers.session_state import PeerUpdated
from quaestor_actors.errors import OperationError
from quaestor_actors.peers import stores
from quaestor_actors.peers.background import run_in_daemon_thread
from quaestor_actors.peers.group_session import DaemonEtcdSession
from quaestor_actors.peers.parts import LazyDaemonComponents
from quaestor_actors.peers.sessions import SessionPool
from quaestor_actors.peers.stores import ChosenEtcd

SESSION_UPDATE_INTERVAL_S = 2.0


@dataclass(slots=True)
class _TrackedSession:
    last_join_request: JoinRequest
    """The join request of the member that joined the session last."""
    cluster_host: ClusterHost | None = None
    """This machine's entry in the cluster's hosts, as it was when the link to other hosts was opened."""
    last_logged_error: str = ""
    """The last update error that was logged for the session."""


class SessionUpdater:
    """Periodically applies changes of a cluster's etcd settings or cookie to the daemon's etcd sessions."""

    def __init__(self, sessions: SessionPool, components: LazyDaemonComponents, loop: TaskSpawner) -> None:
        """Start without any tracked session."""
        self._sessions = sessions
        self._daemon_components = components
        self._loop = loop
        self._tracked_sessions: dict[DaemonEtcdSession, _TrackedSession] = {}
        self._log = logging.getLogger("daemon")

    def track_session(self, session: DaemonEtcdSession, request: JoinRequest) -> None:
        """Start a task that keeps a session's etcd settings and its link to other hosts up to date."""
        # The certificates of an etcd that the daemon keeps change only with a restart.
        if session.store.is_run_by_daemon or not (request.environment_tag or request.cookie_file):
            return
        if session not in self._tracked_sessions:
            self._tracked_sessions[session] = _TrackedSession(
                request, stores.find_cluster_host(request.environment_tag)
            )
            self._loop.spawn(self._update_periodically(session, self._tracked_sessions[session]))
        self._tracked_sessions[session].last_join_request = request

    async def _update_periodically(self, session: DaemonEtcdSession, tracked: _TrackedSession) -> None:
        while session in self._sessions:
            await asyncio.sleep(SESSION_UPDATE_INTERVAL_S)
            try:
                await self._update_session(session, tracked)
            except OperationError as error:
                if str(error) != tracked.last_logged_error:
                    self._log.warning("the groups in %s keep their previous settings: %s", session.store.name, error)
                tracked.last_logged_error = str(error)
            else:
                tracked.last_logged_error = ""
        del self._tracked_sessions[session]

    async def _update_session(self, session: DaemonEtcdSession, tracked: _TrackedSession) -> None:
        store, host = await run_in_daemon_thread(_find_etcd_and_cluster_host, tracked.last_join_request)
        # Otherwise the cluster has no etcd any more, or its runtime directory is gone.
        if store == session.store:
            session.update_etcd_settings(store)
            if store.cookie_file and host != tracked.cluster_host:
                await self._replace_link(session, tracked.last_join_request)
                tracked.cluster_host = host
        if session.link_to_other_daemons is not None:
            await session.link_to_other_daemons.open()

    async def _replace_link(self, session: DaemonEtcdSession, request: JoinRequest) -> None:
        """Reopen the link to other hosts at this host's current address, and announce that address."""
        here = await run_in_daemon_thread(stores.find_advertised_address, request, session.store)
        link = session.link_to_other_daemons = await self._daemon_components.host_link_manager.open_link(
            session.store, here
        )
        for number, local in tuple(session.session_state.local_members.items()):
            if (
                link is not None
                and not local.membership_end_reason
                and local.peer_record.daemon_address != link.address
            ):
                session.apply_event(
                    PeerUpdated(number=number, peer=replace(local.peer_record, daemon_address=link.address))
                )


def _find_etcd_and_cluster_host(request: JoinRequest) -> tuple[ChosenEtcd, ClusterHost | None]:
    stores.update_cluster_files_copy(request)
    return stores.choose_etcd_for_group(request), stores.find_cluster_host(request.environment_tag)
