"""Prepares the launcher's control group for members with limits, and reports each limit that they will not have.

    the group in which the launcher was started     has no processes, and gives its controllers to its children
    ├─ quaestor-launcher                            launcher, actors, and members without limits
    └─ member-Worker-1-...                          one for each process of a member with limits

A launcher whose agents have no limits stays where it is, and changes nothing.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from quaestor_actors.adapters.machine import control_groups
from quaestor_actors.adapters.members import member_groups
from quaestor_actors.adapters.members.member_groups import MemberGroups
from quaestor_actors.core.diagnosis.limit_rights import Obstacle, obstacle, unenforced, wanted_limits
from quaestor_actors.core.member.limits import LAUNCHER_GROUP, Controller
from quaestor_actors.core.spec import ClusterSpec

MOST_ROUNDS = 20
"""How often the processes of the group are listed: one that has not been moved yet may start another one."""


class MemberLimits:
    """The launcher's part in the limits of members. Supervisors make the groups of the members themselves."""

    def __init__(self, agents_directory: Path, say: Callable[[str], None]) -> None:
        """Take the folder with which the cluster's members are marked, and a function that gets lines for the user."""
        self._agents_directory = agents_directory
        self._say = say
        self._enabled: set[Controller] = set()
        self._said: list[str] = []
        """The lines about the last specification; the next one repeats none of them."""
        self._has_begun = False

    def prepare(self, spec: ClusterSpec) -> None:
        """Make the limits of a specification possible; call it before supervisors get that specification."""
        is_needed = any(controller not in self._enabled for _, controller in wanted_limits(spec))
        lines = list(self._prepare(spec)) if is_needed else []
        for line in lines:
            if line not in self._said:
                self._say(line)
        self._said, self._has_begun = lines, True

    def _prepare(self, spec: ClusterSpec) -> Iterator[str]:
        # Most clusters have no limits.
        from quaestor_actors.adapters.members import limit_rights  # noqa: PLC0415

        rights = limit_rights.rights_of(os.getpid(), self._agents_directory)
        yield from map(str, limit_rights.hindered_limits(spec, rights, is_running=True))
        possible = [each for each in wanted_limits(spec) if obstacle(rights, each[1]) is None]
        if not possible or rights.home is None:
            return
        home = Path(rights.home)
        try:
            _leave(home, lambda: limit_rights.own_processes(os.getpid(), self._agents_directory))
            yield from self._enable(home, {controller for _, controller in possible})
        except OSError as error:
            cause = f"the kernel refuses {error.filename}: {error.strerror}"
            found = Obstacle(cause=cause, remedy="start the cluster in a new control group of its own")
            yield from (str(unenforced(*each, found, if_started_here=False)) for each in possible)
            return
        # Later, a new limit replaces the members anyway.
        if not self._has_begun:
            yield from map(str, limit_rights.missing_limits(spec, rights, self._agents_directory))

    def _enable(self, home: Path, controllers: Collection[Controller]) -> Iterator[str]:
        """Give the controllers to the groups of members, and put the limits of those that exist back in force."""
        file = home / "cgroup.subtree_control"
        new = [each for each in controllers if each not in control_groups.words(file)]
        if new:
            control_groups.write(file, " ".join(f"+{each}" for each in new))
        self._enabled.update(controllers)
        groups = MemberGroups(self._agents_directory)
        if not self._has_begun:
            groups.remove_empty()
        existing = list(groups.existing())
        for group, limits in existing:
            # Its member may end at this moment.
            with contextlib.suppress(FileNotFoundError):
                member_groups.enforce(group, limits)
        if Controller.MEMORY in new and any(limits.memory_bytes for _, limits in existing):
            # "Memory Ownership" in the kernel's cgroup-v2 document: memory stays with the group that was charged.
            yield (
                "the members that kept running have their limits again; "
                "the memory that they have taken so far does not count until they are restarted"
            )

    def end(self) -> None:
        """Remove empty groups, and let systemd start the next launcher; call it after the last tree has ended.

        systemd starts a service's process in the service's own group. The kernel refuses that while this group gives
        controllers to children, and members that run on keep the group alive. `DelegateSubgroup=` is no way out: newer
        versions of systemd move the process there only after they have started it in the service's group.
        """
        own = control_groups.group_of(os.getpid())
        if own is None or own.name != LAUNCHER_GROUP:
            return
        from quaestor_actors.adapters.members.limit_rights import is_main_of_service  # noqa: PLC0415

        groups = MemberGroups(self._agents_directory)
        groups.remove_empty()
        if not is_main_of_service(os.getpid()):
            return
        try:
            control_groups.write(own.parent / "cgroup.subtree_control", " ".join(f"-{each}" for each in Controller))
        except OSError as error:
            self._say(f"the service cannot start again while members keep running: {error.strerror}: {error.filename}")
            return
        if any(groups.existing()):
            self._say("the members that keep running have no limits until the service starts again")


def _leave(home: Path, own_processes: Callable[[], Collection[int]]) -> None:
    """Move the cluster's processes from a group into the launcher's group below it.

    Raises:
        OSError: the kernel refuses it.
    """
    (home / LAUNCHER_GROUP).mkdir(exist_ok=True)
    for _ in range(MOST_ROUNDS):
        if not (pids := own_processes()):
            return
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                control_groups.write(home / LAUNCHER_GROUP / "cgroup.procs", str(pid))
