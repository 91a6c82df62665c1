"""Limits members by control groups, and tells whether one was killed at its own limit of memory or at a wider one."""

from __future__ import annotations

import errno
import logging
import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.machine import control_groups
from quaestor_actors.adapters.members.processes import UNKNOWN_EXIT_REASON, ProcessExit
from quaestor_actors.core.member.limits import (
    LAUNCHER_CGROUP_NAME,
    CgroupController,
    CgroupLimits,
    build_cgroup_name,
    explain_oom_kill,
    parse_cgroup_name,
)

_log = logging.getLogger(__name__)


class MemberCgroups:
    """One cgroup for each process with limits. The directory of the state files tells this cluster from others."""

    def __init__(self, agents_directory: Path) -> None:
        self._cluster = str(agents_directory)
        self._tracked: dict[int, Path] = {}
        """By pid. Even an empty cgroup is kept until it has been checked for a kill of its member."""
        self._may_have_unused = True

    def create(self, limits: CgroupLimits, *, member: str, tag: str) -> Path | None:
        """Return None if that is not allowed, as the launcher has reported. Raise `OSError` if the kernel refuses."""
        own = control_groups.find_process_cgroup(os.getpid())
        if own is None or own.name != LAUNCHER_CGROUP_NAME:
            return None
        group = own.with_name(build_cgroup_name(limits, cluster=self._cluster, member=member, environment_tag=tag))
        self._may_have_unused = True
        group.mkdir(exist_ok=True)
        apply_limits(group, limits)
        return group

    def find(self, pid: int) -> Path | None:
        """Return the cgroup of a live member, or None if it has none of its own."""
        group = control_groups.find_process_cgroup(pid)
        return group if group is not None and self._parse_limits(group) is not None else None

    def has_limit(self, pid: int, controller: CgroupController) -> bool:
        if (group := self.find(pid)) is None or (limits := self._parse_limits(group)) is None:
            return False
        first, *_ = limits.build_control_files(controller)
        return control_groups.read_control_file_words(group / first)[:1] not in ([], ["max"])

    def track(self, pid: int, group: Path | None) -> None:
        """Remember a member's cgroup, which /proc no longer shows after its exit."""
        if group is not None:
            self._tracked[pid] = group

    def untrack(self, pid: int) -> None:
        """For a member that keeps running."""
        if self._tracked.pop(pid, None) is not None:
            self._may_have_unused = True

    def reap(self, pid: int) -> str | None:
        """Remove the cgroup of an ended member, and return a reason if its memory limit has killed it."""
        if (group := self._tracked.pop(pid, None)) is None or (limits := self._parse_limits(group)) is None:
            return None
        try:
            events = (group / "memory.events").read_text(encoding="ascii")
        except OSError as error:
            # It has no memory controller, or systemd removes it with the scope of an earlier launcher.
            if error.errno not in {errno.ENOENT, errno.ENODEV}:
                raise
            events = ""
        if not _remove(group):
            self._may_have_unused = True
        return explain_oom_kill(limits, events)

    def remove_unused(self) -> None:
        """A cgroup is left over if its last process has outlived the member, or has ended while no supervisor ran."""
        if self._may_have_unused:
            tracked = set(self._tracked.values())
            removed = [_remove(group) for group, _ in self.iter_cgroups() if group not in tracked]
            self._may_have_unused = not all(removed)

    def iter_cgroups(self) -> Iterator[tuple[Path, CgroupLimits]]:
        """They are siblings of the cgroup of this process."""
        home = control_groups.find_base_cgroup(os.getpid())
        for group in home.iterdir() if home is not None and os.access(home, os.W_OK) else ():
            if (limits := self._parse_limits(group)) is not None:
                yield group, limits

    def _parse_limits(self, group: Path) -> CgroupLimits | None:
        return parse_cgroup_name(group.name, cluster=self._cluster)


def apply_limits(group: Path, limits: CgroupLimits) -> None:
    """Skip those whose controller is missing, as the launcher has reported. Raise `OSError` if the kernel refuses."""
    available = control_groups.read_control_file_words(group / "cgroup.controllers")
    for controller in limits.controllers:
        for name, text in limits.build_control_files(controller).items() if controller in available else ():
            # A kernel that has no swap, or does not count it, has no such file.
            if name != "memory.swap.max" or (group / name).exists():
                control_groups.write_control_file(group / name, text)


def _remove(group: Path) -> bool:
    """Remove a cgroup and the cgroups nested in it, and return False if it still has processes."""
    try:
        for directory, _, _ in os.walk(group, topdown=False):
            Path(directory).rmdir()
    except OSError as error:
        if error.errno == errno.EBUSY:
            return False
        if error.errno != errno.ENOENT:
            _log.warning("cannot remove the control group %s: %s", group, error.strerror)
    return True


# Kills at the limit of the machine, or of the cluster's cgroup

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
