"""Stops an agent's members. A stop ends when the main process, the stop command and the other processes have ended."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.member_orphans import ORPHAN_SIGKILL_DELAY_S, Cleanup, OrphanCleaner
from quaestor_actors.actors.agent.member_processes import MemberProcesses
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.agent.state import AgentState, MemberEventReported
from quaestor_actors.core.agent.stop_command import build_stop_command_launch
from quaestor_actors.core.member import leftovers
from quaestor_actors.core.member.process_tags import MemberProcess, shorten_incarnation
from quaestor_actors.core.member.state import (
    EndOrphans,
    KillProcess,
    ProcessExited,
    SupervisedMember,
    TerminateProcess,
    strip_successor_suffix,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import AgentSpec, StopSignalTarget
from quaestor_actors.core.states import MemberState
from quaestor_actors.errors import SpawnError
from quaestor_actors.util.process_stat import TICKS_PER_S


@dataclass(slots=True, kw_only=True, eq=False)
class _Stop:
    """A main process that has been asked to exit."""

    main: ProcessId
    spec: AgentSpec
    cleanup: Cleanup
    watched: WatchedProcess | None
    """The main process, or None if it has ended under an earlier supervisor."""
    command: WatchedProcess | None = None
    has_main_ended: bool = False


class MemberStopper:
    """Asks the members of one agent to exit, and keeps the news of each exit back until nothing is left."""

    def __init__(self, agent: AgentContext, processes: MemberProcesses, orphans: OrphanCleaner) -> None:
        self._agent, self._processes, self._orphans = agent, processes, orphans
        self._stops: dict[ProcessId, _Stop] = {}
        self._commands: dict[WatchedProcess, None] = {}
        self._stops_with_news: dict[_Stop, None] = {}
        self._ended_resumed_stops: set[ProcessId] = set()

    def ask_to_exit(self, effect: TerminateProcess, group: AgentState) -> None:
        """Run the stop command for a member's process. Without one, or if it fails, send the stop signal.

        A process that a change replaces stops in the way of its own configuration, because the new one may describe
        another program.
        """
        member, main = (
            group.find_process(effect.member_id),
            self._processes.find(effect.member_id, effect.process),
        )
        if member is None or main is None or effect.process in self._stops:
            return
        stop = self._add_stop(member, effect.process, main, group)
        if member.should_run:
            stop.cleanup.sessions |= self._find_service_sessions(stop, member)
        self._processes.hold_exit(effect.process, partial(self._on_main_ended, stop))
        # A suspended process would not answer the command.
        if stop.spec.stop.command and not self._agent.env.processes.is_stopped(effect.process.pid):
            self._start_command(stop, member)
        else:
            self._send_signal(stop, main)

    def kill(self, effect: KillProcess, group: AgentState) -> None:
        """Kill a member's process group, and all else that its stop has waited for."""
        if (stop := self._stops.get(effect.process)) is not None:
            self._include_other_sessions(stop, group)
            self._orphans.kill(stop.cleanup)
            self._end_stop(effect.process)
        self._processes.kill(effect.member_id, effect.process)

    def end_orphans(self, effect: EndOrphans, group: AgentState) -> None:
        """End what the ended processes of a member have left. If it must never run twice, that begins at once."""
        plan, member = self._agent.plan, group.find_process(effect.member_id)
        time_s = ORPHAN_SIGKILL_DELAY_S if member and member.should_run else plan.member_rules.shutdown_deadline_s
        cleanup = Cleanup(
            member=strip_successor_suffix(effect.member_id),
            settings=plan.spec.stop,
            incarnations=set() if effect.incarnation is None else {effect.incarnation},
            adds_orphans=effect.incarnation is None,
            kill_at=self._agent.env.clock() + (0.0 if effect.force else time_s),
        )
        self._orphans.begin(cleanup, is_urgent=plan.spec.never_run_twice)

    def resume(self, member: SupervisedMember, main: ProcessId, group: AgentState) -> bool:
        """End the rest of a member whose main process no supervisor has seen end; return if that continues a stop.

        If so, `take_exits` reports its end.
        """
        name = strip_successor_suffix(member.member_id)
        if member.state is not MemberState.STOPPING:
            plan = self._agent.plan
            kill_at = self._agent.env.clock() + plan.member_rules.shutdown_deadline_s
            self._orphans.begin(Cleanup(member=name, settings=plan.spec.stop, sessions={main.pid}, kill_at=kill_at))
            return False
        stop = self._add_stop(member, main, None, group)
        settings = stop.spec.stop
        # What has begun since the stop has, such as the stop command, is part of it and gets no signal.
        found = self._orphans.list_processes(name)
        late = [each for each in found if settings.command and each.process.start_ticks >= member.since * TICKS_PER_S]
        stop.cleanup.sessions.update(each.session for each in late)
        stop.cleanup.asked.update(leftovers.choose_unasked(late, (), settings.signal_target))
        if settings.signal_target == StopSignalTarget.GROUP and not settings.command:
            stop.cleanup.asked.add(main.pid)
        self._include_other_sessions(stop, group)
        self._orphans.begin(stop.cleanup)
        return True

    def take_exits(self, group: AgentState) -> list[MemberEventReported]:
        """Return the ends of the stops that `resume` has continued."""
        ended, self._ended_resumed_stops = self._ended_resumed_stops, set()
        reason = "its process ended while no supervisor watched it"
        return [
            MemberEventReported(
                member_id=each.member_id, fact=ProcessExited(incarnation=each.incarnation, reason=reason)
            )
            for each in (group.all_processes if ended else ())
            if each.process in ended
        ]

    def begin_cleanups(self, group: AgentState) -> bool:
        """Turn to the other processes of the members whose main process and command have ended; return if any had."""
        ended = [each for each in self._stops_with_news if each.has_main_ended and each.command is None]
        self._stops_with_news.clear()
        for stop in ended:
            self._include_other_sessions(stop, group)
            self._orphans.begin(stop.cleanup)
        return bool(ended)

    def release_all(self) -> None:
        """Stop watching the stop commands. They are tagged, so the next supervisor waits for them."""
        for each in self._commands:
            self._agent.unwatch(each.pidfd)
            self._agent.env.processes.forget(each)
        self._commands.clear()
        self._stops.clear()

    def _add_stop(
        self, member: SupervisedMember, main: ProcessId, watched: WatchedProcess | None, group: AgentState
    ) -> _Stop:
        spec = self._agent.specs.select_running_member_spec(member, group)
        cleanup = Cleanup(
            member=strip_successor_suffix(member.member_id),
            settings=spec.stop,
            sessions={main.pid} if watched is None else {main.pid, watched.group},
            on_end=partial(self._end_stop, main),
        )
        self._stops[main] = _Stop(main=main, spec=spec, cleanup=cleanup, watched=watched)
        return self._stops[main]

    def _find_service_sessions(self, stop: _Stop, member: SupervisedMember) -> set[int]:
        """Return the other sessions in which the service runs. If they stayed, a restart would replace nothing."""
        found = self._list_if_wrapper(stop)
        found = [each for each in found if each.incarnation == shorten_incarnation(member.incarnation)]
        others = {each.process.pid: each.session for each in found if each.session not in stop.cleanup.sessions}
        sessions = leftovers.find_wrapped_sessions(found)
        if others and stop.spec.ports and member.port is not None:
            holder = self._agent.env.ports.holder_of(member.port, host_name=stop.spec.host_name)
            sessions.update(session for pid, session in others.items() if pid == holder.pid)
        return sessions

    def _list_if_wrapper(self, stop: _Stop) -> Sequence[MemberProcess]:
        """Return a member's processes, but spare the scan if the main process has no children."""
        has_children = self._agent.env.processes.list_children(stop.main.pid)
        return self._orphans.list_processes(stop.cleanup.member) if has_children else ()

    def _include_other_sessions(self, stop: _Stop, group: AgentState) -> None:
        """Let a stop end the children in sessions of their own, unless they may outlive a restart."""
        name, spec = stop.cleanup.member, stop.spec
        for each in filter(None, (group.members.get(name), group.successors.get(name))):
            is_too_large = each.due is not None and spec.recycling.memory_bytes
            if each.process == stop.main and (spec.runs_each_member_once or is_too_large or not each.should_run):
                stop.cleanup.incarnations.add(each.incarnation)
                stop.cleanup.adds_orphans = each.member_id == name

    def _on_main_ended(self, stop: _Stop) -> None:
        stop.has_main_ended, self._stops_with_news[stop] = True, None

    def _end_stop(self, main: ProcessId) -> None:
        if (stop := self._stops.pop(main, None)) is None:
            return
        self._stops_with_news.pop(stop, None)
        if stop.watched is None:
            self._ended_resumed_stops.add(main)
        else:
            self._processes.release_exit(stop.cleanup.member, main)

    def _send_signal(self, stop: _Stop, main: WatchedProcess) -> None:
        cleanup = stop.cleanup
        if cleanup.settings.signal_target == StopSignalTarget.GROUP:
            if first := leftovers.split_pipeline(self._list_if_wrapper(stop), main.group, stop.main.pid):
                cleanup.settings = replace(cleanup.settings, signal_target=StopSignalTarget.MAIN.value)
                self._orphans.ask_to_exit(cleanup, first)
                return
            cleanup.asked.add(main.group)
        self._processes.send_stop_signal(main, cleanup.settings)

    def _start_command(self, stop: _Stop, member: SupervisedMember) -> None:
        number, pid = MemberName.parse(stop.cleanup.member).number, stop.main.pid
        launch = build_stop_command_launch(stop.spec.stop.command, stop.spec, number, port=member.port, pid=pid)
        try:
            command = stop.command = self._processes.spawn_command(launch, member)
        except SpawnError as error:
            self._fall_back_on_signal(stop, f"cannot be run: {str(error).replace('executablePath', 'stopCommand')}")
            return
        self._commands[command] = None
        stop.cleanup.sessions.add(command.process.pid)
        self._agent.watch(command.pidfd, partial(self._on_command_ended, stop, command))

    def _on_command_ended(self, stop: _Stop, command: WatchedProcess) -> None:
        del self._commands[command]
        self._agent.unwatch(command.pidfd)
        ending, stop.command = self._agent.env.processes.reap(command, ends_group=False), None
        if stop.main not in self._stops:
            return
        self._stops_with_news[stop] = None
        if not ending.normal and not stop.has_main_ended:
            self._fall_back_on_signal(stop, ending.reason)

    def _fall_back_on_signal(self, stop: _Stop, failure: str) -> None:
        reason = f"{self._agent.specs.mask_secrets(failure)}; it gets {stop.spec.stop.signal} instead"
        self._agent.events.write_member_event(stop.cleanup.member, "stop command failed", reason, pid=stop.main.pid)
        if stop.watched is not None:
            self._send_signal(stop, stop.watched)
