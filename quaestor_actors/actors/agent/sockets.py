"""Keeps the two processes of a member from taking a Unix socket from each other; see `core.member.socket_files`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.adapters.members.sockets import read_settings_text
from quaestor_actors.core.agent.state import ToMember
from quaestor_actors.core.member.socket_files import SocketFile, find_lost_socket, find_named_socket
from quaestor_actors.core.member.state import (
    CHECKED_STATES,
    Member,
    ReplaceRequested,
    SpawnFailed,
    SpawnProcess,
    to_member_id,
)
from quaestor_actors.core.spec import AgentSpec


class Sockets:
    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._before: dict[str, tuple[int, list[SocketFile]]] = {}
        """The incarnation and the sockets that each member had when its successor started."""

    def check_start(self, effect: SpawnProcess, spec: AgentSpec) -> SpawnFailed | None:
        """Refuse the start of a successor whose settings name a socket of the old process."""
        name = to_member_id(effect.member_id)
        if name == effect.member_id or (old := self._agent.state.members.get(name)) is None:
            return None
        files = self._find(old)
        if files and (path := find_named_socket(files, read_settings_text(spec))):
            return SpawnFailed(effect.incarnation, f"socket {path} cannot be shared", must_stop_first=True)
        self._before[name] = old.incarnation, [each for each in files if each.needs_care]
        return None

    def list_undecided(self) -> list[str]:
        """Return the members that `check_survivors` may still restart. Commands wait for them."""
        return [name for name in self._agent.state.successors if name in self._before and self._before[name][1]]

    def check_survivors(self, exits: Iterable[ToMember]) -> Iterator[ToMember]:
        """Ask to restart each process whose socket has gone with the other process of its member."""
        state = self._agent.state
        for ended in exits:
            name = to_member_id(ended.member_id)
            other = (state.successors if name == ended.member_id else state.members).get(name)
            incarnation, before = self._before.pop(name, (None, None))
            if other is None or other.state not in CHECKED_STATES or other.foreign or before == []:
                continue
            if path := find_lost_socket(before, self._find(other), is_old=other.incarnation == incarnation):
                reason = f"its socket {path} has gone with its other process; maxSurge: 0 avoids that"
                yield ToMember(other.member_id, ReplaceRequested(reason))

    def _find(self, member: Member) -> list[SocketFile]:
        if member.process is None:
            return []
        pid = member.process.pid
        return self._agent.env.processes.find_socket_files({pid: member.port}).get(pid, [])
