"""Measures how long a member has waited for a CPU.

On a busy machine that is most of the time that its start takes.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.members.membership import find_processes


def measure_longest_cpu_wait_s(pid: int) -> float:
    """Return how long a member has waited for a CPU since its start: the longest wait of any thread.

    All its processes count, because the member may be a shell that waits for the program. The kernel counts
    this in /proc/PID/task/TID/schedstat. Without these files the result is 0.
    """
    return max(map(proc_stat.read_time_waiting_for_cpu_s, _iter_thread_directories(pid)), default=0.0)


def _iter_thread_directories(main_pid: int) -> Iterator[str]:
    for pid in find_processes([main_pid]).get(main_pid, ()):
        try:
            yield from (f"/proc/{pid}/task/{thread}" for thread in os.listdir(f"/proc/{pid}/task"))  # noqa: PTH208 - three times as fast
        except (FileNotFoundError, ProcessLookupError):
            # It has just ended.
            continue
