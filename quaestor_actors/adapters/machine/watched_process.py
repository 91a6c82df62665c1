"""Opens pidfds, the descriptors that become readable when a process ends (pidfd_open(2)).

A process is identified by its pid and its start time.
"""

from __future__ import annotations

import os

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import system_calls
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchedProcess:
    """A process and the descriptor that becomes readable when it ends."""

    process: ProcessId
    pidfd: int
    other_group: int | None = None
    """Its process group, if it does not lead one."""

    @property
    def group(self) -> int:
        """The process group that ends with it."""
        return self.other_group or self.process.pid


def open_pidfd(process: ProcessId) -> WatchedProcess | None:
    """Open a pidfd for a process, or return None if it has ended or its pid has been reused."""
    try:
        pidfd = system_calls.pidfd_open(process.pid)
    except (ProcessLookupError, OverflowError):
        return None
    # The open descriptor pins the pid, so the comparison must come after it.
    if read_start_ticks(process.pid) != process.start_ticks:
        os.close(pidfd)
        return None
    return WatchedProcess(process=process, pidfd=pidfd)


def close_pidfd(watched: WatchedProcess) -> None:
    """Close the pidfd of a watched process, without waiting for the process."""
    os.close(watched.pidfd)
