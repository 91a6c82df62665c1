"""Asks an agent's members to exit, by their stop signal or their stop command."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from quaestor_actors.actors.agent.member_orphans import OrphanCleaner
from quaestor_actors.actors.agent.member_processes import MemberProcesses
from quaestor_actors.actors.agent.specifications import AgentSpecifications
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.agent.stop_command import build_stop_command_launch
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.member.state import TerminateProcess, strip_successor_suffix
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import StopSpec
from quaestor_actors.errors import SpawnError


@dataclass(slots=True)
class _StopCommand:
    """A running stop command."""

    watched: WatchedProcess
    stop: TerminateProcess
    settings: StopSpec
    has_member_ended: bool = False


class MemberStopper:
    """Asks the members of one agent to exit, and watches their stop commands."""

    def __init__(
        self,
        owner: CarriedActor,
        specs: AgentSpecifications,
        processes: MemberProcesses,
        orphans: OrphanCleaner,
        ring: EventRecorder,
    ) -> None:
        self._supervisor = owner
        self._agent_specs = specs
        self._processes = processes
        self._orphan_cleaner = orphans
        self._event_recorder = ring
        self._commands: list[_StopCommand] = []

    def ask_to_exit(self, stop: TerminateProcess, group: AgentState) -> None:
        """Run the stop command for a member's process. Without one, or if it fails, send the stop signal.

        A process that a change replaces stops in the way of its own configuration, because the new one may describe
        another program.
        """
        member = group.find_process(stop.member_id)
        spec = (
            self._agent_specs.plan.spec
            if member is None
            else self._agent_specs.select_running_member_spec(member, group)
        )
        # A suspended process would not answer the command.
        if not spec.stop.command or member is None or self._supervisor.env.processes.is_stopped(stop.process.pid):
            self._processes.send_stop_signal(stop.member_id, stop.process, spec.stop)
            return
        number = MemberName.parse(strip_successor_suffix(stop.member_id)).number
        launch = build_stop_command_launch(spec.stop.command, spec, number, port=member.port, pid=stop.process.pid)
        try:
            command = _StopCommand(self._processes.spawn_command(launch, member), stop, spec.stop)
        except SpawnError as error:
            self._fall_back_on_signal(
                stop, spec.stop, f"cannot be run: {str(error).replace('executablePath', 'stopCommand')}"
            )
            return
        self._commands.append(command)
        self._supervisor.watch(command.watched.pidfd, partial(self._on_command_ended, command))

    def limit_commands_of_ended_members(self) -> None:
        """Give the stop commands whose members have ended the time of an orphan, and then kill them.

        A command that came later could stop the member's next process.
        """
        for each in self._commands:
            if not each.has_member_ended and not self._processes.is_running(each.stop.process):
                each.has_member_ended = True
                self._orphan_cleaner.end_orphan(strip_successor_suffix(each.stop.member_id), each.watched.process, None)

    def release_all(self) -> None:
        """Stop watching the stop commands. They are tagged, so the next supervisor ends those that hang."""
        for each in self._commands:
            self._supervisor.unwatch(each.watched.pidfd)
            self._supervisor.env.processes.forget(each.watched)
        self._commands.clear()

    def _on_command_ended(self, command: _StopCommand) -> None:
        self._commands.remove(command)
        self._supervisor.unwatch(command.watched.pidfd)
        ending = self._supervisor.env.processes.reap(command.watched)
        if not ending.normal and self._processes.is_running(command.stop.process):
            self._fall_back_on_signal(command.stop, command.settings, ending.reason)

    def _fall_back_on_signal(self, stop: TerminateProcess, settings: StopSpec, failure: str) -> None:
        event = Event(
            at=self._event_recorder.now,
            kind=EventKind.MEMBER,
            subject=strip_successor_suffix(stop.member_id),
            before=None,
            after="stop command failed",
            reason=f"{self._agent_specs.mask_secrets(failure)}; it gets {settings.signal} instead",
            pid=stop.process.pid,
        )
        self._event_recorder.write([event])
        self._processes.send_stop_signal(stop.member_id, stop.process, settings)
