"""Keeps the two processes of a member from taking a Unix socket from each other; see `core.member.socket_files`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quaestor_actors.actors.environment import ProcessOperations
from quaestor_actors.adapters.members.unix_sockets import read_settings_text
from quaestor_actors.core.agent.state import AgentState, MemberEventReported
from quaestor_actors.core.member.socket_files import SocketFile, find_lost_socket, find_named_socket
from quaestor_actors.core.member.state import (
    HEALTH_CHECKED_STATES,
    ReplaceRequested,
    SpawnFailed,
    SpawnProcess,
    SupervisedMember,
    strip_successor_suffix,
)
from quaestor_actors.core.spec import AgentSpec


class MemberSockets:
    """The sockets that the members of one agent had when their successors started."""

    def __init__(self, processes: ProcessOperations) -> None:
        """Begin without any knowledge of earlier starts."""
        self._processes = processes
        self._before: dict[str, tuple[int, list[SocketFile]]] = {}
        """The incarnation and the sockets of each member's old process."""

    def check_start(self, effect: SpawnProcess, spec: AgentSpec, group: AgentState) -> SpawnFailed | None:
        """Refuse the start of a successor whose settings name a socket of the old process."""
        name = strip_successor_suffix(effect.member_id)
        if name == effect.member_id or (old := group.members.get(name)) is None:
            return None
        files = self._find_sockets(old)
        if files and (path := find_named_socket(files, read_settings_text(spec))):
            return SpawnFailed(
                incarnation=effect.incarnation, reason=f"socket {path} cannot be shared", must_stop_first=True
            )
        self._before[name] = old.incarnation, [each for each in files if each.needs_care]
        return None

    def list_undecided(self, group: AgentState) -> list[str]:
        """Return the members that `check_survivors` may still restart. Commands wait for them."""
        return [name for name in group.successors if name in self._before and self._before[name][1]]

    def check_survivors(self, ended: Iterable[str], group: AgentState) -> Iterator[MemberEventReported]:
        """Ask to restart each process whose socket has gone with the other process of its member."""
        for member_id in ended:
            name = strip_successor_suffix(member_id)
            other = (group.successors if name == member_id else group.members).get(name)
            incarnation, before = self._before.pop(name, (None, None))
            if other is None or other.state not in HEALTH_CHECKED_STATES or other.has_foreign_process or before == []:
                continue
            if path := find_lost_socket(before, self._find_sockets(other), is_old=other.incarnation == incarnation):
                reason = f"its socket {path} has gone with its other process; maxSurge: 0 avoids that"
                yield MemberEventReported(member_id=other.member_id, fact=ReplaceRequested(reason=reason))

    def _find_sockets(self, member: SupervisedMember) -> list[SocketFile]:
        if member.process is None:
            return []
        return self._processes.find_socket_files({member.process.pid: member.port}).get(member.process.pid, [])
