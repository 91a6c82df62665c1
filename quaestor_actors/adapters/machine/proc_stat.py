"""Reads from /proc a process's state, its start time (which reveals a reused pid) and its CPU waits."""

from __future__ import annotations

import os

_NANOSECONDS_PER_S = 1_000_000_000


def list_pids() -> list[int]:
    """Return the pids of all processes."""
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208 - three times as fast


def read_time_waiting_for_cpu_s(directory: str) -> float:
    """Return how long a thread has waited for a CPU since its start; 0 where the kernel does not say.

    Args:
        directory: `/proc/PID` for the first thread of a process, or `/proc/PID/task/TID`.
    """
    try:
        return int(read_small_file(f"{directory}/schedstat").split()[1]) / _NANOSECONDS_PER_S
    except (OSError, IndexError):
        return 0.0


def read_start_ticks(pid: int) -> int | None:
    """Return the start time of a live process in clock ticks since boot.

    It is None for a zombie, for a missing or hidden process (hidepid), and for a thread's id, which /proc also has.
    """
    try:
        fields = _read_stat_fields(pid)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
    # No parent gets a signal at the end of a thread.
    is_thread = fields[35] == b"-1"
    return None if is_thread or fields[0] in {b"Z", b"X"} else int(fields[19])


def read_state_and_start_ticks(pid: int) -> tuple[bytes, int]:
    """Return the state and start time of a process, also of a zombie.

    Raises:
        FileNotFoundError: the process is missing, or was just reaped (also ProcessLookupError).
    """
    fields = _read_stat_fields(pid)
    return fields[0], int(fields[19])


def _read_stat_fields(pid: int) -> list[bytes]:
    """Return the fields of proc_pid_stat(5) from the third on."""
    # The command name in parentheses may contain spaces and parentheses: count fields after the last parenthesis.
    return read_small_file(f"/proc/{pid}/stat").rpartition(b")")[2].split()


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
