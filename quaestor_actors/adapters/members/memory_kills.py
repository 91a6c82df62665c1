"""Detects whether the kernel killed a member because the machine or its cgroup ran out of memory.

A parent only sees SIGKILL. But the kernel counts these kills, for each control group and for the machine, and every
user can read the numbers. If one has grown since the last check, some process was killed for memory. The kernel's log
says which one, and how much it had. Without access to the log, a process that has just ended by SIGKILL counts as
probably killed for memory.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.members.processes import UNKNOWN_EXIT_REASON, ProcessExit
from quaestor_actors.core.member.limits import LAUNCHER_CGROUP_NAME

_SIGKILL_REASON = "killed by SIGKILL"
_SHELL_CHILD_KILLED_EXIT_REASON = f"exited with code {128 + 9}"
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
"""The host's initial pid namespace, whose pids appear in the kernel's log.

In a container, processes have other pids.
"""


class OomKillDetector:
    """Detects whether a member's exit was an out-of-memory kill, by watching the kernel's kill count."""

    def __init__(self, counter: Path | None = None) -> None:
        """Read the kernel's current count of out-of-memory kills as the baseline.

        Args:
            counter: a file with a line `oom_kill` and the number; None: the one that counts the fewest processes of
                others.
        """
        self._counter_file = counter or _find_oom_counter_file()
        self._known_kill_count = self._read_oom_kill_count()

    def refresh_kill_count(self) -> None:
        """Update the known count of out-of-memory kills, so that past kills are not blamed on a later exit.

        The more often this is called, the rarer a member's exit is mistaken for such a kill.
        """
        self._known_kill_count = self._read_oom_kill_count()

    def explain_exit(self, ending: ProcessExit, pid: int) -> ProcessExit:
        """Return a process's exit, with the reason replaced if it was an out-of-memory kill.

        The new reason includes the memory that the process had.
        """
        if (
            ending.reason not in {_SIGKILL_REASON, _SHELL_CHILD_KILLED_EXIT_REASON, UNKNOWN_EXIT_REASON}
            or self._read_oom_kill_count() <= self._known_kill_count
        ):
            return ending
        logged = _read_logged_oom_kills()
        peak_bytes, how = ending.peak_bytes, "the machine or its control group had none left"
        if ending.reason == _SHELL_CHILD_KILLED_EXIT_REASON:
            how = f"a process that it had started; {ending.reason}"
        elif logged is not None and pid in logged:
            peak_bytes = logged[pid]
        elif logged is not None or ending.reason == UNKNOWN_EXIT_REASON:
            return ending
        # Another member may have been killed at the same time, and its end comes next.
        self._known_kill_count += 1
        size = "" if peak_bytes is None else f" at {peak_bytes / _MEGABYTE:.0f} MB"
        doubt = "" if logged is not None and pid in logged else "probably "
        return replace(ending, reason=f"{doubt}killed for memory{size}: {how}")

    def _read_oom_kill_count(self) -> int:
        """Return how many processes the kernel has killed for memory; 0 if that is not known."""
        try:
            text = self._counter_file.read_bytes()
        except OSError:
            # The control group was removed: this process has been moved to another one.
            return 0
        return int(text.partition(b"\noom_kill ")[2].partition(b"\n")[0] or 0)


def _find_oom_counter_file() -> Path:
    """Return the file that counts the out-of-memory kills in this process's cgroup or on the machine.

    The machine's file is the fallback.
    """
    groups = Path("/proc/self/cgroup").read_text().splitlines()
    own = next((line.removeprefix("0::/") for line in groups if line.startswith("0::/")), "")
    # Members with limits are beside the launcher's group, and the parent counts for all of them.
    events = _CGROUP_ROOT / own.removesuffix(LAUNCHER_CGROUP_NAME) / "memory.events"
    return events if events.exists() else _VMSTAT_FILE


def _read_logged_oom_kills() -> Mapping[int, int] | None:
    """Return the memory in bytes of each out-of-memory victim in the kernel's log, by pid.

    Return None if the log cannot be read here.
    """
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
