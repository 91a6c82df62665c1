"""Opens pidfds, the descriptors that become readable when a process ends (pidfd_open(2)).

A process is identified by its pid and its start time.
"""

from __future__ import annotations

import fcntl
import os
import struct

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import system_calls
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.process_stat import read_stat

_PIDFD_GET_INFO, _PIDFD_INFO_EXIT = 0xC040FF0B, 1 << 3
_PIDFD_INFO = struct.Struct("=Q52xi")
"""The mask and the exit code of `struct pidfd_info`."""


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
    except ProcessLookupError, OverflowError:
        return None
    # The open descriptor pins the pid, so the comparison must come after it.
    if read_start_ticks(process.pid) != process.start_ticks:
        os.close(pidfd)
        return None
    return WatchedProcess(process=process, pidfd=pidfd)


def read_wait_status(watched: WatchedProcess) -> int | None:
    """Return how a process of another parent has ended, as wait(2) does, or None if the kernel does not tell.

    /proc knows that until the parent has reaped the process. Afterwards the pidfd does, from Linux 6.15 on.
    """
    stat = read_stat(watched.process.pid)
    if stat is not None and stat.start_ticks == watched.process.start_ticks and stat.wait_status is not None:
        return stat.wait_status
    try:
        mask, status = _PIDFD_INFO.unpack(
            fcntl.ioctl(watched.pidfd, _PIDFD_GET_INFO, _PIDFD_INFO.pack(_PIDFD_INFO_EXIT, 0))
        )
    except OSError:
        return None
    return int(status) if mask & _PIDFD_INFO_EXIT else None


def close_pidfd(watched: WatchedProcess) -> None:
    os.close(watched.pidfd)
