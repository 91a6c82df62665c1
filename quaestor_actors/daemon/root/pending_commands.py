"""Commands for members that an agent's supervisor has not confirmed yet. If it ends, its successor gets them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from quaestor_actors.actors.messages.agent import Command, CommandMembers
from quaestor_actors.actors.messages.view import MemberView

_RESTARTS = frozenset({Command.RESTART, Command.RESTART_ROLLING, Command.RUN_NOW})


@dataclass(frozen=True, slots=True, kw_only=True)
class _Pending:
    command: CommandMembers
    incarnations: Mapping[str, int]
    """The incarnations of its members when the operator gave the command."""


class PendingCommands:
    """The unconfirmed commands of each supervisor."""

    def __init__(self) -> None:
        """Begin without any."""
        self._pending: dict[str, list[_Pending]] = {}
        self._number = 0

    def add(self, supervisor: str, command: CommandMembers, members: Mapping[str, MemberView]) -> CommandMembers:
        """Remember a command; return it with its number."""
        self._number += 1
        command = replace(command, number=self._number)
        incarnations = {name: members[name].incarnation for name in command.members if name in members}
        self._pending.setdefault(supervisor, []).append(_Pending(command=command, incarnations=incarnations))
        return command

    def acknowledge(self, supervisor: str, number: int) -> None:
        """Forget the commands up to this number."""
        if left := [pending for pending in self._pending.pop(supervisor, ()) if pending.command.number > number]:
            self._pending[supervisor] = left

    def for_successor(self, supervisor: str, members: Mapping[str, MemberView]) -> list[CommandMembers]:
        """Return the commands for a supervisor that has just taken over.

        Args:
            supervisor: its name.
            members: the members as it found them. Members that have been restarted since are not restarted again.
        """
        return [
            replace(pending.command, members=left)
            for pending in self._pending.get(supervisor, ())
            if (left := tuple(name for name in pending.command.members if not _is_done(pending, members.get(name))))
        ]

    def keep_only(self, supervisors: set[str]) -> None:
        """Forget the commands for all other supervisors, which are gone for good."""
        self._pending = {name: pending for name, pending in self._pending.items() if name in supervisors}


def _is_done(pending: _Pending, member: MemberView | None) -> bool:
    if pending.command.command not in _RESTARTS or member is None:
        return False
    return member.incarnation > pending.incarnations.get(member.member, 0)
