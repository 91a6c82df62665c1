"""Decides whether a launcher may set cgroup limits on its members, and what to grant if it may not.

The rules are those of the kernel's cgroup-v2 document and of systemd's CGROUP_DELEGATION: a program makes groups only
below the one in which it was started, and where systemd runs, only if systemd has delegated that group.
"""

from __future__ import annotations

import shlex
from collections.abc import Container, Iterator, Mapping
from pathlib import PurePath

from quaestor_actors.core.member.limits import LAUNCHER_CGROUP_NAME, CgroupController, CgroupLimits
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.util.data_classes import dataclass

DELEGATE_SETTING = "Delegate=cpu memory"
_MAX_NAMED = 3
_BOOT_REMEDY = "boot with the kernel options `systemd.unified_cgroup_hierarchy=1 cgroup_no_v1=all`"


@dataclass(frozen=True, slots=True, kw_only=True)
class EnclosingSystemdUnit:
    name: str
    is_user_unit: bool
    """Whether the unit belongs to a user's own service manager, and not to the system's."""


def find_systemd_unit_of_cgroup(group: PurePath) -> EnclosingSystemdUnit | None:
    """Return the innermost systemd unit that contains a cgroup, or None if there is none."""
    for each in (group, *group.parents):
        if each.suffix in {".service", ".scope"}:
            return EnclosingSystemdUnit(name=each.name, is_user_unit="/user@" in str(each.parent))
    return None


@dataclass(frozen=True, slots=True, kw_only=True)
class CgroupRights:
    """What the machine's control groups allow one launcher to do."""

    home: PurePath | None
    """The directory of the cgroup below which the launcher creates cgroups, or None without cgroup v2."""
    uid: int = 0
    v1_controllers: frozenset[str] = frozenset()
    missing_controllers: frozenset[str] = frozenset()
    available_controllers: frozenset[str] = frozenset()
    """The controllers that `home` has received from its parent."""
    is_root_cgroup: bool = False
    """Whether `home` is the machine's root cgroup, which may have processes besides its child cgroups."""
    has_systemd: bool = False
    is_delegated: bool = False
    is_main_process: bool = False
    """Whether the launcher is the main process of a service, and was not just started within one."""
    is_read_only: bool = False
    is_writable: bool = False
    foreign_processes: tuple[str, ...] = ()
    """Descriptions of the processes in `home` that are not the cluster's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CgroupLimitProblem:
    cause: str
    remedy: str


def find_machine_problem(rights: CgroupRights, controller: CgroupController) -> CgroupLimitProblem | None:
    """Return the problem that prevents the limit on this whole machine, whoever starts the launcher."""
    if controller in rights.v1_controllers:
        return CgroupLimitProblem(
            cause=f"the {controller} controller of this machine is bound to cgroup v1", remedy=_BOOT_REMEDY
        )
    if rights.home is None:
        mount = "mount it as root: `mount -t cgroup2 none /sys/fs/cgroup`"
        return CgroupLimitProblem(
            cause="cgroup v2 is not mounted", remedy=_BOOT_REMEDY if rights.has_systemd else mount
        )
    if controller in rights.missing_controllers:
        option = "CONFIG_MEMCG" if controller is CgroupController.MEMORY else "CONFIG_CFS_BANDWIDTH"
        return CgroupLimitProblem(
            cause=f"the kernel has no {controller} controller, or it is switched off",
            remedy=f"boot without the kernel option `cgroup_disable={controller}`, and with a kernel that has {option}",
        )
    return None


def find_problem(rights: CgroupRights, controller: CgroupController) -> CgroupLimitProblem | None:
    found = find_machine_problem(rights, controller)
    if found is not None or rights.home is None:
        return found
    judge = _check_with_systemd if rights.has_systemd else _check_without_systemd
    return judge(rights, rights.home, controller)


def _check_with_systemd(
    rights: CgroupRights, home: PurePath, controller: CgroupController
) -> CgroupLimitProblem | None:
    unit = find_systemd_unit_of_cgroup(home)
    if unit is not None and rights.is_main_process:
        systemctl = "systemctl --user" if unit.is_user_unit else "systemctl"
        remedy = (
            f"its unit needs `{DELEGATE_SETTING}`, and no `ProtectControlGroups`: "
            "write it again with `quaestor "
            f"install-service --force`, then run `{systemctl} daemon-reload` and `{systemctl} restart {unit.name}`"
        )
    else:
        scope = f"systemd-run{' --user' if rights.uid else ''} --scope -p Delegate=yes quaestor cluster ..."
        remedy = (
            f"start the cluster with `{scope}`, or as a service of `quaestor install-service` (`{DELEGATE_SETTING}`)"
        )
    name = str(home) if unit is None else unit.name
    if not rights.is_delegated:
        return CgroupLimitProblem(cause=f"systemd has not delegated the control group {name}", remedy=remedy)
    if rights.is_read_only or not rights.is_writable:
        return CgroupLimitProblem(cause=f"the cluster may not write to the control group {name}", remedy=remedy)
    if rights.foreign_processes:
        return CgroupLimitProblem(cause=_describe_sharing(rights, name), remedy=remedy)
    if controller in rights.available_controllers:
        return None
    if unit is not None and unit.is_user_unit:
        remedy = (
            f"as root, add `{DELEGATE_SETTING}` below `[Service]` with `systemctl edit "
            f"user@{rights.uid}.service`, and restart "
            f"that unit; then {remedy}"
        )
    return CgroupLimitProblem(cause=f"systemd has not delegated the {controller} controller to {name}", remedy=remedy)


def _check_without_systemd(
    rights: CgroupRights, home: PurePath, controller: CgroupController
) -> CgroupLimitProblem | None:
    if rights.is_read_only:
        remedy = "mount it for writing; a container needs a writable cgroup mount in a cgroup namespace of its own"
        return CgroupLimitProblem(cause=f"{home} is mounted read-only", remedy=remedy)
    if not rights.is_writable:
        own = home / f"quaestor-{rights.uid}" if rights.is_root_cgroup else home
        # Only these: the group's other files are its own limits, which belong to its parent.
        files = f"{_quote(own)} {_quote(own)}/cgroup.procs {_quote(own)}/cgroup.subtree_control"
        remedy = f"as root, run `chown {rights.uid} {files}`, and start the cluster again"
        if rights.is_root_cgroup:
            leaf = _quote(own / LAUNCHER_CGROUP_NAME)
            remedy = (
                f"as root, run `{_enable_command(home, *CgroupController)}; mkdir -p {leaf}; "
                f"chown {rights.uid} {files}; "
                f"echo $$ > {leaf}/cgroup.procs`, and start the cluster from that shell, as its user"
            )
        return CgroupLimitProblem(cause=f"user {rights.uid} may not write to the control group {home}", remedy=remedy)
    if controller not in rights.available_controllers:
        return CgroupLimitProblem(
            cause=f"the control group {home} has not got the {controller} controller",
            remedy=f"as root, run `{_enable_command(home.parent, controller)}` (for a container, on its host), "
            "and start the cluster again",
        )
    if rights.foreign_processes:
        leaf = _quote(home / LAUNCHER_CGROUP_NAME)
        procs = f"{_quote(home)}/cgroup.procs"
        moving = f"mkdir -p {leaf}; while read p; do echo $p > {leaf}/cgroup.procs; done < {procs}"
        return CgroupLimitProblem(
            cause=_describe_sharing(rights, str(home)), remedy=f"move all of them before the start: `{moving}`"
        )
    return None


def _describe_sharing(rights: CgroupRights, name: str) -> str:
    named = ", ".join(rights.foreign_processes[:_MAX_NAMED]) + (
        ", ..." if len(rights.foreign_processes) > _MAX_NAMED else ""
    )
    return f"the control group {name} also has processes that are not the cluster's ({named})"


def _enable_command(group: PurePath, *controllers: CgroupController) -> str:
    return f"echo {' '.join(f'+{each}' for each in controllers)} > {_quote(group)}/cgroup.subtree_control"


def _quote(path: PurePath) -> str:
    return shlex.quote(str(path))


def find_descendant_pids(parents: Mapping[int, int], ancestors: Container[int]) -> set[int]:
    """Return the pids that are among `ancestors` or descend from one of them. `parents` has each process's parent."""
    found = {pid for pid in parents if pid in ancestors}
    while more := {pid for pid, parent in parents.items() if parent in found} - found:
        found |= more
    return found


@dataclass(frozen=True, slots=True, kw_only=True)
class UnenforcedLimit:
    """A warning that a configured CPU or memory limit is not enforced on an agent's members."""

    where: str
    """Where the limit's key is in the configuration."""
    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.where}: {self.problem}; {self.remedy}"


def list_configured_limits(spec: ClusterSpec) -> Iterator[tuple[AgentSpec, CgroupController]]:
    """Yield each limit of the agents whose members this host may start."""
    for agent in spec.agents:
        if agent.has_limits and agent.executable is not None:
            yield from (
                (agent, each)
                for each in CgroupLimits.from_spec_values(agent.memory_limit_bytes, agent.cpu_limit).controllers
            )


def locate_limit(agent: AgentSpec, controller: CgroupController) -> str:
    """Return where a limit is set in the configuration's file. Without a file, only the key and agent are named."""
    return dict(agent.limit_places).get(controller.config_key, f"{controller.config_key} of {agent.agent_type}")


def build_limit_warning(
    agent: AgentSpec, controller: CgroupController, found: CgroupLimitProblem, *, if_started_here: bool
) -> UnenforcedLimit:
    """Return the warning that an agent's CPU or memory limit cannot be enforced.

    With `if_started_here`, no launcher runs, so the problem was found for this shell. A service may not have it.
    """
    effect = "would run without this limit if started from this shell" if if_started_here else "run without this limit"
    return UnenforcedLimit(
        where=locate_limit(agent, controller),
        problem=f"members {effect}: {found.cause}",
        remedy=found.remedy,
    )
