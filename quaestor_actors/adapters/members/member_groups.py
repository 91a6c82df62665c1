"""Creates and removes the control groups that limit members."""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Iterator
from pathlib import Path

from quaestor_actors.adapters.machine import control_groups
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
        return control_groups.read_words(group / first)[:1] not in ([], ["max"])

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
    available = control_groups.read_words(group / "cgroup.controllers")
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
