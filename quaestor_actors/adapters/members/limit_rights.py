"""Finds out what a launcher may do with cgroups on this machine, and which limits its members have.

This module only reads. So the commands `check` and `doctor` can use it to inspect a launcher that runs in another
cgroup than their own. `launcher` is its pid, and `agents_directory` is what the tags of its members name.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import psutil

from quaestor_actors.adapters.machine import control_groups, systemd
from quaestor_actors.adapters.members import membership, output_relay
from quaestor_actors.adapters.members.member_groups import MemberCgroups
from quaestor_actors.core.diagnosis import limit_rights
from quaestor_actors.core.diagnosis.limit_rights import (
    CgroupRights,
    EnclosingSystemdUnit,
    UnenforcedLimit,
    find_systemd_unit_of_cgroup,
)
from quaestor_actors.core.hosts.selector import build_member_sort_key, format_member_list
from quaestor_actors.core.member.limits import LAUNCHER_CGROUP_NAME, CgroupController
from quaestor_actors.core.member.process_tags import parse_agent_and_member
from quaestor_actors.core.spec import ClusterSpec

SYSTEMCTL_TIMEOUT_S = 5.0
_SYSTEMD_RUN_DIRECTORY = Path("/run/systemd/system")
"""The directory that exists if systemd manages the machine; see sd_booted(3)."""


def detect_rights(launcher: int, agents_directory: Path) -> CgroupRights:
    in_v1, has_systemd = control_groups.list_v1_controllers(launcher), _SYSTEMD_RUN_DIRECTORY.is_dir()
    home, mount = control_groups.find_base_cgroup(launcher), control_groups.find_cgroup_mount(launcher)
    if home is None or mount is None:
        return CgroupRights(home=None, v1_controllers=in_v1, has_systemd=has_systemd)
    uid, is_root = _read_effective_uid(launcher), _is_root_cgroup(home)
    in_kernel = (
        control_groups.read_words(mount.directory / "cgroup.controllers")
        if _is_root_cgroup(mount.directory)
        else CgroupController
    )
    foreign_pids = set() if is_root else set(_read_parent_pids(home)) - find_cluster_pids(launcher, agents_directory)
    return CgroupRights(
        home=home,
        uid=uid,
        v1_controllers=in_v1,
        missing_controllers=frozenset(CgroupController) - frozenset(in_kernel),
        available_controllers=frozenset(control_groups.read_words(home / "cgroup.controllers")),
        is_root_cgroup=is_root,
        has_systemd=has_systemd,
        is_delegated=has_systemd and _is_cgroup_delegated(home),
        is_main_process=is_service_main_process(launcher),
        is_read_only=mount.is_read_only,
        is_writable=all(_can_user_write(uid, home / name) for name in (".", "cgroup.procs", "cgroup.subtree_control")),
        foreign_processes=tuple(filter(None, map(_describe_process, sorted(foreign_pids)))),
    )


def is_service_main_process(launcher: int) -> bool:
    """Return whether systemd itself has started a launcher, rather than another process of a service."""
    home = control_groups.find_base_cgroup(launcher)
    try:
        environ = systemd.read_process_environment(launcher)
    except OSError:
        return False
    return home is not None and home.suffix == ".service" and systemd.is_started_by_systemd(launcher, environ)


def find_cluster_pids(launcher: int, agents_directory: Path) -> set[int]:
    """Return the cluster's processes in the cgroup in which its launcher was started."""
    home = control_groups.find_base_cgroup(launcher)
    parents = {} if home is None else _read_parent_pids(home)
    if home is None or not parents or is_service_main_process(launcher):
        # Everything in a service descends from this launcher or from an earlier one.
        return set(parents)
    members, readers = membership.find_tagged_processes(f"{agents_directory}/"), output_relay.find_readers()
    marked = {each.pid for member in members for each in (member, output_relay.find_log_writer(member, readers))}
    moved = map(int, control_groups.read_words(home / LAUNCHER_CGROUP_NAME / "cgroup.procs"))
    # A process may have been started while its parent was moved.
    family = {**parents, **{pid: _read_parent_pid(pid) or 0 for pid in moved}}
    return limit_rights.find_descendant_pids(family, {_find_detacher(launcher), launcher, *marked}) & set(parents)


def _find_detacher(launcher: int) -> int:
    """Return the `--detach` command that has forked a launcher and still waits for its start, or else the launcher."""
    try:
        process = psutil.Process(launcher)
        parent = process.parent()
        return parent.pid if parent is not None and parent.cmdline() == process.cmdline() else launcher
    except psutil.Error:
        return launcher


def _read_parent_pids(group: Path) -> Mapping[int, int]:
    # A process of another pid namespace is listed as 0.
    pids = map(int, control_groups.read_words(group / "cgroup.procs"))
    found = {pid: _read_parent_pid(pid) if pid else 0 for pid in pids}
    return {pid: parent for pid, parent in found.items() if parent is not None}


def _read_parent_pid(pid: int) -> int | None:
    try:
        return psutil.Process(pid).ppid()
    except psutil.Error:
        return None


def _read_effective_uid(pid: int) -> int:
    try:
        return psutil.Process(pid).uids().effective
    except psutil.Error:
        return os.geteuid()


def _describe_process(pid: int) -> str:
    """Return "" if it has ended."""
    try:
        return f"{psutil.Process(pid).name()}, pid {pid}" if pid else "one outside this container"
    except psutil.Error:
        return ""


def _is_root_cgroup(group: Path) -> bool:
    # The top of a container's groups has this file, and has no exception from the rules.
    return not (group / "cgroup.type").exists()


def _can_user_write(uid: int, path: Path) -> bool:
    return os.access(path, os.W_OK) if uid == os.geteuid() else uid in {0, path.stat().st_uid}


def _is_cgroup_delegated(home: Path) -> bool:
    """Root may write to every cgroup, so permissions do not tell whether systemd has left it to its unit."""
    if (unit := find_systemd_unit_of_cgroup(home)) is None:
        return False
    # systemd changes the owner of a system unit's group only to delegate it. That needs no bus.
    return (not unit.is_user_unit and home.stat().st_uid != 0) or _is_unit_delegated(unit)


def _is_unit_delegated(unit: EnclosingSystemdUnit) -> bool:
    manager = "--user" if unit.is_user_unit else "--system"
    command = ["systemctl", manager, "show", "--property=Delegate", "--", unit.name]
    try:
        answer = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=SYSTEMCTL_TIMEOUT_S, check=False
        )
    except OSError, subprocess.TimeoutExpired:
        # Unless systemd confirms the delegation, the group stays systemd's, and the warning says so.
        return False
    return answer.stdout.strip() == b"Delegate=yes"


def find_unenforceable_limits(
    spec: ClusterSpec, rights: CgroupRights, *, is_running: bool
) -> Iterator[UnenforcedLimit]:
    """`rights` are those of the launcher if one `is_running`, and else those of this process in its place."""
    for agent, controller in limit_rights.list_configured_limits(spec):
        if (found := limit_rights.find_problem(rights, controller)) is not None:
            is_certain = is_running or limit_rights.find_machine_problem(rights, controller) is not None
            yield limit_rights.build_limit_warning(agent, controller, found, if_started_here=not is_certain)


def find_unapplied_limits(spec: ClusterSpec, rights: CgroupRights, agents_directory: Path) -> Iterator[UnenforcedLimit]:
    """Yield the limits that new members would get, but that running members were started without."""
    groups = MemberCgroups(agents_directory)
    tags = membership.find_tagged(f"{agents_directory}/")
    members = {each.pid: parse_agent_and_member(tag) for each, tag in tags.items()}
    for agent, controller in limit_rights.list_configured_limits(spec):
        own = {pid: name for pid, (of, name) in members.items() if of == agent.agent_type}
        without = sorted(
            {name for pid, name in own.items() if not groups.has_limit(pid, controller)}, key=build_member_sort_key
        )
        # The next run of a job gets its limits anyway, and a restart would end the current one.
        if without and agent.job is None and limit_rights.find_problem(rights, controller) is None:
            yield UnenforcedLimit(
                where=limit_rights.locate_limit(agent, controller),
                problem=(
                    f"{format_member_list(without)} {'were' if len(without) > 1 else 'was'} started without this limit"
                ),
                remedy=f"new processes get it: `quaestor restart {agent.agent_type} --rolling`",
            )
