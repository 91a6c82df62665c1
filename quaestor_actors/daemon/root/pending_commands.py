"""Keeps operator commands until a supervisor confirms them, to resend them if the supervisor restarts."""

from __future__ import annotations

from collections.abc import Container, Mapping
from dataclasses import replace

from quaestor_actors.actors.messages.agent import MemberCommand, MemberCommandMessage
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.util.data_classes import dataclass

_RESTART_COMMANDS = frozenset({MemberCommand.RESTART, MemberCommand.RESTART_ROLLING, MemberCommand.RUN_NOW})


@dataclass(frozen=True, slots=True, kw_only=True)
class _PendingCommand:
    command_message: MemberCommandMessage
    member_incarnations_when_issued: Mapping[str, int]
    """The incarnation of each of the command's members at the time when the operator gave the command."""


class PendingCommands:
    """The operator commands that each agent's supervisor has not confirmed yet."""

    def __init__(self) -> None:
        """Create an empty collection of pending commands."""
        self._commands_by_supervisor: dict[str, list[_PendingCommand]] = {}
        self._last_command_number = 0

    def add(
        self, supervisor: str, command: MemberCommandMessage, members: Mapping[str, MemberView]
    ) -> MemberCommandMessage:
        """Store a command until its supervisor confirms it, and return it with its sequence number set."""
        self._last_command_number += 1
        command = replace(command, number=self._last_command_number)
        incarnations = {name: members[name].incarnation for name in command.members if name in members}
        self._commands_by_supervisor.setdefault(supervisor, []).append(
            _PendingCommand(command_message=command, member_incarnations_when_issued=incarnations)
        )
        return command

    def acknowledge(self, supervisor: str, number: int) -> None:
        """Drop a supervisor's pending commands up to the sequence number that it has confirmed."""
        if left := [
            pending
            for pending in self._commands_by_supervisor.pop(supervisor, ())
            if pending.command_message.number > number
        ]:
            self._commands_by_supervisor[supervisor] = left

    def is_waiting_for(self, supervisor: str) -> bool:
        """Return whether a supervisor has yet to confirm a command."""
        return supervisor in self._commands_by_supervisor

    def list_commands_to_resend(self, supervisor: str, members: Mapping[str, MemberView]) -> list[MemberCommandMessage]:
        """Return the unconfirmed commands for a supervisor that has just replaced another, and drop finished ones.

        Args:
            supervisor: its name.
            members: the members as it found them. Members that have been restarted since are not restarted again.
        """
        commands = []
        for pending in self._commands_by_supervisor.pop(supervisor, ()):
            names = pending.command_message.members
            if left := tuple(name for name in names if not _is_restart_already_done(pending, members.get(name))):
                self._commands_by_supervisor.setdefault(supervisor, []).append(pending)
                commands.append(replace(pending.command_message, members=left))
        return commands

    def drop_commands_of_removed_supervisors(self, supervisors: Container[str]) -> None:
        """Drop the pending commands of all supervisors except the given ones, as the others are gone for good."""
        self._commands_by_supervisor = {
            name: pending for name, pending in self._commands_by_supervisor.items() if name in supervisors
        }


def _is_restart_already_done(pending: _PendingCommand, member: MemberView | None) -> bool:
    if pending.command_message.command not in _RESTART_COMMANDS or member is None:
        return False
    return member.incarnation > pending.member_incarnations_when_issued.get(member.member, 0)
