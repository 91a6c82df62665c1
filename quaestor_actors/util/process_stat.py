"""Reads the state of a process from /proc; see proc_pid_stat(5).

It imports nothing, because each command begins with it.
"""

from __future__ import annotations

import os

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
_BEFORE_EXEC = 0x40


class ProcessStat:
    """What the kernel says about a process at one moment. Times are in ticks, and the start counts from the boot."""

    def __init__(self, text: bytes) -> None:
        """Parse the content of a `stat` file. The name in it may have spaces and parentheses."""
        head, _, rest = text.rpartition(b")")
        pid, _, name = head.partition(b" (")
        fields = rest.split()
        self.pid = int(pid)
        self.name = name.decode(errors="replace")
        self.state = fields[0].decode()
        self.parent, self.group, self.session = int(fields[1]), int(fields[2]), int(fields[3])
        self.is_before_exec = bool(int(fields[6]) & _BEFORE_EXEC)
        self.cpu_ticks = int(fields[11]) + int(fields[12])
        self.children_ticks = int(fields[13]) + int(fields[14])
        """The CPU time of the descendants that have ended, and that their parents have waited for."""
        self.start_ticks = int(fields[19])
        self.resident_bytes = int(fields[21]) * _PAGE_BYTES
        # No parent gets a signal at the end of a thread.
        self.is_alive = self.state not in "ZX" and fields[35] != b"-1"
        """False for a zombie, and for a thread, whose id /proc also has."""
        # A reader without the right to it gets 0 for the status, and also for `wchan`.
        self.wait_status = int(fields[49]) if self.state == "Z" and fields[32] != b"0" else None
        """How a zombie has ended, as wait(2) will tell its parent."""


def read_stat(process: int | str) -> ProcessStat | None:
    """Return the state of a process, also of a zombie, or None if it is missing or hidden (hidepid).

    `process` is a pid, or another directory below /proc, such as `self/task/TID`.
    """
    try:
        # A file object would take twice as long, at every start of a member.
        descriptor = os.open(f"/proc/{process}/stat", os.O_RDONLY | os.O_CLOEXEC)
        try:
            return ProcessStat(os.read(descriptor, 4096))
        finally:
            os.close(descriptor)
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return None
