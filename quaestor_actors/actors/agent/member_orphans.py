"""Ends the orphans (leftover child processes) of an agent's members once a member is stopped for good.

If a member must never run twice, its orphans also end before its next process starts.

Finding orphans requires a scan of all processes on the machine. So all agents share their scans, and there is at most
one every tenth of a second.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial

from quaestor_actors.actors.carrier import CarriedActor, Carrier
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.member.process_tags import Orphan
from quaestor_actors.core.member.state import EndOrphans, strip_successor_suffix
from quaestor_actors.core.process_id import ProcessId

ORPHAN_SIGKILL_WAKE_KEY = "orphans"
SCAN_WAKE_KEY = "orphan scan"
SCAN_INTERVAL_S = 0.1
MAX_SCAN_INTERVAL_S = 1.0
MAX_SHARE_OF_TIME_FOR_SCANS = 0.1
"""The share of the carrier's time that scans may take. With thousands of processes, they become rarer."""
ORPHAN_SIGKILL_DELAY_S = 3.0
"""The seconds between an orphan's stop signal and SIGKILL.

It must be shorter than the extra time that a stopping supervisor gets after the stop timeouts of its members.
"""


class _OrphanScanRateLimit:
    """The limit on how often the machine is scanned for orphans, shared by all agents of a carrier."""

    def __init__(self, _carrier: Carrier) -> None:
        self.next_at = 0.0


@dataclass(slots=True)
class _EndingOrphan:
    """An orphan whose end is awaited."""

    member_id: str
    watched: WatchedProcess
    kill_at: float | None
    """The time at which it gets SIGKILL, or None if it has got that."""
    incarnation: int | None
    """The incarnation whose orphans are searched again after this one has ended, or None."""


class OrphanCleaner:
    """Finds and ends the orphans of one agent, the processes that its members have left behind."""

    def __init__(self, owner: CarriedActor, *, tag: str, on_gone: Callable[[], None]) -> None:
        """Create the object without any orphans.

        Args:
            owner: the agent's supervisor, which watches their descriptors.
            tag: the agent's part of its members' environment tags.
            on_gone: called after the last orphan of a member has ended.
        """
        self._supervisor = owner
        self._processes = owner.env.processes
        self._agent_tag = tag
        self._on_orphans_gone = on_gone
        self._pending_scans: dict[tuple[str, int | None], bool] = {}
        """The members and incarnations whose orphans the next scan must find.

        Each value says whether to kill the orphans at once.
        """
        self._orphans: dict[ProcessId, _EndingOrphan] = {}
        self._incarnations_to_scan_again: dict[str, set[int]] = {}
        """The incarnations of each member whose orphans have ended, and may have started others meanwhile."""

    @property
    def are_all_orphans_gone(self) -> bool:
        """Whether all orphans have ended, and no search is pending."""
        return not self._pending_scans and not self._orphans

    @property
    def has_ending_orphans(self) -> bool:
        """Whether the end of any orphan is awaited."""
        return bool(self._orphans)

    def find_ending_orphan(self, member_id: str) -> ProcessId | None:
        """Return one of the member's orphans whose end is awaited, or None."""
        return next((process for process, each in self._orphans.items() if each.member_id == member_id), None)

    def request_cleanup(self, effect: EndOrphans) -> None:
        """Queue a member that has ended for the next scan for orphans."""
        self._pending_scans[strip_successor_suffix(effect.member_id), effect.incarnation] = effect.force

    def signal_orphans(self, stop_signal: signal.Signals) -> None:
        """Find the orphans of all members that are queued for cleanup, and send them the stop signal.

        Scans are rate-limited. If it is too early for one, this only sets the supervisor's timer `SCAN_WAKE_KEY`, on
        which the supervisor calls this method again.
        """
        if not self._pending_scans:
            return
        found = self._supervisor.cache_result_during_message("orphans", self._scan_for_orphans)
        if found is None:
            self._supervisor.wake_at(SCAN_WAKE_KEY, self._supervisor.get_shared_part(_OrphanScanRateLimit).next_at)
            return
        pending_scans, self._pending_scans = self._pending_scans, {}
        for (member_id, incarnation), force in pending_scans.items():
            self._end_orphans_of_member(found, member_id, incarnation, signal.SIGKILL if force else stop_signal)

    def signal_orphans_now(self, member_id: str, number: signal.Signals) -> None:
        """Find all orphans of one member at once, and send them a signal."""
        self._end_orphans_of_member(self._processes.list_orphans(), member_id, None, number)

    def _end_orphans_of_member(
        self, found: Iterable[Orphan], member_id: str, incarnation: int | None, number: signal.Signals
    ) -> None:
        tag = f"{self._agent_tag} {member_id}"
        for each in found:
            if each.belongs_to(tag, incarnation):
                self.end_orphan(member_id, each.process, number, incarnation=each.find_incarnation(tag))

    def end_orphan(
        self, member_id: str, process: ProcessId, number: signal.Signals | None, *, incarnation: int | None = None
    ) -> None:
        """Watch for the end of an orphan that still runs, and kill it after a delay.

        Args:
            member_id: the member that has left it.
            process: the orphan.
            number: the signal that it gets now, or None.
            incarnation: that of the process that has left it. If given, what the orphan starts meanwhile is killed.
        """
        if process in self._orphans:
            if number is signal.SIGKILL:
                self._processes.kill(self._orphans[process].watched)
            return
        if (watched := self._processes.watch(process)) is None:
            return
        kill_at = self._supervisor.env.clock() + ORPHAN_SIGKILL_DELAY_S
        self._orphans[process] = _EndingOrphan(member_id, watched, kill_at, incarnation)
        self._supervisor.watch(watched.pidfd, partial(self._on_orphan_ended, process))
        if number is not None:
            self._supervisor.log.info("%s left %s running: ending it, too", member_id, process)
            self._processes.kill(watched, number)
            self._processes.kill(watched, signal.SIGCONT)
        self._schedule_next_kill()

    def _scan_for_orphans(self) -> list[Orphan] | None:
        """Scan the machine for the orphans of all agents, or return None if the last scan was too recent."""
        now, schedule = self._supervisor.env.clock(), self._supervisor.get_shared_part(_OrphanScanRateLimit)
        if now < schedule.next_at:
            return None
        found = self._processes.list_orphans()
        interval_s = (self._supervisor.env.clock() - now) / MAX_SHARE_OF_TIME_FOR_SCANS
        schedule.next_at = now + min(max(interval_s, SCAN_INTERVAL_S), MAX_SCAN_INTERVAL_S)
        return found

    def _schedule_next_kill(self) -> None:
        times = (each.kill_at for each in self._orphans.values() if each.kill_at is not None)
        self._supervisor.wake_at(ORPHAN_SIGKILL_WAKE_KEY, min(times, default=None))

    def kill_overdue_orphans(self) -> None:
        """Kill the orphans that have not ended in their time."""
        for each in self._orphans.values():
            if each.kill_at is not None and each.kill_at <= self._supervisor.env.clock():
                each.kill_at = None
                self._processes.kill(each.watched)
        self._schedule_next_kill()

    def kill_due_orphans_now(self) -> None:
        """Kill all orphans whose end is due, because nobody will wait for them."""
        pending_scans, self._pending_scans = self._pending_scans, {}
        found = self._processes.list_orphans() if pending_scans else ()
        for member_id, incarnation in pending_scans:
            self._end_orphans_of_member(found, member_id, incarnation, signal.SIGKILL)
        for each in self._orphans.values():
            self._processes.kill(each.watched)

    def has_orphans(self, members: Iterable[str]) -> bool:
        """Return whether any of these members has left a process that still runs."""
        found = self._supervisor.cache_result_during_message("orphans at the stop", self._processes.list_orphans)
        return any(each.belongs_to(f"{self._agent_tag} {name}") for name in members for each in found)

    def release_all(self) -> None:
        """Stop watching all orphans."""
        for each in self._orphans.values():
            self._supervisor.unwatch(each.watched.pidfd)
            self._processes.forget(each.watched)
        self._orphans.clear()

    def _on_orphan_ended(self, process: ProcessId) -> None:
        ended = self._orphans.pop(process)
        self._supervisor.unwatch(ended.watched.pidfd)
        self._processes.forget(ended.watched)
        if ended.incarnation is not None:
            self._incarnations_to_scan_again.setdefault(ended.member_id, set()).add(ended.incarnation)
        if self.find_ending_orphan(ended.member_id) is None:
            for incarnation in self._incarnations_to_scan_again.pop(ended.member_id, ()):
                self._pending_scans[ended.member_id, incarnation] = True
            self._schedule_next_kill()
            self._on_orphans_gone()
