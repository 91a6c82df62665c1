"""Tells whether the kernel has killed a member for memory: the machine had none left, or its control group.

A parent only sees SIGKILL. But the kernel counts these kills, for each control group and for the machine, and every
user can read the numbers. If one has grown since the last look, some process was killed for memory. The kernel's log
says which one, and how much it had. Without access to the log, a process that has just ended by SIGKILL counts as
killed for memory.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.members.processes import UNKNOWN_END, Ending
from quaestor_actors.core.member.limits import LAUNCHER_GROUP

_SIGKILL = "killed by SIGKILL"
_CHILD_KILLED = f"exited with code {128 + 9}"
"""How a shell ends after the program that it waited for was killed by SIGKILL."""
_KILOBYTE, _MEGABYTE = 1 << 10, 1 << 20
_MACHINE = Path("/proc/vmstat")
_GROUPS = Path("/sys/fs/cgroup")
_LOG = "/dev/kmsg"
_LONGEST_RECORD = 8192
_LOGGED_KILL = re.compile(
    rb"Killed process (\d+) \(.*\) total-vm:\d+kB, anon-rss:(\d+)kB, file-rss:(\d+)kB(?:, shmem-rss:(\d+)kB)?"
)
_PIDS_OF_THE_MACHINE = "pid:[4026531836]"
"""The kernel's log has the pids of this namespace; in a container, processes have others."""


class MemoryKills:
    """The kills for memory that are known already, and belong to no later end of a process."""

    def __init__(self, counter: Path | None = None) -> None:
        """Begin with the present number.

        Args:
            counter: a file with a line `oom_kill` and the number; None: the one that counts the fewest processes of
                others.
        """
        self._counter = counter or _nearest_counter()
        self._known = self._count()

    def look(self) -> None:
        """Forget the kills of other processes. The sooner this follows them, the less they can confuse."""
        self._known = self._count()

    def explained(self, ending: Ending, pid: int) -> Ending:
        """Return how a process ended, with the memory that it had if the kernel has killed it for that."""
        if ending.reason not in {_SIGKILL, _CHILD_KILLED, UNKNOWN_END} or self._count() <= self._known:
            return ending
        logged = _logged_kills()
        peak_bytes, how = ending.peak_bytes, "the machine or its control group had none left"
        if ending.reason == _CHILD_KILLED:
            how = f"a process that it had started; {ending.reason}"
        elif logged is not None and pid in logged:
            peak_bytes = logged[pid]
        elif logged is not None or ending.reason == UNKNOWN_END:
            return ending
        # Another member may have been killed at the same time, and its end comes next.
        self._known += 1
        size = "" if peak_bytes is None else f" at {peak_bytes / _MEGABYTE:.0f} MB"
        return replace(ending, reason=f"killed for memory{size}: {how}")

    def _count(self) -> int:
        """Return how many processes the kernel has killed for memory; 0 if that is not known."""
        try:
            text = self._counter.read_bytes()
        except OSError:
            # The control group was removed: this process has been moved to another one.
            return 0
        return int(text.partition(b"\noom_kill ")[2].partition(b"\n")[0] or 0)


def _nearest_counter() -> Path:
    """Return the file that counts the kills in the control group of this process, or else on the whole machine."""
    groups = Path("/proc/self/cgroup").read_text().splitlines()
    own = next((line.removeprefix("0::/") for line in groups if line.startswith("0::/")), "")
    # Members with limits are beside the launcher's group, and the parent counts for all of them.
    events = _GROUPS / own.removesuffix(LAUNCHER_GROUP) / "memory.events"
    return events if events.exists() else _MACHINE


def _logged_kills() -> Mapping[int, int] | None:
    """Return the bytes of each process that was killed for memory, by pid; None if the log cannot be read here."""
    if str(Path("/proc/self/ns/pid").readlink()) != _PIDS_OF_THE_MACHINE:
        return None
    try:
        log = os.open(_LOG, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return None
    kills: dict[int, int] = {}
    try:
        while True:
            try:
                record = os.read(log, _LONGEST_RECORD)
            except BrokenPipeError:
                # This record was overwritten meanwhile; the next call returns the oldest one.
                continue
            except BlockingIOError:
                return kills
            if found := _LOGGED_KILL.search(record):
                pid, *kilobytes = (int(number or 0) for number in found.groups())
                kills[pid] = sum(kilobytes) * _KILOBYTE
    finally:
        os.close(log)
