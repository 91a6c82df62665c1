"""Marks the group members of a cluster as drained while their host is."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.adapters.records.drain_file import DrainRecord, read_drain_file
from quaestor_actors.adapters.records.store_access import build_copy_directory_path
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.peers.join_request import JoinRequest, UnusableMessageError
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.peers.session_state import PeerUpdated
from quaestor_actors.peers import stores
from quaestor_actors.peers.background import run_in_daemon_thread
from quaestor_actors.peers.environment_tag import find_runtime_directory
from quaestor_actors.peers.sessions import SessionPool

POLL_INTERVAL_S = 1.0


class HostDrainFollower:
    """Polls the runtime directory of each cluster that has members in a group."""

    def __init__(self, sessions: SessionPool, loop: TaskSpawner) -> None:
        """Start without any cluster."""
        self._sessions = sessions
        self._loop = loop
        self._connections_by_cluster: dict[Path, set[int]] = {}

    def track_member(self, number: int, request: JoinRequest, peer: PeerRecord) -> PeerRecord:
        """Return the record of a joining member with its cluster and its drain, and keep the drain up to date."""
        if (directory := find_runtime_directory(request.environment_tag)) is None:
            return replace(peer, cluster="")
        if directory not in self._connections_by_cluster:
            self._loop.spawn(self._follow_cluster(directory, request))
        self._connections_by_cluster.setdefault(directory, set()).add(number)
        agent = MemberName.parse(stores.parse_member_name(request.environment_tag)).agent
        return _apply_drain(replace(peer, cluster=directory.name, agent=agent), _read_drain(directory))

    async def _follow_cluster(self, directory: Path, request: JoinRequest) -> None:
        numbers = self._connections_by_cluster[directory]
        while numbers:
            await asyncio.sleep(POLL_INTERVAL_S)
            if build_copy_directory_path(directory).exists():
                # `SessionUpdater` logs this error.
                with suppress(UnusableMessageError):
                    await run_in_daemon_thread(stores.update_cluster_files_copy, request)
            drain = _read_drain(directory)
            numbers &= {number for session in self._sessions for number in session.session_state.local_members}
            for session in self._sessions:
                for number in numbers:
                    local = session.session_state.local_members.get(number)
                    if local is not None and (peer := _apply_drain(local.peer_record, drain)) is not local.peer_record:
                        session.apply_event(PeerUpdated(number=number, peer=peer))
        del self._connections_by_cluster[directory]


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
