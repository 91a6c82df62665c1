"""Ends the orphans (leftover child processes) of an agent's members once a member is stopped for good.

With `neverRunTwice` the orphans also end before the member's next process starts.

Finding orphans requires a scan of all processes on the machine. So all agents share their scans, and there is at most
one every tenth of a second.
"""

from __future__ import annotations

import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path

from quaestor_actors.actors.carrier import CarriedActor, Carrier
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.member.state import EndOrphans, strip_successor_suffix
from quaestor_actors.core.process_id import ProcessId

ORPHAN_SIGKILL_WAKE_KEY = "orphans"
SCAN_WAKE_KEY = "orphan scan"
SCAN_INTERVAL_S = 0.1
ORPHAN_SIGKILL_DELAY_S = 3.0
"""The seconds between an orphan's stop signal and SIGKILL.

It must be shorter than the extra time that a stopping supervisor gets after the stop timeouts of its members.
"""


class _OrphanScanRateLimit:
    """The limit on how often the machine is scanned for orphans, shared by all agents of a carrier."""

    def __init__(self, _carrier: Carrier) -> None:
        self.next_at = 0.0


class OrphanCleaner:
    """Finds and ends the orphans of one agent, the processes that its members have left behind."""

    def __init__(self, owner: CarriedActor, *, tag: str, on_gone: Callable[[], None]) -> None:
        """Create the object without any orphans.

        Args:
            owner: the agent's supervisor, which watches their descriptors.
            tag: the agent's part of its members' environment tags.
            on_gone: called after the last orphan has ended.
        """
        self._supervisor = owner
        self._processes = owner.env.processes
        self._agent_tag = tag
        self._on_all_orphans_gone = on_gone
        self._pending_scans: dict[tuple[str, int | None], bool] = {}
        """The members and incarnations whose orphans the next scan must find.

        Each value says whether to kill the orphans at once.
        """
        self._signalled_orphans: dict[int, WatchedProcess] = {}

    @property
    def are_all_orphans_gone(self) -> bool:
        """Whether all orphans have ended, and no search is pending."""
        return not self._pending_scans and not self._signalled_orphans

    @property
    def signalled_pids(self) -> list[int]:
        """The pids of the orphans that were sent a signal and are still running."""
        return [watched.process.pid for watched in self._signalled_orphans.values()]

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
        directory = f"{Path(self._agent_tag).parent}/"
        start = f"{self._agent_tag.removeprefix(directory)} "
        found = self._supervisor.cache_result_during_message(
            ("orphans", directory), lambda: self._scan_for_orphans(directory)
        )
        if found is None:
            self._supervisor.wake_at(SCAN_WAKE_KEY, self._supervisor.get_shared_part(_OrphanScanRateLimit).next_at)
            return
        pending_scans, self._pending_scans = self._pending_scans, {}
        for process, tag in found.items():
            # FILE MEMBER INCARNATION PORT, where the names of the file and of the member may hold spaces.
            if not tag.startswith(start):
                continue
            member_id, incarnation, _ = tag.removeprefix(start).rsplit(" ", 2)
            force = pending_scans.get((member_id, None), pending_scans.get((member_id, int(incarnation))))
            if force is not None:
                self.end_orphan(member_id, process, signal.SIGKILL if force else stop_signal)

    def end_orphan(self, member_id: str, process: ProcessId, number: signal.Signals) -> None:
        """Signal an orphan if it still runs, and watch for its end."""
        if (watched := self._processes.watch(process)) is None:
            return
        self._supervisor.log.info("%s left %s running: ending it, too", member_id, process)
        self._signalled_orphans[watched.pidfd] = watched
        self._supervisor.watch(watched.pidfd, partial(self._on_orphan_ended, watched))
        self._processes.kill(watched, number)
        self._processes.kill(watched, signal.SIGCONT)
        self._supervisor.wake_at(ORPHAN_SIGKILL_WAKE_KEY, self._supervisor.env.clock() + ORPHAN_SIGKILL_DELAY_S)

    def _scan_for_orphans(self, directory: str) -> dict[ProcessId, str] | None:
        """Scan the machine for the orphans of all agents, or return None if the last scan was too recent."""
        now, schedule = self._supervisor.env.clock(), self._supervisor.get_shared_part(_OrphanScanRateLimit)
        if now < schedule.next_at:
            return None
        schedule.next_at = now + SCAN_INTERVAL_S
        return self._processes.find_remains(directory)

    def kill_signalled_orphans(self) -> None:
        """Kill the orphans that have not ended after the stop signal."""
        for watched in self._signalled_orphans.values():
            self._processes.kill(watched)

    def release_all(self) -> None:
        """Stop watching all orphans."""
        for watched in self._signalled_orphans.values():
            self._supervisor.unwatch(watched.pidfd)
            self._processes.forget(watched)
        self._signalled_orphans.clear()

    def _on_orphan_ended(self, watched: WatchedProcess) -> None:
        self._supervisor.unwatch(watched.pidfd)
        del self._signalled_orphans[watched.pidfd]
        self._processes.forget(watched)
        if not self._signalled_orphans:
            self._supervisor.wake_at(ORPHAN_SIGKILL_WAKE_KEY, None)
            self._on_all_orphans_gone()
