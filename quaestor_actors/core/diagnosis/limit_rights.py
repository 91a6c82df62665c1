"""Decides whether a launcher may limit its members, and says what to grant if it may not: pure functions.

The rules are those of the kernel's cgroup-v2 document and of systemd's CGROUP_DELEGATION: a program makes groups only
below the one in which it was started, and where systemd runs, only if systemd has delegated that group.
"""

from __future__ import annotations

import shlex
from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass
from pathlib import PurePath

from quaestor_actors.core.member.limits import LAUNCHER_GROUP, Controller, Limits
from quaestor_actors.core.spec import AgentSpec, ClusterSpec

DELEGATE = "Delegate=cpu memory"
_MOST_NAMED = 3
_UNIFIED = "boot with the kernel options `systemd.unified_cgroup_hierarchy=1 cgroup_no_v1=all`"


@dataclass(frozen=True, slots=True, kw_only=True)
class Unit:
    """A service or scope of systemd."""

    name: str
    per_user: bool
    """Whether a user's own service manager has it, and not the system's."""

    @property
    def is_service(self) -> bool:
        """True for a service, and False for a scope."""
        return self.name.endswith(".service")


def unit_of(group: PurePath) -> Unit | None:
    """Return the innermost unit that a group belongs to; None: there is none."""
    for each in (group, *group.parents):
        if each.suffix in {".service", ".scope"}:
            return Unit(name=each.name, per_user="/user@" in str(each.parent))
    return None


@dataclass(frozen=True, slots=True, kw_only=True)
class Rights:
    """What the machine offers to one launcher."""

    home: PurePath | None
    """The folder of the group below which the launcher would make groups; None: cgroup v2 is not mounted."""
    uid: int = 0
    in_v1: frozenset[str] = frozenset()
    """The controllers that are bound to cgroup v1."""
    not_in_kernel: frozenset[str] = frozenset()
    offered: frozenset[str] = frozenset()
    """The controllers that `home` has got from its parent."""
    is_root: bool = False
    """`home` is the root of the machine's groups, which may have processes beside its children."""
    has_systemd: bool = False
    is_delegated: bool = False
    is_unit_own: bool = False
    """The launcher is the main process of a service, and not just something that was started within one."""
    is_read_only: bool = False
    is_writable: bool = False
    strangers: tuple[str, ...] = ()
    """The processes in `home` that are not the cluster's, as text for people."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Obstacle:
    """Why a limit cannot be enforced, and what to grant."""

    cause: str
    remedy: str


def obstacle_of_machine(rights: Rights, controller: Controller) -> Obstacle | None:
    """Return what prevents a limit for every launcher on this machine; None: nothing does."""
    if controller in rights.in_v1:
        return Obstacle(cause=f"the {controller} controller of this machine is bound to cgroup v1", remedy=_UNIFIED)
    if rights.home is None:
        mount = "mount it as root: `mount -t cgroup2 none /sys/fs/cgroup`"
        return Obstacle(cause="cgroup v2 is not mounted", remedy=_UNIFIED if rights.has_systemd else mount)
    if controller in rights.not_in_kernel:
        option = "CONFIG_MEMCG" if controller is Controller.MEMORY else "CONFIG_CFS_BANDWIDTH"
        return Obstacle(
            cause=f"the kernel has no {controller} controller, or it is switched off",
            remedy=f"boot without the kernel option `cgroup_disable={controller}`, and with a kernel that has {option}",
        )
    return None


def obstacle(rights: Rights, controller: Controller) -> Obstacle | None:
    """Return what prevents a limit for this launcher; None: nothing does."""
    found = obstacle_of_machine(rights, controller)
    if found is not None or rights.home is None:
        return found
    judge = _obstacle_with_systemd if rights.has_systemd else _obstacle_without_systemd
    return judge(rights, rights.home, controller)


def _obstacle_with_systemd(rights: Rights, home: PurePath, controller: Controller) -> Obstacle | None:
    unit = unit_of(home)
    if unit is not None and rights.is_unit_own:
        systemctl = "systemctl --user" if unit.per_user else "systemctl"
        remedy = (
            f"its unit needs `{DELEGATE}`, and no `ProtectControlGroups`: write it again with `quaestor "
            f"install-service --force`, then run `{systemctl} daemon-reload` and `{systemctl} restart {unit.name}`"
        )
    else:
        scope = f"systemd-run{' --user' if rights.uid else ''} --scope -p Delegate=yes quaestor cluster ..."
        remedy = f"start the cluster with `{scope}`, or as a service of `quaestor install-service` (`{DELEGATE}`)"
    name = str(home) if unit is None else unit.name
    if not rights.is_delegated:
        return Obstacle(cause=f"systemd has not delegated the control group {name}", remedy=remedy)
    if rights.is_read_only or not rights.is_writable:
        return Obstacle(cause=f"the cluster may not write to the control group {name}", remedy=remedy)
    if rights.strangers:
        return Obstacle(cause=_shared(rights, name), remedy=remedy)
    if controller in rights.offered:
        return None
    if unit is not None and unit.per_user:
        remedy = (
            f"as root, add `{DELEGATE}` below `[Service]` with `systemctl edit user@{rights.uid}.service`, and restart "
            f"that unit; then {remedy}"
        )
    return Obstacle(cause=f"systemd has not delegated the {controller} controller to {name}", remedy=remedy)


def _obstacle_without_systemd(rights: Rights, home: PurePath, controller: Controller) -> Obstacle | None:
    if rights.is_read_only:
        remedy = "mount it for writing; a container needs a writable cgroup mount in a cgroup namespace of its own"
        return Obstacle(cause=f"{home} is mounted read-only", remedy=remedy)
    if not rights.is_writable:
        own = home / f"quaestor-{rights.uid}" if rights.is_root else home
        # Only these: the group's other files are its own limits, which belong to its parent.
        files = f"{_quoted(own)} {_quoted(own)}/cgroup.procs {_quoted(own)}/cgroup.subtree_control"
        remedy = f"as root, run `chown {rights.uid} {files}`, and start the cluster again"
        if rights.is_root:
            leaf = _quoted(own / LAUNCHER_GROUP)
            remedy = (
                f"as root, run `{_enabling(home, *Controller)}; mkdir -p {leaf}; chown {rights.uid} {files}; "
                f"echo $$ > {leaf}/cgroup.procs`, and start the cluster from that shell, as its user"
            )
        return Obstacle(cause=f"user {rights.uid} may not write to the control group {home}", remedy=remedy)
    if controller not in rights.offered:
        return Obstacle(
            cause=f"the control group {home} has not got the {controller} controller",
            remedy=f"as root, run `{_enabling(home.parent, controller)}` (for a container, on its host), "
            "and start the cluster again",
        )
    if rights.strangers:
        leaf = _quoted(home / LAUNCHER_GROUP)
        procs = f"{_quoted(home)}/cgroup.procs"
        moving = f"mkdir -p {leaf}; while read p; do echo $p > {leaf}/cgroup.procs; done < {procs}"
        return Obstacle(cause=_shared(rights, str(home)), remedy=f"move all of them before the start: `{moving}`")
    return None


def _shared(rights: Rights, name: str) -> str:
    named = ", ".join(rights.strangers[:_MOST_NAMED]) + (", ..." if len(rights.strangers) > _MOST_NAMED else "")
    return f"the control group {name} also has processes that are not the cluster's ({named})"


def _enabling(group: PurePath, *controllers: Controller) -> str:
    return f"echo {' '.join(f'+{each}' for each in controllers)} > {_quoted(group)}/cgroup.subtree_control"


def _quoted(path: PurePath) -> str:
    return shlex.quote(str(path))


def descendants(parents: Mapping[int, int], ancestors: Container[int]) -> set[int]:
    """Return the processes of a group that are among some ancestors, or descend from one.

    Args:
        parents: the parent of each process of the group.
        ancestors: their pids.
    """
    found = {pid for pid in parents if pid in ancestors}
    while more := {pid for pid, parent in parents.items() if parent in found} - found:
        found |= more
    return found


@dataclass(frozen=True, slots=True, kw_only=True)
class Unenforced:
    """A limit of the configuration that members do not have."""

    where: str
    """The place of its key."""
    what: str
    remedy: str

    def __str__(self) -> str:
        """Return the warning as one line."""
        return f"{self.where}: {self.what}; {self.remedy}"


def wanted_limits(spec: ClusterSpec) -> Iterator[tuple[AgentSpec, Controller]]:
    """Yield each limit of the agents whose members this host may start."""
    for agent in spec.agents:
        if agent.has_limits and agent.executable is not None:
            yield from ((agent, each) for each in Limits.of(agent.memory_limit_bytes, agent.cpu_limit).controllers)


def place_of_limit(agent: AgentSpec, controller: Controller) -> str:
    """Return where a limit is configured; a specification from Python has no file."""
    return dict(agent.limit_places).get(controller.key, f"{controller.key} of {agent.agent_type}")


def unenforced(agent: AgentSpec, controller: Controller, found: Obstacle, *, if_started_here: bool) -> Unenforced:
    """Return the warning about a limit that has an obstacle.

    Args:
        agent: has the limit.
        controller: would enforce it.
        found: the obstacle.
        if_started_here: no launcher runs, and the obstacle is one of this shell; a service has another group.
    """
    effect = "would run without this limit if started from this shell" if if_started_here else "run without this limit"
    return Unenforced(
        where=place_of_limit(agent, controller), what=f"members {effect}: {found.cause}", remedy=found.remedy
    )
