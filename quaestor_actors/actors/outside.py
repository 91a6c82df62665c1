"""Everything that actors use from the outside world, in one place: clocks, random numbers, processes, ports, adapters.

Actors reach it as `self.outside`. Tests replace it before they create actors, to run all of them in one process with a
simulated clock.
"""

from __future__ import annotations

import logging
import random
import signal
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ParamSpec, Protocol, TypeVar

from setproctitle import setproctitle
from thespian.actors import ActorAddress

from quaestor_actors.adapters.machine.boot_clock import boot_clock
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.processes import Ending, WatchedProcess, activity_of, awake_s
from quaestor_actors.adapters.members.processor_waits import longest_wait_s
from quaestor_actors.adapters.output.own_output import without_blocking
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.tree.hang_detection import ProcessActivity
from quaestor_actors.util import ports
from quaestor_actors.util.ports import Holder

P = ParamSpec("P")
Made = TypeVar("Made")


class Processes(Protocol):
    """The operations on processes. `adapters.members.processes` documents each of them."""

    def spawn(
        self, spec: LaunchSpec, *, member: str, port: int | None, environment: Mapping[str, str], log_path: Path
    ) -> WatchedProcess:
        """Start a member, or raise a SpawnError."""

    def watch(self, process: ProcessId) -> WatchedProcess | None:
        """Open a descriptor on a live process; None if it has ended."""

    def watch_pid(self, pid: int) -> WatchedProcess | None:
        """Open a descriptor on the process that has this pid now; None if there is none."""

    def watch_child(self, pid: int) -> WatchedProcess:
        """Open a descriptor on a child that has not been reaped yet."""

    def is_stopped(self, pid: int) -> bool:
        """Return whether a process is suspended."""

    def kill(self, watched: WatchedProcess, number: signal.Signals = signal.SIGKILL) -> None:
        """Send a signal to one process, but not to its group."""

    def signal_group(self, watched: WatchedProcess, number: signal.Signals) -> None:
        """Send a signal to a process and its group."""

    def reap(self, watched: WatchedProcess) -> Ending:
        """End the remaining processes of an ended member's group, close its descriptor, and return how it ended."""

    def forget(self, watched: WatchedProcess) -> None:
        """Close the descriptor."""

    def find_tagged(self, prefix: str) -> dict[ProcessId, str]:
        """Return the members whose tag has this prefix, each with the rest of its tag."""

    def find_remains(self, prefix: str) -> dict[ProcessId, str]:
        """Return the processes that members with such a tag have left behind, each with the rest of its tag."""

    def is_tagged(self, process: ProcessId, prefix: str) -> bool:
        """Return whether a process is a member with such a tag."""

    def listens_on(self, process: ProcessId, port: int) -> bool:
        """Return whether a process can be seen to listen on a port."""

    def rss_bytes(self, pid: int) -> int | None:
        """Return the resident memory of a process."""


class Ports(Protocol):
    """The questions about ports. `util.ports` documents each of them."""

    def is_taken(self, host_name: str, port: int) -> bool:
        """Return whether a process listens on a port."""

    def can_be_shared(self, host_name: str, port: int, *, uid: int | None = None) -> bool:
        """Return whether a new server may listen on a port although others listen there."""

    def free_port(self, host_name: str) -> int:
        """Return a free port."""

    def holder_of(self, port: int) -> Holder:
        """Return the process that listens on a port."""


LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


def log_to_stderr(level: str = "info") -> None:
    """Write this process's log to standard error, which the launcher has redirected to the system's log file.

    This replaces Thespian's root logger, which sends every record to its logger process, at 1.5 ms a line.
    """
    root = logging.RootLogger(logging.getLevelNamesMapping()[level.upper()])
    handler = logging.StreamHandler(without_blocking(sys.stderr))
    handler.setFormatter(logging.Formatter(LOG_FORMAT))
    root.addHandler(handler)
    logging.root = root
    logging.Logger.root = root
    logging.Logger.manager = logging.Manager(root)


def newest_child_pid(owner: Any) -> int:
    """Return the pid of the child that an actor created last. Thespian has no public function for it."""
    return int(owner._myRef._child_procs[-1].childProc.pid)  # noqa: SLF001 - see above


def has_taken_all(owner: Any, address: ActorAddress) -> bool:
    """Return whether all messages from an actor to an address have been delivered."""
    transport = getattr(owner._myRef, "transport", None)  # noqa: SLF001 - Thespian has no public function for it
    return transport is None or not transport.owes(address)


@dataclass(frozen=True, slots=True, kw_only=True)
class Outside:
    """The outside world; by default the real one. Times are seconds."""

    clock: Callable[[], float] = time.monotonic
    boot_clock: Callable[[], float] = boot_clock
    """Since the boot of the machine, suspended time included."""
    wall_clock: Callable[[], float] = time.time
    """Since the epoch, for times that people see."""
    draw: Callable[[], float] = random.random
    """A random number from 0 to 1, for jitter. Not for secrets."""
    processes: Processes = processes
    ports: Ports = ports
    newest_child_pid: Callable[[Any], int] = newest_child_pid
    activity_of: Callable[[ProcessId], ProcessActivity | None] = activity_of
    """What an actor's process does now; None if it has ended."""
    awake_s: Callable[[], float] = awake_s
    """How long this process has had something to do since its start."""
    longest_wait_s: Callable[[int], float] = longest_wait_s
    """How long a member has waited for a processor since its start."""
    has_taken_all: Callable[[Any, ActorAddress], bool] = has_taken_all
    set_title: Callable[[str], None] = setproctitle
    """Sets the title of the actor's process, for ps and top."""
    log_to_stderr: Callable[[str], None] = log_to_stderr

    def make(self, adapter: Callable[P, Made], /, *args: P.args, **kwargs: P.kwargs) -> Made:
        """Create an adapter: a timer, a mailbox, a thread, or a connection."""
        return adapter(*args, **kwargs)
