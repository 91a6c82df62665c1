"""Manages a control group for each member process with limits, and tells whether a limit killed it."""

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

_STDERR_FD = 2
_log = logging.getLogger(__name__)


def join_cgroup(group: Path) -> None:
    """Move this process into a cgroup.

    A new member calls this before its program runs, and before it changes its user.
    """
    try:
        control_groups.write_control_file(group / "cgroup.procs", "0")
    except OSError as error:
        # Standard error is already the member's log.
        os.write(_STDERR_FD, os.fsencode(f"quaestor: this member runs without its limits: {error.strerror}: {group}\n"))


def list_controllers(group: Path) -> list[str]:
    """Return the names of the controllers that are available in a cgroup."""
    return control_groups.read_control_file_words(group / "cgroup.controllers")


def apply_limits(group: Path, limits: CgroupLimits) -> None:
    """Write CPU and memory limits into a cgroup, skipping those whose controller is missing.

    The launcher has reported the missing controllers.

    Raises:
        OSError: the kernel refuses a limit.
    """
    available_controllers = list_controllers(group)
    for controller in limits.controllers:
        for name, text in limits.build_control_files(controller).items() if controller in available_controllers else ():
            # A kernel that has no swap, or does not count it, has no such file.
            if name != "memory.swap.max" or (group / name).exists():
                control_groups.write_control_file(group / name, text)


class MemberCgroups:
    """Creates, tracks and removes the cgroups that enforce the CPU and memory limits of members."""

    def __init__(self, agents_directory: Path) -> None:
        """Store the directory with the cluster's state files, which distinguishes it from other clusters."""
        self._agents_directory = str(agents_directory)
        self._cgroups_by_pid: dict[int, Path] = {}
        """The cgroup directory of each member, by pid.

        Even an empty cgroup is kept until it has been checked for an out-of-memory kill of the member.
        """
        self._may_have_unused_cgroups = True

    def create_cgroup(self, limits: CgroupLimits, *, member: str, environment_tag: str) -> Path | None:
        """Create a cgroup with limits for a member's process, or return None if that is not allowed.

        None needs no message, because the launcher has already reported that it may not create cgroups.

        Raises:
            OSError: the kernel refuses the group or a limit.
        """
        own = control_groups.find_process_cgroup(os.getpid())
        if own is None or own.name != LAUNCHER_CGROUP_NAME:
            return None
        group = own.with_name(
            build_cgroup_name(limits, cluster=self._agents_directory, member=member, environment_tag=environment_tag)
        )
        self._may_have_unused_cgroups = True
        group.mkdir(exist_ok=True)
        apply_limits(group, limits)
        return group

    def find_cgroup(self, pid: int) -> Path | None:
        """Return the cgroup of a live member, or None if it has none of its own."""
        group = control_groups.find_process_cgroup(pid)
        return group if group is not None and self._parse_limits_from_cgroup_name(group) is not None else None

    def has_limit(self, pid: int, controller: CgroupController) -> bool:
        """Return whether a live member's cgroup has a limit for this controller."""
        if (group := self.find_cgroup(pid)) is None or (limits := self._parse_limits_from_cgroup_name(group)) is None:
            return False
        first, *_ = limits.build_control_files(controller)
        return control_groups.read_control_file_words(group / first)[:1] not in ([], ["max"])

    def track_cgroup(self, pid: int, group: Path | None) -> None:
        """Remember the cgroup of a member, if it has one, so that it can be checked after the member's exit.

        By then, /proc no longer shows the member's cgroup.
        """
        if group is not None:
            self._cgroups_by_pid[pid] = group

    def untrack_cgroup(self, pid: int) -> None:
        """Stop tracking a member's cgroup without removing it, for a member that keeps running."""
        if self._cgroups_by_pid.pop(pid, None) is not None:
            self._may_have_unused_cgroups = True

    def remove_cgroup_and_explain_oom(self, pid: int) -> str | None:
        """Remove the cgroup of an ended member, and return a message if its memory limit killed it."""
        if (group := self._cgroups_by_pid.pop(pid, None)) is None or (
            limits := self._parse_limits_from_cgroup_name(group)
        ) is None:
            return None
        try:
            events = (group / "memory.events").read_text(encoding="ascii")
        except OSError as error:
            # It has no memory controller, or systemd removes it with the scope of an earlier launcher.
            if error.errno not in {errno.ENOENT, errno.ENODEV}:
                raise
            events = ""
        if not _remove_cgroup(group):
            self._may_have_unused_cgroups = True
        return explain_oom_kill(limits, events)

    def remove_empty_cgroups(self) -> None:
        """Remove the members' cgroups that are empty and no longer tracked.

        A cgroup is left over like this if its last process has outlived the member, or has ended while no supervisor
        ran.
        """
        if self._may_have_unused_cgroups:
            followed = set(self._cgroups_by_pid.values())
            removed = [_remove_cgroup(group) for group, _ in self.iter_cgroups() if group not in followed]
            self._may_have_unused_cgroups = not all(removed)

    def iter_cgroups(self) -> Iterator[tuple[Path, CgroupLimits]]:
        """Yield the cgroup of each of this cluster's members, with its limits.

        These cgroups are siblings of the cgroup of this process.
        """
        home = control_groups.find_base_cgroup(os.getpid())
        for group in home.iterdir() if home is not None and os.access(home, os.W_OK) else ():
            if (limits := self._parse_limits_from_cgroup_name(group)) is not None:
                yield group, limits

    def _parse_limits_from_cgroup_name(self, group: Path) -> CgroupLimits | None:
        return parse_cgroup_name(group.name, cluster=self._agents_directory)


def _remove_cgroup(group: Path) -> bool:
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
