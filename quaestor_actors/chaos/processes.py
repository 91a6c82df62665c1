"""The processes of the test cluster and their roles, as the kernel shows them.

The checks compare them with the cluster's own answers, so nothing here comes from the cluster. Actors are recognized by
their titles, members by the mark in their environment, all other processes by the runtime directory in theirs.
"""

from __future__ import annotations

import os
import time
from collections import defaultdict
from dataclasses import dataclass, replace
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import pids
from quaestor_actors.adapters.members.marks import MEMBER_VARIABLE, leader
from quaestor_actors.chaos.plan import Target
from quaestor_actors.core.member.marks import Marked, by_supervisors
from quaestor_actors.core.spec import KEY_VALUE_STORE

_STOPPED = (b"T", b"t")
_GONE = (b"Z", b"X")
_AGENTS = "agents"
"""The actor whose process runs the supervisors of all agents."""
_TITLES = {
    "actor system": Target.ACTOR_SYSTEM,
    "root": Target.ROOT,
    _AGENTS: Target.AGENT,
    "prober": Target.PROBER,
    "registry": Target.REGISTRY,
    "balancer": Target.BALANCER,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenProcess:
    """One live process."""

    pid: int
    start_ticks: int
    parent: int
    """Its pid."""
    role: Target | None
    """None: a process that a member or an actor has started."""
    name: str
    """The name of the member or actor in `quaestor status`; of any other process its title or program."""
    port: int | None = None
    """Only of members."""
    is_stopped: bool = False
    is_actor: bool = False
    """An actor that no fault is aimed at, such as etcd's keeper, has no role."""

    def __str__(self) -> str:
        """For people."""
        return f"{self.name} (pid {self.pid})"


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessSnapshot:
    """All live processes of a cluster at one moment."""

    at: float
    """Monotonic seconds, before the first process was read."""
    processes: tuple[SeenProcess, ...]

    def of(self, role: Target) -> list[SeenProcess]:
        """Return the processes with a role by name, so that an index means the same one after a restart."""
        return sorted((each for each in self.processes if each.role is role), key=lambda each: (each.name, each.pid))

    def by_name(self, name: str) -> SeenProcess | None:
        """Return the process of a member, or of an actor that has one of its own."""
        return next((each for each in self.processes if (each.role or each.is_actor) and each.name == name), None)

    def of_actor(self, name: str) -> SeenProcess | None:
        """Return the process in which an actor runs."""
        carriers: tuple[str, ...] = ()
        if name.startswith("agent/"):
            # A supervisor that waits for the system has a process of its own.
            carriers = (f"{_AGENTS}/{name.removeprefix('agent/')}", _AGENTS)
        elif name == Target.REGISTRY:
            # Without etcd, it runs beside the supervisors.
            carriers = (_AGENTS,)
        return next((seen for each in (name, *carriers) if (seen := self.by_name(each)) is not None), None)

    def duplicates(self) -> dict[str, frozenset[tuple[int, int]]]:
        """Return the members with several processes, and these processes by pid and start time."""
        found: dict[str, set[tuple[int, int]]] = defaultdict(set)
        for each in self.processes:
            if each.role in {Target.MEMBER, Target.ETCD}:
                found[each.name].add((each.pid, each.start_ticks))
        return {name: frozenset(claimants) for name, claimants in found.items() if len(claimants) > 1}


@dataclass(frozen=True, slots=True, kw_only=True)
class Marks:
    """The marks by which the processes of a cluster are recognized."""

    cluster: str
    """Its name, which is unique on this machine."""
    runtime_directory: Path
    """The value of QUAESTOR_RUNTIME_DIR."""


def look(marks: Marks, launcher_pid: int | None) -> ProcessSnapshot:
    """Return all processes of a cluster."""
    at = time.monotonic()
    own = os.getpid()
    read = (_read_process(pid, marks, launcher_pid) for pid in pids() if pid != own)
    found = [each for each in read if each is not None]
    started = {each.process for each in by_supervisors(mark for _, mark in found if mark is not None)}
    return ProcessSnapshot(
        at=at,
        processes=tuple(
            seen if mark is None or mark.process in started else replace(seen, role=None, port=None)
            for seen, mark in found
        ),
    )


def _read_process(pid: int, marks: Marks, launcher_pid: int | None) -> tuple[SeenProcess, Marked | None] | None:
    """Return a process if it belongs to the cluster, and its mark if it is the session leader of a member."""
    try:
        title = _read(pid, "cmdline").split(b"\0")[0].decode(errors="replace").rstrip()
        if not title:
            # A zombie or a kernel thread.
            return None
        is_actor = title.startswith(f"quaestor: {marks.cluster}: ")
        variables = [] if is_actor else _read(pid, "environ").split(b"\0")
        if not is_actor and f"QUAESTOR_RUNTIME_DIR={marks.runtime_directory}".encode() not in variables:
            return None
        fields = _read(pid, "stat").rpartition(b")")[2].split()
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
    if fields[0] in _GONE:
        return None
    role, name, port, mark = None, title, None, None
    if is_actor:
        role, name = _actor(title.removeprefix(f"quaestor: {marks.cluster}: "))
    elif pid == launcher_pid:
        role, name = Target.LAUNCHER, "launcher"
    elif (tag := _tag(variables)) and (mark := leader(pid, tag)) is not None:
        role, name, port = _member(tag)
    seen = SeenProcess(
        pid=pid,
        start_ticks=int(fields[19]),
        parent=int(fields[1]),
        role=role,
        name=name,
        port=port,
        is_stopped=fields[0] in _STOPPED,
        is_actor=is_actor,
    )
    return seen, mark


def _read(pid: int, file: str) -> bytes:
    return Path(f"/proc/{pid}/{file}").read_bytes()


def _actor(name: str) -> tuple[Target | None, str]:
    if name.startswith(("balancer/", "agents/")):
        return _TITLES[name.partition("/")[0]], name
    return _TITLES.get(name), name


def _tag(variables: list[bytes]) -> str:
    start = os.fsencode(f"{MEMBER_VARIABLE}=")
    return next((os.fsdecode(each.removeprefix(start)) for each in variables if each.startswith(start)), "")


def _member(tag: str) -> tuple[Target, str, int]:
    # The agent writes its state file, the member, the incarnation and the port. Names may have spaces.
    file_and_name, _, port = tag.rsplit(" ", 2)
    name = file_and_name.rpartition(".json ")[2]
    agent = name.rpartition("/")[0]
    return (Target.ETCD if agent == KEY_VALUE_STORE else Target.MEMBER), name, int(port)
