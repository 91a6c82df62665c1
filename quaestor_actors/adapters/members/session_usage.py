"""Measures the CPU time and the memory of members, from /proc; see proc_pid_stat(5).

Each member leads a session of its own. All processes in that session count as the member.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.util.data_classes import dataclass

MIN_MEASUREMENT_PERIOD_S = 0.3
"""The shortest period to measure. Below it, the kernel's ticks of 10 ms make CPU time too coarse."""

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionUsage:
    """The usage of all processes in one session together."""

    cpu_percent: float | None
    """The CPU use since the last measurement in percent of one CPU, or None at the first measurement."""
    memory_bytes: int
    """The resident memory of the session's processes, in bytes.

    Memory that processes share counts for each of them.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class _ProcessSample:
    pid: int
    session: int
    start_ticks: int
    """The start time, which identifies the process together with the pid, because pids are reused."""
    cpu_ticks: int
    children_ticks: int
    """The CPU time of the process's ended children and their descendants, in clock ticks."""
    resident_pages: int


class SessionUsageMeter:
    """Measures the CPU percentage and the memory of process sessions.

    A session is named by the pid of its leader. Each measurement is compared with the one before.
    """

    def __init__(self, *, clock: Callable[[], float] = time.monotonic) -> None:
        """Create a meter that has no previous measurement yet.

        Args:
            clock: monotonic seconds.
        """
        self._clock = clock
        self._measured_at: float | None = None
        self._ticks_by_process: dict[tuple[int, int], int] = {}
        self._cpu_percent_by_pid: dict[int, float] = {}

    def measure(self, pids: Iterable[int]) -> dict[int, SessionUsage]:
        """Return the CPU and memory usage of the sessions that these pids lead, omitting ended ones."""
        processes = list(_sample_processes())
        members = _group_by_session(pids, processes)
        self._measure_cpu_percent(members, processes)
        return {
            pid: SessionUsage(
                cpu_percent=self._cpu_percent_by_pid.get(pid),
                memory_bytes=_PAGE_BYTES * sum(process.resident_pages for process in found),
            )
            for pid, found in members.items()
            if found
        }

    def _measure_cpu_percent(
        self, members: dict[int, list[_ProcessSample]], processes: Iterable[_ProcessSample]
    ) -> None:
        now = self._clock()
        period_s = None if self._measured_at is None else now - self._measured_at
        if period_s is not None and period_s < MIN_MEASUREMENT_PERIOD_S:
            return
        before, self._measured_at = self._ticks_by_process, now
        # Also of other processes: one of them may be a member the next time.
        self._ticks_by_process = {(each.pid, each.start_ticks): each.cpu_ticks for each in processes}
        if period_s is None:
            return
        # A new process has used all of its time since the last measurement.
        self._cpu_percent_by_pid = {
            pid: sum(each.cpu_ticks - before.get((each.pid, each.start_ticks), 0) for each in found)
            * (100 / _TICKS_PER_S / period_s)
            for pid, found in members.items()
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionUsageTotal:
    """The CPU time and memory of all processes in one session together."""

    cpu_s: float
    """The CPU time in seconds. It never decreases."""
    memory_bytes: int
    """The resident memory of the session's processes, in bytes.

    Memory that processes share counts for each of them.
    """


class SessionTotalsMeter:
    """Adds up the CPU time of sessions, also that of children that have ended."""

    def __init__(self) -> None:
        """Create a meter that has no previous measurement yet."""
        self._ticks_by_leader: dict[int, tuple[int, int]] = {}
        """The CPU ticks counted so far for each session, by the pid of its leader.

        Each value is a pair. The first number is the sum of the ticks of the session's processes at the last
        measurement. The second is the ticks of ended processes that /proc no longer shows, which keep the total from
        decreasing.
        """

    def measure(self, pids: Iterable[int]) -> dict[int, SessionUsageTotal]:
        """Return the total CPU time and memory of the sessions that these pids lead, omitting ended ones."""
        found = {pid: members for pid, members in _group_by_session(pids, _sample_processes()).items() if members}
        counted = {}
        for pid, members in found.items():
            ticks = sum(each.cpu_ticks + each.children_ticks for each in members)
            before, vanished = self._ticks_by_leader.get(pid, (0, 0))
            # A process takes its time with it if no member of the session has waited for it.
            counted[pid] = (ticks, vanished + max(0, before - ticks))
        self._ticks_by_leader = counted
        return {
            pid: SessionUsageTotal(
                cpu_s=sum(counted[pid]) / _TICKS_PER_S,
                memory_bytes=_PAGE_BYTES * sum(each.resident_pages for each in members),
            )
            for pid, members in found.items()
        }


def _group_by_session(pids: Iterable[int], processes: Iterable[_ProcessSample]) -> dict[int, list[_ProcessSample]]:
    """Return the processes in the session of each of these leaders."""
    members: dict[int, list[_ProcessSample]] = {pid: [] for pid in pids}
    for process in processes:
        # An adopted foreign process may be in the session of another program.
        leader = process.pid if process.pid in members else process.session
        if leader in members:
            members[leader].append(process)
    return members


def _sample_processes() -> Iterator[_ProcessSample]:
    for entry in os.scandir("/proc"):
        if not entry.name.isdigit():
            continue
        try:
            # The command name in parentheses may itself hold spaces and parentheses.
            fields = proc_stat.read_small_file(f"/proc/{entry.name}/stat").rpartition(b")")[2].split()
        except (FileNotFoundError, ProcessLookupError, PermissionError):
            # It has just ended, or it is another user's and /proc is mounted with hidepid=noaccess.
            continue
        yield _ProcessSample(
            pid=int(entry.name),
            session=int(fields[3]),
            start_ticks=int(fields[19]),
            cpu_ticks=int(fields[11]) + int(fields[12]),
            children_ticks=int(fields[13]) + int(fields[14]),
            resident_pages=int(fields[21]),
        )
