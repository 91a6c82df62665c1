"""What every compared supervisor must offer, and what it is asked to keep running."""

from __future__ import annotations

import itertools
import os
import shlex
import signal
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

_serial = itertools.count()


IsMember = Callable[[tuple[str, ...]], bool]
"""Tells a member by its command line."""


class UnavailableError(Exception):
    """A peer cannot be measured on this machine; the text says what to do about it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """The members of one agent, as we call it: a program, a watcher or a service of other supervisors."""

    name: str = "Worker"
    command: tuple[str, ...]
    """Of every member; no other process on the machine has the same, so members are recognised by it."""
    count: int = 1
    immediate: bool = False
    """Asks for a restart without any pause, where that is a setting of the peer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Launch:
    """How a configured peer is started, in the foreground, and how it is told to stop everything."""

    command: tuple[str, ...]
    environment: Mapping[str, str] = field(default_factory=dict)
    """Added to the present environment."""
    stop_signal: signal.Signals = signal.SIGTERM
    """To the process that was started."""
    stop_command: tuple[str, ...] = ()
    """Ends what that process leaves running; empty if it leaves nothing."""


class Peer(Protocol):
    """One supervisor."""

    @property
    def name(self) -> str:
        """Return the name of its column."""
        ...

    def prepare(self, cache: Path, *, install: bool) -> None:
        """Make sure that it is there; install it if that is wanted and possible.

        Raises:
            UnavailableError: it is not there and cannot be installed.
        """
        ...

    def configure(self, directory: Path, *workloads: Workload) -> Launch:
        """Write its configuration for these members into an empty directory, and say how to start it."""
        ...


def sleepers(count: int, *, name: str = "Worker", immediate: bool = False) -> Workload:
    """Return members that do nothing, under a command line of their own: a number of seconds not used before."""
    seconds = 1_000_000_000 + os.getpid() * 1_000_000 + next(_serial)
    return Workload(name=name, command=("/bin/sleep", str(seconds)), count=count, immediate=immediate)


def different_sleepers(agents: int) -> list[Workload]:
    """Return agents with one member each. No two have the same name or command line."""
    return [sleepers(1, name=f"Worker{number}", immediate=True) for number in range(agents)]


def among(workloads: Sequence[Workload]) -> IsMember:
    """Tell the members of some workloads from all other processes."""
    commands = {workload.command for workload in workloads}
    return lambda command_line: command_line in commands


def write_services(services: Path, workloads: Sequence[Workload]) -> None:
    """Write a folder with a run script for each member, as the supervisors of daemontools' family read them."""
    for workload in workloads:
        for number in range(workload.count):
            write_script(services / f"{workload.name}-{number:04}" / "run", f"exec {shlex.join(workload.command)}")
    # runsvdir sleeps for a second before it reads a directory that has just changed.
    earlier = services.stat().st_mtime - 60
    os.utime(services, (earlier, earlier))


def write_script(path: Path, *lines: str) -> Path:
    """Write an executable shell script."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("\n".join(("#!/bin/sh", *lines, "")), encoding="utf-8")
    path.chmod(0o755)
    return path
