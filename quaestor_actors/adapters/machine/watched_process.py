"""A process, identified by its pid and start time, whose end makes a descriptor readable: pidfd_open(2)."""

from __future__ import annotations

import os
from dataclasses import dataclass

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import system_calls


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchedProcess:
    """A process and the descriptor that becomes readable when it ends."""

    process: ProcessId
    pidfd: int


def open_pidfd(process: ProcessId) -> WatchedProcess | None:
    """Open a descriptor on a live process; None if it has ended or its pid now belongs to another."""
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
    """Close the descriptor without waiting for the process."""
    os.close(watched.pidfd)
