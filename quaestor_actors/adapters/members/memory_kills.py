"""Tells whether the kernel has killed a member because the machine, or the cluster's cgroup, ran out of memory."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.members.processes import UNKNOWN_EXIT_REASON, ProcessExit
from quaestor_actors.core.member.limits import LAUNCHER_CGROUP_NAME

_KILLED = "killed by SIGKILL"
_CHILD_KILLED = f"exited with code {128 + 9}"
"""The exit reason of a shell whose child was killed by SIGKILL."""
_KILOBYTE, _MEGABYTE = 1 << 10, 1 << 20
_VMSTAT_FILE = Path("/proc/vmstat")
_CGROUP_ROOT = Path("/sys/fs/cgroup")
_KERNEL_LOG = "/dev/kmsg"
_MAX_KERNEL_LOG_RECORD_BYTES = 8192
_OOM_KILL_PATTERN = re.compile(
    rb"Killed process (\d+) \(.*\) total-vm:\d+kB, anon-rss:(\d+)kB, file-rss:(\d+)kB(?:, shmem-rss:(\d+)kB)?"
)
_ROOT_PID_NAMESPACE = "pid:[4026531836]"
"""The kernel's log has the pids of this one. In a container, processes have others."""


class OomKillDetector:
    """A parent only sees SIGKILL. But the kernel counts its kills for memory, and every user can read the number.

    If it has grown, the kernel's log says which process was killed, and how much it had. Without access to the log, one
    that has just ended by SIGKILL counts as probably killed for memory.
    """

    def __init__(self, counter: Path | None = None) -> None:
        self._counter = counter or _find_counter()
        self._known_kills = self._count_kills()

    def refresh(self) -> None:
        """Keep past kills from being blamed on a later exit. The more often this is called, the rarer that is."""
        self._known_kills = self._count_kills()

    def explain_exit(self, ending: ProcessExit, pid: int) -> ProcessExit:
        may_be_kill = ending.reason in {_KILLED, _CHILD_KILLED, UNKNOWN_EXIT_REASON}
        if not may_be_kill or self._count_kills() <= self._known_kills:
            return ending
        logged = _read_logged_kills()
        peak_bytes, how = ending.peak_bytes, "the machine or its control group had none left"
        if ending.reason == _CHILD_KILLED:
            how = f"a process that it had started; {ending.reason}"
        elif logged is not None and pid in logged:
            peak_bytes = logged[pid]
        elif logged is not None or ending.reason == UNKNOWN_EXIT_REASON:
            return ending
        # Another member may have been killed at the same time, and its end comes next.
        self._known_kills += 1
        size = "" if peak_bytes is None else f" at {peak_bytes / _MEGABYTE:.0f} MB"
        doubt = "" if logged is not None and pid in logged else "probably "
        return replace(ending, reason=f"{doubt}killed for memory{size}: {how}")

    def _count_kills(self) -> int:
        try:
            text = self._counter.read_bytes()
        except OSError:
            # The control group was removed: this process has been moved to another one.
            return 0
        return int(text.partition(b"\noom_kill ")[2].partition(b"\n")[0] or 0)


def _find_counter() -> Path:
    """Return the file with a line `oom_kill` that counts the fewest processes of others."""
    groups = Path("/proc/self/cgroup").read_text().splitlines()
    own = next((line.removeprefix("0::/") for line in groups if line.startswith("0::/")), "")
    # Members with limits are beside the launcher's group, and the parent counts for all of them.
    events = _CGROUP_ROOT / own.removesuffix(LAUNCHER_CGROUP_NAME) / "memory.events"
    return events if events.exists() else _VMSTAT_FILE


def _read_logged_kills() -> Mapping[int, int] | None:
    """Return the bytes that each victim had, by pid, or None if the kernel's log cannot be read here."""
    if str(Path("/proc/self/ns/pid").readlink()) != _ROOT_PID_NAMESPACE:
        return None
    try:
        log = os.open(_KERNEL_LOG, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return None
    kills: dict[int, int] = {}
    try:
        while True:
            try:
                record = os.read(log, _MAX_KERNEL_LOG_RECORD_BYTES)
            except BrokenPipeError:
                # This record was overwritten meanwhile; the next call returns the oldest one.
                continue
            except BlockingIOError:
                return kills
            if found := _OOM_KILL_PATTERN.search(record):
                pid, *kilobytes = (int(number or 0) for number in found.groups())
                kills[pid] = sum(kilobytes) * _KILOBYTE
    finally:
        os.close(log)
