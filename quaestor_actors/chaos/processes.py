"""Finds the test cluster's processes and their roles by scanning /proc.

It never asks the cluster, because the chaos checks compare this result with what the cluster reports.

An actor is recognized by its process title, a member by its environment tag, and any other process by the
environment variable QUAESTOR_RUNTIME_DIR.
"""

from __future__ import annotations

import os
import time
from collections import defaultdict
from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import list_pids
from quaestor_actors.adapters.members.membership import MEMBER_TAG_VARIABLE, read_session_leader
from quaestor_actors.chaos.plan import FaultTargetRole
from quaestor_actors.core.member.process_tags import TaggedProcess, select_member_processes
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import KEY_VALUE_STORE
from quaestor_actors.util.process_stat import read_stat

_STOPPED_STATES = ("T", "t")
_CARRIER = "agents"
"""The name of the actor whose process runs the supervisors of all agents."""
_ROLES = {
    "actor system": FaultTargetRole.ACTOR_SYSTEM,
    "root": FaultTargetRole.ROOT,
    _CARRIER: FaultTargetRole.AGENT,
    "prober": FaultTargetRole.PROBER,
    "registry": FaultTargetRole.REGISTRY,
    "balancer": FaultTargetRole.BALANCER,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ObservedProcess:
    """A live process of the test cluster, as read from /proc."""

    pid: int
    start_ticks: int
    parent_pid: int
    role: FaultTargetRole | None
    """None for a child process of a member or an actor."""
    name: str
    """The member's or actor's name as in `quaestor status`, or else the process title or program."""
    port: int | None = None
    """Only a member has one."""
    is_stopped: bool = False
    is_actor: bool = False
    """An actor that no fault targets, such as etcd's keeper, has no role."""

    def __str__(self) -> str:
        return f"{self.name} (pid {self.pid})"


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessSnapshot:
    """All live processes of a cluster at one moment."""

    taken_at: float
    """The time of the snapshot in monotonic seconds, before the first process was read."""
    processes: tuple[ObservedProcess, ...]

    def with_role(self, role: FaultTargetRole) -> list[ObservedProcess]:
        """The list is sorted by name, so that the index by which a fault picks its target survives restarts."""
        return sorted((each for each in self.processes if each.role is role), key=lambda each: (each.name, each.pid))

    def find_by_name(self, name: str) -> ObservedProcess | None:
        """Return the process of the named member or actor, or None if it has no process of its own."""
        return next((each for each in self.processes if (each.role or each.is_actor) and each.name == name), None)

    def find_actor(self, name: str) -> ObservedProcess | None:
        """Return the process in which an actor runs."""
        carriers: tuple[str, ...] = ()
        if name.startswith("agent/"):
            # A supervisor that waits for the system has a process of its own.
            carriers = (f"{_CARRIER}/{name.removeprefix('agent/')}", _CARRIER)
        elif name == FaultTargetRole.REGISTRY:
            # Without etcd, it runs beside the supervisors.
            carriers = (_CARRIER,)
        return next((seen for each in (name, *carriers) if (seen := self.find_by_name(each)) is not None), None)

    def find_duplicates(self) -> dict[str, frozenset[tuple[int, int]]]:
        """Return the pids and start times of each member that has more than one process."""
        found: dict[str, set[tuple[int, int]]] = defaultdict(set)
        for each in self.processes:
            if each.role in {FaultTargetRole.MEMBER, FaultTargetRole.ETCD}:
                found[each.name].add((each.pid, each.start_ticks))
        return {name: frozenset(claimants) for name, claimants in found.items() if len(claimants) > 1}


def scan_processes(cluster: str, runtime_root: Path, launcher_pid: int | None) -> ProcessSnapshot:
    """Return the processes of the cluster with this name, unique on the machine, and this QUAESTOR_RUNTIME_DIR."""
    at = time.monotonic()
    own = os.getpid()
    read = (_read_process(pid, cluster, runtime_root, launcher_pid) for pid in list_pids() if pid != own)
    found = [each for each in read if each is not None]
    started = {each.process for each in select_member_processes(leader for _, leader in found if leader is not None)}
    return ProcessSnapshot(
        taken_at=at,
        processes=tuple(
            seen if leader is None or leader.process in started else replace(seen, role=None, port=None)
            for seen, leader in found
        ),
    )


def _read_process(
    pid: int, cluster: str, runtime_root: Path, launcher_pid: int | None
) -> tuple[ObservedProcess, TaggedProcess | None] | None:
    """Return a process, with its tag if it leads a member's session, or None if it is not the cluster's."""
    try:
        title = _read_proc(pid, "cmdline").split(b"\0")[0].decode(errors="replace").rstrip()
        if not title:
            # A zombie or a kernel thread.
            return None
        is_actor = title.startswith(f"quaestor: {cluster}: ")
        variables = [] if is_actor else _read_proc(pid, "environ").split(b"\0")
        if not is_actor and f"QUAESTOR_RUNTIME_DIR={runtime_root}".encode() not in variables:
            return None
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return None
    if (stat := read_stat(pid)) is None or not stat.is_alive:
        return None
    role, name, port, leader = None, title, None, None
    if is_actor:
        role, name = _classify_actor(title.removeprefix(f"quaestor: {cluster}: "))
    elif pid == launcher_pid:
        role, name = FaultTargetRole.LAUNCHER, "launcher"
    elif (tag := _find_tag(variables)) and (leader := read_session_leader(pid, tag)) is not None:
        role, name, port = _parse_tag(tag)
    seen = ObservedProcess(
        pid=pid,
        start_ticks=stat.start_ticks,
        parent_pid=stat.parent,
        role=role,
        name=name,
        port=port,
        is_stopped=stat.state in _STOPPED_STATES,
        is_actor=is_actor,
    )
    return seen, leader


def _read_proc(pid: int, file: str) -> bytes:
    return Path(f"/proc/{pid}/{file}").read_bytes()


def _classify_actor(actor_name: str) -> tuple[FaultTargetRole | None, str]:
    if actor_name.startswith(("balancer/", "agents/")):
        return _ROLES[actor_name.partition("/")[0]], actor_name
    return _ROLES.get(actor_name), actor_name


def _find_tag(variables: list[bytes]) -> str:
    start = os.fsencode(f"{MEMBER_TAG_VARIABLE}=")
    return next((os.fsdecode(each.removeprefix(start)) for each in variables if each.startswith(start)), "")


def _parse_tag(tag: str) -> tuple[FaultTargetRole, str, int]:
    # The agent writes its state file, the member, the incarnation and the port. Names may have spaces.
    file_and_name, _, port = tag.rsplit(" ", 2)
    name = file_and_name.rpartition(".json ")[2]
    agent = MemberName.parse(name).agent
    return (FaultTargetRole.ETCD if agent == KEY_VALUE_STORE else FaultTargetRole.MEMBER), name, int(port)
