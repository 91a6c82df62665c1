"""Reads from /proc the pids, a process's start time (which reveals a reused pid) and its CPU waits."""

from __future__ import annotations

import os

from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.process_stat import read_stat

_NANOSECONDS_PER_S = 1_000_000_000


def list_pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208 - three times as fast


def list_children(pid: int, thread_id: int | None = None) -> list[int]:
    """Return the children that a process's first thread, or another one, has started; none if it has ended."""
    try:
        return [int(each) for each in read_whole_file(f"/proc/{pid}/task/{thread_id or pid}/children").split()]
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return []


def read_cpu_wait_s(directory: str) -> float:
    """Return how long a thread has waited for a CPU since its start; 0 where the kernel does not say.

    Args:
        directory: `/proc/PID` for the first thread of a process, or `/proc/PID/task/TID`.
    """
    try:
        return int(read_small_file(f"{directory}/schedstat").split()[1]) / _NANOSECONDS_PER_S
    except OSError, IndexError:
        return 0.0


def read_start_ticks(pid: int) -> int | None:
    """Return the start time of a live process in clock ticks since boot.

    It is None for a zombie, for a missing or hidden process (hidepid), and for a thread's id, which /proc also has.
    """
    stat = read_stat(pid)
    return stat.start_ticks if stat is not None and stat.is_alive else None


def identify_self() -> ProcessId:
    return ProcessId(pid=os.getpid(), start_ticks=read_start_ticks(os.getpid()) or 0)


def read_whole_file(path: str) -> bytes:
    """Return the content of a file in /proc of any size.

    It must be fast, because a start reads such a file for each process of the machine.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        content = b""
        while part := os.read(descriptor, 65536):
            content += part
        return content
    finally:
        os.close(descriptor)


def read_small_file(path: str) -> bytes:
    """Return the content of a file in /proc that has at most 4 KB.

    It uses `os.read` instead of a file object for speed, because it runs at every start of a member.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(descriptor, 4096)
    finally:
        os.close(descriptor)
