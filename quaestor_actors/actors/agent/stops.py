"""Stops an agent's members. A stop ends when the main process, the stop command and all orphans have ended.

`Stops` asks the main process to exit, and keeps the news of that back. `Orphans` then ends what is left: first by the
stop signal, and then by SIGKILL.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.host_watch import ProcessScan
from quaestor_actors.actors.agent.processes import Processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.agent.launch import build_stop_launch
from quaestor_actors.core.agent.state import ToMember
from quaestor_actors.core.member import orphans
from quaestor_actors.core.member.process_tags import MemberProcess, shorten_incarnation
from quaestor_actors.core.member.state import (
    EndOrphans,
    KillProcess,
    Member,
    ProcessExited,
    TerminateProcess,
    to_member_id,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import AgentSpec, StopSignalTarget, StopSpec
from quaestor_actors.core.states import MemberState
from quaestor_actors.errors import SpawnError
from quaestor_actors.util.process_stat import TICKS_PER_S

ORPHAN_KILL_DELAY_S = 3.0
"""From the stop signal to SIGKILL, for the orphans of a failed member, whose next start waits."""


@dataclass(slots=True, eq=False)
class _Cleanup:
    """The end of some processes of one member: those of `incarnations`, and those in `sessions`."""

    member: str
    settings: StopSpec
    incarnations: set[int] = field(default_factory=set)
    adds_orphans: bool = False
    """The next scan adds the incarnations that have no main process."""
    sessions: set[int] = field(default_factory=set)
    kill_at: float = inf
    on_end: Callable[[], None] | None = None
    asked: set[int] = field(default_factory=set)
    """The receivers that have had the stop signal."""
    killed: set[ProcessId] = field(default_factory=set)
    watched: dict[ProcessId, WatchedProcess] = field(default_factory=dict)
    needs_scan: bool = True


@dataclass(slots=True, eq=False)
class _Stop:
    main: ProcessId
    spec: AgentSpec
    """That of the process itself, because a newer one may describe another program."""
    cleanup: _Cleanup
    watched: WatchedProcess | None
    """None if the main process has ended under an earlier supervisor."""
    command: WatchedProcess | None = None
    has_main_ended: bool = False


class Stops:
    def __init__(self, agent: AgentContext, processes: Processes, orphans: Orphans) -> None:
        self._agent, self._processes, self._orphans, self._system = agent, processes, orphans, agent.env.processes
        self._stops: dict[ProcessId, _Stop] = {}
        self._commands: dict[WatchedProcess, None] = {}
        self._with_news: dict[_Stop, None] = {}
        self._resumed_and_ended: set[ProcessId] = set()

    def terminate(self, effect: TerminateProcess) -> None:
        """Run the stop command. Without one, or if it fails, send the stop signal."""
        member = self._agent.state.find_process(effect.member_id)
        main = self._processes.find(effect.member_id, effect.process)
        if member is None or main is None or effect.process in self._stops:
            return
        stop = self._add(member, effect.process, main)
        if member.should_run:
            stop.cleanup.sessions |= self._find_service_sessions(stop, member)
        if member.is_stuck:
            # If the child that a call waits for ended first, the call would answer with half of its work.
            stop.cleanup.settings = replace(stop.cleanup.settings, signal_target=StopSignalTarget.MAIN.value)
        self._processes.hold_exit(effect.process, partial(self._on_main_ended, stop))
        # A suspended process would not answer the command.
        if stop.spec.stop.command and not self._system.is_stopped(effect.process.pid):
            self._start_command(stop, member)
        else:
            self._send_signal(stop, main)

    def kill(self, effect: KillProcess) -> None:
        """Kill a member's process group, and all else that its stop has waited for."""
        if (stop := self._stops.get(effect.process)) is not None:
            self._include_other_sessions(stop)
            self._orphans.kill(stop.cleanup)
            self._end(effect.process)
        self._processes.kill(effect.member_id, effect.process)

    def end_orphans(self, effect: EndOrphans) -> None:
        spec, member = self._agent.plan.spec, self._agent.state.find_process(effect.member_id)
        time_s = ORPHAN_KILL_DELAY_S if member and member.should_run else self._agent.rules.shutdown_deadline_s
        kill_at = self._agent.env.clock() + (0.0 if effect.force else time_s)
        only = set() if effect.incarnation is None else {effect.incarnation}
        cleanup = _Cleanup(to_member_id(effect.member_id), spec.stop, only, adds_orphans=not only, kill_at=kill_at)
        self._orphans.begin(cleanup, is_urgent=spec.never_run_twice)

    def resume(self, member: Member) -> bool:
        """End the rest of a member whose main process has ended unseen.

        Return whether that continues a stop. If so, `take_exits` reports its end.
        """
        name, main = to_member_id(member.member_id), member.process
        if main is None or member.foreign or self._processes.find(member.member_id, main):
            return False
        if member.state is not MemberState.STOPPING:
            kill_at = self._agent.env.clock() + self._agent.rules.shutdown_deadline_s
            self._orphans.begin(_Cleanup(name, self._agent.plan.spec.stop, sessions={main.pid}, kill_at=kill_at))
            return False
        stop = self._add(member, main, None)
        settings, found = stop.spec.stop, self._orphans.scan(name)
        # What has begun since the stop has, such as the stop command, is part of it and gets no signal.
        late = [each for each in found if settings.command and each.process.start_ticks >= member.since * TICKS_PER_S]
        stop.cleanup.sessions.update(each.session for each in late)
        stop.cleanup.asked.update(orphans.choose_unasked(late, (), settings.signal_target))
        if settings.signal_target == StopSignalTarget.GROUP and not settings.command:
            stop.cleanup.asked.add(main.pid)
        self._include_other_sessions(stop)
        self._orphans.begin(stop.cleanup)
        return True

    def take_exits(self) -> list[ToMember]:
        ended, self._resumed_and_ended = self._resumed_and_ended, set()
        members = [each for each in self._agent.state.all_processes if each.process in ended] if ended else []
        reason = "its process ended while no supervisor watched it"
        return [ToMember(each.member_id, ProcessExited(each.incarnation, reason)) for each in members]

    def begin_cleanups(self) -> bool:
        """Turn to the orphans of the members whose main process and command have ended. Return whether any had."""
        ended = [each for each in self._with_news if each.has_main_ended and each.command is None]
        self._with_news.clear()
        for stop in ended:
            self._include_other_sessions(stop)
            self._orphans.begin(stop.cleanup)
        return bool(ended)

    def close(self) -> None:
        """The stop commands are tagged, so the next supervisor waits for them."""
        for each in self._commands:
            self._agent.unwatch(each.pidfd)
            self._system.forget(each)
        self._commands.clear()
        self._stops.clear()

    def _add(self, member: Member, main: ProcessId, watched: WatchedProcess | None) -> _Stop:
        name, spec = to_member_id(member.member_id), self._agent.find_spec(member)
        sessions = {main.pid} if watched is None else {main.pid, watched.group}
        cleanup = _Cleanup(name, spec.stop, sessions=sessions, on_end=partial(self._end, main))
        self._stops[main] = _Stop(main, spec, cleanup, watched)
        return self._stops[main]

    def _find_service_sessions(self, stop: _Stop, member: Member) -> set[int]:
        """Return the other sessions in which the service runs. If they stayed, a restart would replace nothing."""
        found = [each for each in self._scan(stop) if each.incarnation == shorten_incarnation(member.incarnation)]
        others = {each.process.pid: each.session for each in found if each.session not in stop.cleanup.sessions}
        sessions = orphans.find_wrapped_sessions(found)
        if others and stop.spec.ports and member.port is not None:
            holder = self._agent.env.ports.holder_of(member.port, host_name=stop.spec.host_name)
            sessions.update(session for pid, session in others.items() if pid == holder.pid)
        return sessions

    def _scan(self, stop: _Stop) -> Sequence[MemberProcess]:
        """Return a member's processes, but spare the scan if the main process has no children."""
        return self._orphans.scan(stop.cleanup.member) if self._system.list_children(stop.main.pid) else ()

    def _include_other_sessions(self, stop: _Stop) -> None:
        """Let a stop end the children in sessions of their own, unless they may outlive a restart."""
        name, spec, state = stop.cleanup.member, stop.spec, self._agent.state
        for each in filter(None, (state.members.get(name), state.successors.get(name))):
            may_be_at_fault = each.is_stuck or (each.due is not None and spec.recycling.memory_bytes)
            if each.process == stop.main and (spec.runs_each_member_once or may_be_at_fault or not each.should_run):
                stop.cleanup.incarnations.add(each.incarnation)
                stop.cleanup.adds_orphans = each.member_id == name

    def _on_main_ended(self, stop: _Stop) -> None:
        stop.has_main_ended, self._with_news[stop] = True, None

    def _end(self, main: ProcessId) -> None:
        if (stop := self._stops.pop(main, None)) is None:
            return
        self._with_news.pop(stop, None)
        if stop.watched is None:
            self._resumed_and_ended.add(main)
        else:
            self._processes.release_exit(stop.cleanup.member, main)

    def _send_signal(self, stop: _Stop, main: WatchedProcess) -> None:
        cleanup = stop.cleanup
        if cleanup.settings.signal_target == StopSignalTarget.GROUP:
            if first := orphans.split_pipeline(self._scan(stop), main.group, stop.main.pid):
                cleanup.settings = replace(cleanup.settings, signal_target=StopSignalTarget.MAIN.value)
                self._orphans.terminate(cleanup, first)
                return
            cleanup.asked.add(main.group)
        self._processes.send_stop_signal(main, cleanup.settings)

    def _start_command(self, stop: _Stop, member: Member) -> None:
        agent, name, port = self._agent, stop.cleanup.member, member.port
        number = MemberName.parse(name).number
        launch = build_stop_launch(stop.spec.stop.command, stop.spec, number, port=port, pid=stop.main.pid)
        tag, log = agent.tag_process(name, member.incarnation, port), self._processes.logs.get_output_path(name)
        try:
            command = self._system.spawn(launch, member=tag, port=port, environment=agent.environment, log_path=log)
        except SpawnError as error:
            self._fall_back_on_signal(stop, f"cannot be run: {str(error).replace('executablePath', 'stopCommand')}")
            return
        stop.command, self._commands[command] = command, None
        stop.cleanup.sessions.add(command.process.pid)
        agent.watch(command.pidfd, partial(self._on_command_ended, stop, command))

    def _on_command_ended(self, stop: _Stop, command: WatchedProcess) -> None:
        del self._commands[command]
        self._agent.unwatch(command.pidfd)
        ending, stop.command = self._system.reap(command, ends_group=False), None
        if stop.main in self._stops:
            self._with_news[stop] = None
            if not ending.normal and not stop.has_main_ended:
                self._fall_back_on_signal(stop, ending.reason)

    def _fall_back_on_signal(self, stop: _Stop, failure: str) -> None:
        reason = f"{self._agent.specs.mask_secrets(failure)}; it gets {stop.spec.stop.signal} instead"
        self._agent.events.record_member(stop.cleanup.member, "stop command failed", reason, pid=stop.main.pid)
        if stop.watched is not None:
            self._send_signal(stop, stop.watched)


class Orphans:
    def __init__(self, agent: AgentContext, processes: Processes) -> None:
        self._agent, self._processes, self._system = agent, processes, agent.env.processes
        self._scan = agent.get_shared_part(ProcessScan)
        self._cleanups: dict[_Cleanup, None] = {}

    @property
    def are_gone(self) -> bool:
        return not self._cleanups

    @property
    def are_ending(self) -> bool:
        """A cleanup that has found no processes yet does not count."""
        return any(each.watched or each.asked or each.killed for each in self._cleanups)

    def scan(self, member: str) -> Sequence[MemberProcess]:
        return self._scan.find(self._agent.tag(member))

    def begin(self, cleanup: _Cleanup, *, is_urgent: bool = False) -> None:
        """Unless it is urgent, it begins with the next `advance`."""
        self._cleanups[cleanup] = None
        if is_urgent:
            self._take_step(cleanup)

    def end_for_start(self, member: str, settings: StopSpec) -> ProcessId | None:
        """End all that earlier processes of a member have left, and return one of them that still runs."""
        if not any(each.member == member and each.watched for each in self._cleanups):
            for each in [each for each in self._cleanups if each.member == member]:
                self._take_step(each)
        if not any(each.member == member for each in self._cleanups):
            kill_at = self._agent.env.clock() + ORPHAN_KILL_DELAY_S
            self.begin(_Cleanup(member, settings, adds_orphans=True, kill_at=kill_at), is_urgent=True)
        self._schedule()
        return next((process for each in self._cleanups if each.member == member for process in each.watched), None)

    def advance(self) -> None:
        """Take the steps that are due, or set a timer if it is too early for a scan."""
        now = self._agent.env.clock()
        for each in [each for each in self._cleanups if each.needs_scan or (each.kill_at <= now and not each.killed)]:
            if each in self._cleanups and self._scan.is_due():
                self._take_step(each)
        self._schedule()

    def terminate(self, cleanup: _Cleanup, due: Sequence[MemberProcess]) -> None:
        """Send the stop signal to those that have not had it."""
        number, target = signal.Signals[cleanup.settings.signal], cleanup.settings.signal_target
        for receiver, each in orphans.choose_unasked(due, cleanup.asked, target).items():
            cleanup.asked.add(receiver)
            if (watched := self._system.watch(each.process)) is not None:
                self._agent.log.info("%s has %s running: ending it, too", cleanup.member, each.process)
                with suppress(PermissionError):
                    self._system.send_stop_signal(replace(watched, other_group=each.group), number, target)
                self._system.forget(watched)

    def kill(self, cleanup: _Cleanup) -> None:
        cleanup.kill_at = -inf
        self.begin(cleanup, is_urgent=True)

    def kill_unawaited(self) -> None:
        """Nobody will wait for them after the supervisor's end. A stop goes on by itself."""
        for each in [each for each in self._cleanups if each.on_end is None]:
            self.kill(each)

    def close(self) -> None:
        for each in self._cleanups:
            for process in list(each.watched):
                self._unwatch(each, process)
        self._cleanups.clear()

    def _schedule(self) -> None:
        now = self._agent.env.clock()
        times = (now if each.needs_scan else inf if each.killed else each.kill_at for each in self._cleanups)
        at = max(min(times, default=inf), self._scan.next_at)
        self._agent.call_at(self._on_step_due, None if at == inf else at)

    def _on_step_due(self) -> None:
        # Each round of events calls `advance`, and then acts on what has ended.
        self._agent.apply_events()

    def _take_step(self, cleanup: _Cleanup) -> None:
        """Signal the processes whose turn it is, and watch them; or end the cleanup if none is left."""
        scanned = self._find(cleanup)
        found = [each for each in scanned if self._system.start_ticks(each.process.pid) == each.process.start_ticks]
        is_late = self._agent.env.clock() >= cleanup.kill_at
        chosen = found if is_late else orphans.select_next(found)
        due = [each for each in chosen if self._watch(cleanup, each.process)]
        # A process that has ended since the scan may have started another.
        cleanup.needs_scan = len(found) < len(scanned) or len(due) < len(chosen)
        if not is_late:
            self.terminate(cleanup, due)
        elif alive := [each for each in due if each.process not in cleanup.killed]:
            self._kill(cleanup, alive)
        if not cleanup.watched and not cleanup.needs_scan:
            del self._cleanups[cleanup]
            if cleanup.on_end is not None:
                cleanup.on_end()

    def _find(self, cleanup: _Cleanup) -> list[MemberProcess]:
        found = self.scan(cleanup.member)
        if cleanup.adds_orphans:
            cleanup.adds_orphans = False
            running = map(shorten_incarnation, self._processes.list_incarnations(cleanup.member))
            cleanup.incarnations |= {each.incarnation for each in found}.difference(running)
        incarnations = set(map(shorten_incarnation, cleanup.incarnations))
        return [each for each in found if each.incarnation in incarnations or each.session in cleanup.sessions]

    def _kill(self, cleanup: _Cleanup, due: Sequence[MemberProcess]) -> None:
        reason = f"SIGKILL for {orphans.name_processes(due)}, which had not ended"
        self._agent.events.record_member(cleanup.member, "killed", reason)
        for each in due:
            cleanup.killed.add(each.process)
            try:
                self._system.kill(cleanup.watched[each.process])
            except PermissionError:
                self._agent.log.warning("this user may not end %s of %s", each.process, cleanup.member)
                self._unwatch(cleanup, each.process)

    def _watch(self, cleanup: _Cleanup, process: ProcessId) -> bool:
        """Return whether the process still runs."""
        if process not in cleanup.watched and (watched := self._system.watch(process)) is not None:
            cleanup.watched[process] = watched
            self._agent.watch(watched.pidfd, partial(self._on_ended, cleanup, process))
        return process in cleanup.watched

    def _unwatch(self, cleanup: _Cleanup, process: ProcessId) -> None:
        watched = cleanup.watched.pop(process)
        self._agent.unwatch(watched.pidfd)
        self._system.forget(watched)

    def _on_ended(self, cleanup: _Cleanup, process: ProcessId) -> None:
        self._unwatch(cleanup, process)
        cleanup.needs_scan = True
        self._agent.apply_events()
