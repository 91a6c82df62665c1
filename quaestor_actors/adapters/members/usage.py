"""Measures the CPU time and the memory of members, each with all of its processes."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.members.membership import find_processes
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.process_stat import TICKS_PER_S, ProcessStat, read_stat

MIN_PERIOD_S = 0.3
"""Below it, the kernel's ticks of 10 ms make CPU time too coarse."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    memory_bytes: int
    """The resident memory. What processes share counts for each of them."""
    cpu_s: float = 0.0
    """Also of processes that have ended. It never decreases."""
    cpu_percent: float | None = None
    """Of one CPU, since the last measurement. None at the first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Sample:
    shown_s: float
    """The CPU time that /proc has shown. A process takes its time with it if no other of the member waits for it."""
    usage: Usage


class UsageMeter:
    """Compares each measurement with the one before. `clock` returns the seconds since the boot."""

    def __init__(self, *, clock: Callable[[], float] = read_boot_clock) -> None:
        self._clock = clock
        self._measured_at: float | None = None
        self._samples: dict[int, _Sample] = {}

    def measure(self, pids: Iterable[int]) -> dict[int, Usage]:
        """Return the usage of the members with these main processes, without those that have ended."""
        now = self._clock()
        period_s = None if self._measured_at is None else now - self._measured_at
        is_early = period_s is not None and period_s < MIN_PERIOD_S
        samples = {
            pid: self._take_sample(self._samples.get(pid), stats, now, None if is_early else period_s)
            for pid, found in find_processes(set(pids)).items()
            if (stats := [each for each in map(read_stat, found) if each is not None])
        }
        if is_early:
            return {pid: self._samples.get(pid, each).usage for pid, each in samples.items()}
        self._measured_at, self._samples = now, samples
        return {pid: each.usage for pid, each in samples.items()}

    @staticmethod
    def _take_sample(before: _Sample | None, stats: list[ProcessStat], now: float, period_s: float | None) -> _Sample:
        used_s = shown_s = sum(each.cpu_ticks + each.children_ticks for each in stats) / TICKS_PER_S
        if before is not None:
            used_s = max(0.0, shown_s - before.shown_s)
        elif period_s is not None:
            # A new member has used its time during its whole life.
            period_s = max(period_s, now - min(each.start_ticks for each in stats) / TICKS_PER_S)
        usage = Usage(
            memory_bytes=sum(each.resident_bytes for each in stats),
            cpu_s=used_s + (0.0 if before is None else before.usage.cpu_s),
            cpu_percent=None if period_s is None else 100 * used_s / period_s,
        )
        return _Sample(shown_s=shown_s, usage=usage)
