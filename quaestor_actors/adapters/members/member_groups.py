"""Makes a control group for each process of a member with limits, tells whether its limit killed it, and removes it."""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Iterator
from pathlib import Path

from quaestor_actors.adapters.machine import control_groups
from quaestor_actors.core.member.limits import LAUNCHER_GROUP, Controller, Limits, group_name, kill_reason, limits_in

_STDERR = 2
_log = logging.getLogger(__name__)


def join(group: Path) -> None:
    """Move this process into a group. A new member calls it before its program runs, and before it changes its user."""
    try:
        control_groups.write(group / "cgroup.procs", "0")
    except OSError as error:
        # This is the member's output already.
        os.write(_STDERR, os.fsencode(f"quaestor: this member runs without its limits: {error.strerror}: {group}\n"))


def controllers_of(group: Path) -> list[str]:
    """Return the controllers that can limit a group at present."""
    return control_groups.words(group / "cgroup.controllers")


def enforce(group: Path, limits: Limits) -> None:
    """Write those limits of a group whose controllers it has. The launcher has reported the missing controllers.

    Raises:
        OSError: the kernel refuses a limit.
    """
    present = controllers_of(group)
    for controller in limits.controllers:
        for name, text in limits.files(controller).items() if controller in present else ():
            # A kernel that has no swap, or does not count it, has no such file.
            if name != "memory.swap.max" or (group / name).exists():
                control_groups.write(group / name, text)


class MemberGroups:
    """The groups of one cluster's members."""

    def __init__(self, agents_directory: Path) -> None:
        """Take the folder with the cluster's state files, which tells it from other clusters."""
        self._cluster = str(agents_directory)
        self._followed: dict[int, Path] = {}
        """By the pid of the member. They stay until its end is explained, even if they are empty."""
        self._may_have_leftovers = True

    def make(self, limits: Limits, *, member: str, mark: str) -> Path | None:
        """Return a new group for a process of a member; None: the launcher may make no groups, and has reported that.

        Raises:
            OSError: the kernel refuses the group or a limit.
        """
        own = control_groups.group_of(os.getpid())
        if own is None or own.name != LAUNCHER_GROUP:
            return None
        group = own.with_name(group_name(limits, cluster=self._cluster, member=member, mark=mark))
        self._may_have_leftovers = True
        group.mkdir(exist_ok=True)
        enforce(group, limits)
        return group

    def find(self, pid: int) -> Path | None:
        """Return the group of a live member; None: it has none of its own."""
        group = control_groups.group_of(pid)
        return group if group is not None and self._limits_of(group) is not None else None

    def has_limit(self, pid: int, controller: Controller) -> bool:
        """Return whether a live member has a limit of this kind."""
        if (group := self.find(pid)) is None or (limits := self._limits_of(group)) is None:
            return False
        first, *_ = limits.files(controller)
        return control_groups.words(group / first)[:1] not in ([], ["max"])

    def follow(self, pid: int, group: Path | None) -> None:
        """Remember the group of a member, if it has one: /proc does not name it after the member's end."""
        if group is not None:
            self._followed[pid] = group

    def let_go(self, pid: int) -> None:
        """Forget the group of a member that goes on."""
        if self._followed.pop(pid, None) is not None:
            self._may_have_leftovers = True

    def ended(self, pid: int) -> str | None:
        """Remove the group of a member that has ended; return the reason of the end if its limit has killed it."""
        if (group := self._followed.pop(pid, None)) is None or (limits := self._limits_of(group)) is None:
            return None
        try:
            events = (group / "memory.events").read_text(encoding="ascii")
        except OSError as error:
            # It has no memory controller, or systemd removes it with the scope of an earlier launcher.
            if error.errno not in {errno.ENOENT, errno.ENODEV}:
                raise
            events = ""
        if not _remove(group):
            self._may_have_leftovers = True
        return kill_reason(limits, events)

    def remove_empty(self) -> None:
        """Remove the groups whose last process ended later than the member, or while no supervisor ran."""
        if self._may_have_leftovers:
            followed = set(self._followed.values())
            removed = [_remove(group) for group, _ in self.existing() if group not in followed]
            self._may_have_leftovers = not all(removed)

    def existing(self) -> Iterator[tuple[Path, Limits]]:
        """Yield the groups of this cluster's members beside that of this process, each with its limits."""
        home = control_groups.home_of(os.getpid())
        for group in home.iterdir() if home is not None and os.access(home, os.W_OK) else ():
            if (limits := self._limits_of(group)) is not None:
                yield group, limits

    def _limits_of(self, group: Path) -> Limits | None:
        return limits_in(group.name, cluster=self._cluster)


def _remove(group: Path) -> bool:
    """Remove a group with the groups that its member has made; return False if it still has processes."""
    try:
        for folder, _, _ in os.walk(group, topdown=False):
            Path(folder).rmdir()
    except OSError as error:
        if error.errno == errno.EBUSY:
            return False
        if error.errno != errno.ENOENT:
            _log.warning("cannot remove the control group %s: %s", group, error.strerror)
    return True
