"""Looks at what this machine lets a launcher do with control groups, and at which limits its members have.

It changes nothing, so `check` and `doctor` can ask about a launcher that runs in another group than they do.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import psutil

from quaestor_actors.adapters.machine import control_groups, systemd
from quaestor_actors.adapters.members import marks
from quaestor_actors.adapters.members.member_groups import MemberGroups
from quaestor_actors.core.diagnosis import limit_rights
from quaestor_actors.core.diagnosis.limit_rights import Rights, Unenforced, Unit, unit_of
from quaestor_actors.core.hosts.selector import by_number, named
from quaestor_actors.core.member.limits import LAUNCHER_GROUP, Controller
from quaestor_actors.core.member.marks import agent_and_member
from quaestor_actors.core.spec import ClusterSpec

ASK_SYSTEMD_S = 5.0
_SYSTEMD = Path("/run/systemd/system")
"""It exists if systemd manages the machine; see sd_booted(3)."""


def rights_of(launcher: int, agents_directory: Path) -> Rights:
    """Return what the machine offers to a launcher.

    Args:
        launcher: its pid.
        agents_directory: the folder with which the members of its cluster are marked.
    """
    in_v1, has_systemd = control_groups.controllers_in_v1(launcher), _SYSTEMD.is_dir()
    home, mount = control_groups.home_of(launcher), control_groups.mount_of(launcher)
    if home is None or mount is None:
        return Rights(home=None, in_v1=in_v1, has_systemd=has_systemd)
    uid, is_root = _uid_of(launcher), _is_root(home)
    in_kernel = control_groups.words(mount.folder / "cgroup.controllers") if _is_root(mount.folder) else Controller
    strangers = set() if is_root else set(_parents_in(home)) - own_processes(launcher, agents_directory)
    return Rights(
        home=home,
        uid=uid,
        in_v1=in_v1,
        not_in_kernel=frozenset(Controller) - frozenset(in_kernel),
        offered=frozenset(control_groups.words(home / "cgroup.controllers")),
        is_root=is_root,
        has_systemd=has_systemd,
        is_delegated=has_systemd and _is_delegated(home),
        is_unit_own=is_main_of_service(launcher),
        is_read_only=mount.is_read_only,
        is_writable=all(_may_write(uid, home / name) for name in (".", "cgroup.procs", "cgroup.subtree_control")),
        strangers=tuple(filter(None, map(_described, sorted(strangers)))),
    )


def is_main_of_service(launcher: int) -> bool:
    """Return whether systemd has started a launcher as a service, and no other process of that service has."""
    home = control_groups.home_of(launcher)
    try:
        environ = systemd.environment_of(launcher)
    except OSError:
        return False
    return home is not None and home.suffix == ".service" and systemd.has_started(launcher, environ)


def own_processes(launcher: int, agents_directory: Path) -> set[int]:
    """Return the cluster's processes in the group in which its launcher was started; see `rights_of`."""
    home = control_groups.home_of(launcher)
    parents = {} if home is None else _parents_in(home)
    if home is None or not parents or is_main_of_service(launcher):
        # Everything in a service descends from this launcher or from an earlier one.
        return set(parents)
    marked = {each.pid for each in marks.find_marked(f"{agents_directory}/")}
    moved = map(int, control_groups.words(home / LAUNCHER_GROUP / "cgroup.procs"))
    # A process may have been started while its parent was moved.
    family = {**parents, **{pid: _parent_of(pid) or 0 for pid in moved}}
    return limit_rights.descendants(family, {_first_of(launcher), launcher, *marked}) & set(parents)


def _first_of(launcher: int) -> int:
    """Return the command that has forked a launcher and waits for its start (`--detach`); else the launcher."""
    try:
        process = psutil.Process(launcher)
        parent = process.parent()
        return parent.pid if parent is not None and parent.cmdline() == process.cmdline() else launcher
    except psutil.Error:
        return launcher


def _parents_in(group: Path) -> Mapping[int, int]:
    # A process of another pid namespace is listed as 0.
    found = {pid: _parent_of(pid) if pid else 0 for pid in map(int, control_groups.words(group / "cgroup.procs"))}
    return {pid: parent for pid, parent in found.items() if parent is not None}


def _parent_of(pid: int) -> int | None:
    try:
        return psutil.Process(pid).ppid()
    except psutil.Error:
        return None


def _uid_of(pid: int) -> int:
    try:
        return psutil.Process(pid).uids().effective
    except psutil.Error:
        return os.geteuid()


def _described(pid: int) -> str:
    """Return a process as text for people; empty if it has ended."""
    try:
        return f"{psutil.Process(pid).name()}, pid {pid}" if pid else "one outside this container"
    except psutil.Error:
        return ""


def _is_root(group: Path) -> bool:
    # The top of a container's groups has this file, and has no exception from the rules.
    return not (group / "cgroup.type").exists()


def _may_write(uid: int, path: Path) -> bool:
    return os.access(path, os.W_OK) if uid == os.geteuid() else uid in {0, path.stat().st_uid}


def _is_delegated(home: Path) -> bool:
    """Return whether systemd has delegated a group. Root may write to every group, so permissions do not tell."""
    if (unit := unit_of(home)) is None:
        return False
    # systemd changes the owner of a system unit's group only to delegate it. That needs no bus.
    return (not unit.per_user and home.stat().st_uid != 0) or _says_delegated(unit)


def _says_delegated(unit: Unit) -> bool:
    command = ["systemctl", "--user" if unit.per_user else "--system", "show", "--property=Delegate", "--", unit.name]
    try:
        answer = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=ASK_SYSTEMD_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        # Without systemd's word the group stays systemd's, and the warning says so.
        return False
    return answer.stdout.strip() == b"Delegate=yes"


def hindered_limits(spec: ClusterSpec, rights: Rights, *, is_running: bool) -> Iterator[Unenforced]:
    """Yield the limits that a launcher with these rights cannot enforce.

    Args:
        spec: of its cluster.
        rights: of the launcher; if none runs, of this process in its place.
        is_running: a launcher runs.
    """
    for agent, controller in limit_rights.wanted_limits(spec):
        if (found := limit_rights.obstacle(rights, controller)) is not None:
            is_certain = is_running or limit_rights.obstacle_of_machine(rights, controller) is not None
            yield limit_rights.unenforced(agent, controller, found, if_started_here=not is_certain)


def missing_limits(spec: ClusterSpec, rights: Rights, agents_directory: Path) -> Iterator[Unenforced]:
    """Yield the limits that new members would get, and that running ones lack: these were started without them."""
    groups = MemberGroups(agents_directory)
    members = {each.pid: agent_and_member(mark) for each, mark in marks.find_tagged(f"{agents_directory}/").items()}
    for agent, controller in limit_rights.wanted_limits(spec):
        own = {pid: name for pid, (of, name) in members.items() if of == agent.agent_type}
        without = sorted({name for pid, name in own.items() if not groups.has_limit(pid, controller)}, key=by_number)
        # The next run of a job gets its limits anyway, and a restart would end the present one.
        if without and agent.job is None and limit_rights.obstacle(rights, controller) is None:
            yield Unenforced(
                where=limit_rights.place_of_limit(agent, controller),
                what=f"{named(without)} {'were' if len(without) > 1 else 'was'} started without this limit",
                remedy=f"new processes get it: `quaestor restart {agent.agent_type} --rolling`",
            )
