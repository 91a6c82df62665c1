"""Sets up cgroups so that members can have CPU and memory limits, and warns of limits it cannot set.

The cgroup in which the launcher was started is emptied of processes, and passes its controllers on to child cgroups.
The child `quaestor-launcher` holds the launcher, the actors and the members without limits. Each process of a member
with limits gets a child of its own, such as `member-Worker-1-...`.

If no agent has limits, the launcher stays in its cgroup and changes nothing.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

from quaestor_actors.adapters.machine import control_groups
from quaestor_actors.adapters.members import member_groups
from quaestor_actors.adapters.members.member_groups import MemberCgroups
from quaestor_actors.core.diagnosis.limit_rights import (
    CgroupLimitProblem,
    build_limit_warning,
    find_problem,
    list_configured_limits,
)
from quaestor_actors.core.member.limits import LAUNCHER_CGROUP_NAME, CgroupController
from quaestor_actors.core.spec import ClusterSpec

MAX_MOVE_PASSES = 20
"""One pass may not be enough, because a process can start another one before it is moved."""


class MemberLimits:
    """Prepares the launcher's cgroup. Supervisors create the cgroups of the members themselves."""

    def __init__(self, agents: Path, say: Callable[[str], None]) -> None:
        """`agents` is the directory of the supervisors' state files, whose path identifies this cluster's members."""
        self._agents, self._say = agents, say
        self._enabled: set[CgroupController] = set()
        self._warnings: list[str] = []
        """They are not printed again for the next configuration."""
        self._is_first = True

    def prepare(self, spec: ClusterSpec) -> None:
        """Enable the controllers that a specification's limits need, before supervisors get it."""
        is_needed = any(controller not in self._enabled for _, controller in list_configured_limits(spec))
        lines = list(self._set_up(spec)) if is_needed else []
        for line in lines:
            if line not in self._warnings:
                self._say(line)
        self._warnings, self._is_first = lines, False

    def _set_up(self, spec: ClusterSpec) -> Iterator[str]:
        # Most clusters have no limits.
        from quaestor_actors.adapters.members import limit_rights  # noqa: PLC0415

        rights = limit_rights.detect_rights(os.getpid(), self._agents)
        yield from map(str, limit_rights.find_unenforceable_limits(spec, rights, is_running=True))
        possible = [each for each in list_configured_limits(spec) if find_problem(rights, each[1]) is None]
        if not possible or rights.home is None:
            return
        home = Path(rights.home)
        try:
            _move_processes(home, lambda: limit_rights.find_cluster_pids(os.getpid(), self._agents))
            yield from self._enable(home, {controller for _, controller in possible})
        except OSError as error:
            cause = f"the kernel refuses {error.filename}: {error.strerror}"
            found = CgroupLimitProblem(cause=cause, remedy="start the cluster in a new control group of its own")
            yield from (str(build_limit_warning(*each, found, if_started_here=False)) for each in possible)
            return
        # Later, a new limit replaces the members anyway.
        if self._is_first:
            yield from map(str, limit_rights.find_unapplied_limits(spec, rights, self._agents))

    def _enable(self, home: Path, controllers: Collection[CgroupController]) -> Iterator[str]:
        """Enable controllers for the members' cgroups, and reapply the limits of the cgroups that exist."""
        file = home / "cgroup.subtree_control"
        new = [each for each in controllers if each not in control_groups.read_words(file)]
        if new:
            control_groups.write_control_file(file, " ".join(f"+{each}" for each in new))
        self._enabled.update(controllers)
        groups = MemberCgroups(self._agents)
        if self._is_first:
            groups.remove_unused()
        existing = list(groups.iter_cgroups())
        for group, limits in existing:
            # Its member may end at this moment.
            with contextlib.suppress(FileNotFoundError):
                member_groups.apply_limits(group, limits)
        if CgroupController.MEMORY in new and any(limits.memory_bytes for _, limits in existing):
            # "Memory Ownership" in the kernel's cgroup-v2 document: memory stays with the group that was charged.
            yield (
                "the members that kept running have their limits again; "
                "the memory that they have taken so far does not count until they are restarted"
            )

    def clean_up(self) -> None:
        """Remove empty member cgroups, and disable the controllers so that systemd can restart the launcher.

        Call this after all actors have ended.

        systemd starts the launcher directly in the service's cgroup, and the kernel refuses that while the cgroup has
        controllers enabled for its children. The cgroup is not recreated either, as long as members keep running in it.
        `DelegateSubgroup=` does not help: newer versions of systemd still start the process in the service's cgroup,
        and move it afterwards.
        """
        own = control_groups.find_process_cgroup(os.getpid())
        if own is None or own.name != LAUNCHER_CGROUP_NAME:
            return
        from quaestor_actors.adapters.members.limit_rights import is_service_main_process  # noqa: PLC0415

        groups = MemberCgroups(self._agents)
        groups.remove_unused()
        if not is_service_main_process(os.getpid()):
            return
        try:
            control_groups.write_control_file(
                own.parent / "cgroup.subtree_control", " ".join(f"-{each}" for each in CgroupController)
            )
        except OSError as error:
            self._say(f"the service cannot start again while members keep running: {error.strerror}: {error.filename}")
            return
        if any(groups.iter_cgroups()):
            self._say("the members that keep running have no limits until the service starts again")


def _move_processes(home: Path, list_pids: Callable[[], Collection[int]]) -> None:
    """Move the cluster's processes from a cgroup into the launcher's child cgroup, or raise an OSError."""
    (home / LAUNCHER_CGROUP_NAME).mkdir(exist_ok=True)
    for _ in range(MAX_MOVE_PASSES):
        if not (pids := list_pids()):
            return
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                control_groups.write_control_file(home / LAUNCHER_CGROUP_NAME / "cgroup.procs", str(pid))
