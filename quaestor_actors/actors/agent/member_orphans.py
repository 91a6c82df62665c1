"""Ends what is left of an agent's members after their main processes: first by the stop signal, then by SIGKILL."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.member_processes import MemberProcesses
from quaestor_actors.actors.agent.process_scan import ProcessScan
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.member import leftovers
from quaestor_actors.core.member.process_tags import MemberProcess, shorten_incarnation
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import StopSpec

ORPHAN_SIGKILL_DELAY_S = 3.0
"""The seconds between the stop signal and SIGKILL for the orphans of a failed member, whose next start waits."""


@dataclass(slots=True, kw_only=True, eq=False)
class Cleanup:
    """The end of some processes of one member: those of `incarnations`, and those in `sessions`."""

    member: str
    settings: StopSpec
    incarnations: set[int] = field(default_factory=set)
    adds_orphans: bool = False
    """Whether the next scan adds the incarnations that have no main process."""
    sessions: set[int] = field(default_factory=set)
    kill_at: float = inf
    on_end: Callable[[], None] | None = None
    asked: set[int] = field(default_factory=set)
    """The receivers that have had the stop signal."""
    killed: set[ProcessId] = field(default_factory=set)
    watched: dict[ProcessId, WatchedProcess] = field(default_factory=dict)
    needs_scan: bool = True


class OrphanCleaner:
    """Carries out the cleanups of one agent."""

    def __init__(self, agent: AgentContext, processes: MemberProcesses) -> None:
        self._agent, self._processes = agent, processes
        self._system = agent.env.processes
        self._scan = agent.get_shared_part(ProcessScan)
        self._cleanups: dict[Cleanup, None] = {}

    @property
    def are_all_orphans_gone(self) -> bool:
        """Whether all cleanups have ended."""
        return not self._cleanups

    @property
    def has_ending_orphans(self) -> bool:
        """Whether any cleanup has found processes."""
        return any(each.watched or each.asked or each.killed for each in self._cleanups)

    def list_processes(self, member: str) -> Sequence[MemberProcess]:
        """Return the live processes of all incarnations of a member."""
        return self._scan.find_processes(f"{self._agent.tag} {member}")

    def begin(self, cleanup: Cleanup, *, is_urgent: bool = False) -> None:
        """Take on a cleanup. Unless it is urgent, it begins with the next `advance`."""
        self._cleanups[cleanup] = None
        if is_urgent:
            self._take_step(cleanup)

    def end_orphans_for_start(self, member: str, settings: StopSpec) -> ProcessId | None:
        """End all that earlier processes of a member have left, and return one of them that still runs, or None."""
        if not any(each.member == member and each.watched for each in self._cleanups):
            for each in [each for each in self._cleanups if each.member == member]:
                self._take_step(each)
        if not any(each.member == member for each in self._cleanups):
            kill_at = self._agent.env.clock() + ORPHAN_SIGKILL_DELAY_S
            self.begin(Cleanup(member=member, settings=settings, adds_orphans=True, kill_at=kill_at), is_urgent=True)
        self._schedule_wake()
        return next((process for each in self._cleanups if each.member == member for process in each.watched), None)

    def advance(self) -> None:
        """Take the steps that are due, or set a timer if it is too early for a scan."""
        now = self._agent.env.clock()
        for each in [each for each in self._cleanups if each.needs_scan or (each.kill_at <= now and not each.killed)]:
            if each in self._cleanups and self._scan.is_due():
                self._take_step(each)
        self._schedule_wake()

    def ask_to_exit(self, cleanup: Cleanup, due: Sequence[MemberProcess]) -> None:
        """Send a cleanup's stop signal to those of these processes that have not had it."""
        number, target = signal.Signals[cleanup.settings.signal], cleanup.settings.signal_target
        for receiver, each in leftovers.choose_unasked(due, cleanup.asked, target).items():
            cleanup.asked.add(receiver)
            if (watched := self._system.watch(each.process)) is not None:
                self._agent.log.info("%s has %s running: ending it, too", cleanup.member, each.process)
                with suppress(PermissionError):
                    self._system.send_stop_signal(replace(watched, other_group=each.group), number, target)
                self._system.forget(watched)

    def kill(self, cleanup: Cleanup) -> None:
        """Kill the processes of a cleanup now."""
        cleanup.kill_at = -inf
        self.begin(cleanup, is_urgent=True)

    def kill_due_orphans_now(self) -> None:
        """Kill all orphans whose end is due, because nobody will wait for them. A stop goes on by itself."""
        for each in [each for each in self._cleanups if each.on_end is None]:
            self.kill(each)

    def has_orphans(self, members: Iterable[str]) -> bool:
        """Return whether any of these members, which have no main process, has left a process that still runs."""
        return any(map(self.list_processes, members))

    def release_all(self) -> None:
        """Stop watching all processes."""
        for each in self._cleanups:
            for process in list(each.watched):
                self._unwatch(each, process)
        self._cleanups.clear()

    def _schedule_wake(self) -> None:
        now = self._agent.env.clock()
        times = (now if each.needs_scan else inf if each.killed else each.kill_at for each in self._cleanups)
        at = max(min(times, default=inf), self._scan.next_at)
        self._agent.call_at(self._on_step_due, None if at == inf else at)

    def _on_step_due(self) -> None:
        # Each round of events calls `advance`, and then acts on what has ended.
        self._agent.apply_events()

    def _take_step(self, cleanup: Cleanup) -> None:
        """Signal the processes whose turn it is, and watch them; or end the cleanup if none is left."""
        scanned = self._find_processes(cleanup)
        found = [each for each in scanned if self._system.start_ticks(each.process.pid) == each.process.start_ticks]
        is_late = self._agent.env.clock() >= cleanup.kill_at
        chosen = found if is_late else leftovers.select_next(found)
        due = [each for each in chosen if self._watch(cleanup, each.process)]
        # A process that has ended since the scan may have started another.
        cleanup.needs_scan = len(found) < len(scanned) or len(due) < len(chosen)
        if is_late:
            self._kill(cleanup, [each for each in due if each.process not in cleanup.killed])
        else:
            self.ask_to_exit(cleanup, due)
        if not cleanup.watched and not cleanup.needs_scan:
            del self._cleanups[cleanup]
            if cleanup.on_end is not None:
                cleanup.on_end()

    def _find_processes(self, cleanup: Cleanup) -> list[MemberProcess]:
        found = self.list_processes(cleanup.member)
        if cleanup.adds_orphans:
            cleanup.adds_orphans = False
            running = map(shorten_incarnation, self._processes.list_running_incarnations(cleanup.member))
            cleanup.incarnations |= {each.incarnation for each in found}.difference(running)
        incarnations = set(map(shorten_incarnation, cleanup.incarnations))
        return [each for each in found if each.incarnation in incarnations or each.session in cleanup.sessions]

    def _kill(self, cleanup: Cleanup, due: Sequence[MemberProcess]) -> None:
        if not due:
            return
        reason = f"SIGKILL for {leftovers.name_processes(due)}, which had not ended"
        self._agent.events.write_member_event(cleanup.member, "killed", reason)
        for each in due:
            cleanup.killed.add(each.process)
            try:
                self._system.kill(cleanup.watched[each.process])
            except PermissionError:
                self._agent.log.warning("this user may not end %s of %s", each.process, cleanup.member)
                self._unwatch(cleanup, each.process)

    def _watch(self, cleanup: Cleanup, process: ProcessId) -> bool:
        """Watch for the end of a process, and return whether it still runs."""
        if process not in cleanup.watched and (watched := self._system.watch(process)) is not None:
            cleanup.watched[process] = watched
            self._agent.watch(watched.pidfd, partial(self._on_process_ended, cleanup, process))
        return process in cleanup.watched

    def _unwatch(self, cleanup: Cleanup, process: ProcessId) -> None:
        watched = cleanup.watched.pop(process)
        self._agent.unwatch(watched.pidfd)
        self._system.forget(watched)

    def _on_process_ended(self, cleanup: Cleanup, process: ProcessId) -> None:
        self._unwatch(cleanup, process)
        cleanup.needs_scan = True
        self._agent.apply_events()
