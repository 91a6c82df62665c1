"""The CPU time and the memory of this machine, from /proc; see proc_stat(5) and proc_meminfo(5)."""

from __future__ import annotations

import os

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.util.data_classes import dataclass

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_IDLE_FIELDS = slice(3, 5)
"""The fields of /proc/stat with the idle time and the time spent waiting for a disk."""
_TIME_FIELDS = 8
"""The number of CPU time fields to add up. Later ones repeat guest time, which user time includes."""
_KILOBYTE = 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class HostUsage:
    cpu_s: float
    """For so long all CPUs together have been busy since the boot."""
    cpu_count: int
    memory_bytes: int
    available_bytes: int
    """What programs can still get without swapping."""


def measure_host_usage() -> HostUsage:
    ticks = [
        int(field) for field in proc_stat.read_small_file("/proc/stat").split(b"\n", 1)[0].split()[1 : 1 + _TIME_FIELDS]
    ]
    lines = (line.split() for line in proc_stat.read_small_file("/proc/meminfo").splitlines())
    memory = {words[0]: int(words[1]) * _KILOBYTE for words in lines if len(words) > 1}
    return HostUsage(
        cpu_s=(sum(ticks) - sum(ticks[_IDLE_FIELDS])) / _TICKS_PER_S,
        cpu_count=os.cpu_count() or 1,
        memory_bytes=memory[b"MemTotal:"],
        available_bytes=memory[b"MemAvailable:"],
    )
