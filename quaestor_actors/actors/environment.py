"""Defines `ActorEnvironment`, through which actors use clocks, random numbers, processes and ports.

Each actor has it as `self.env`. Tests replace it before they create actors, to run all actors in one process with a
simulated clock.
"""

from __future__ import annotations

import logging
import random
import signal
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, ParamSpec, Protocol, TypeVar

from setproctitle import setproctitle
from thespian.actors import ActorAddress

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.cpu_waits import measure_longest_cpu_wait_s
from quaestor_actors.adapters.members.processes import ProcessExit, WatchedProcess, measure_own_busy_s, read_activity
from quaestor_actors.adapters.output.own_output import make_stream_nonblocking
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.member.process_tags import MemberProcess
from quaestor_actors.core.member.socket_files import SocketFile
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.tree.hang_detection import ProcessActivity
from quaestor_actors.util import ports
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.ports import ListeningProcess

AdapterParams = ParamSpec("AdapterParams")
AdapterT = TypeVar("AdapterT")


class ProcessOperations(Protocol):
    """The interface through which actors start, watch and signal processes.

    `adapters.members.processes` documents each operation.
    """

    def spawn(
        self, spec: LaunchSpec, *, member: str, port: int | None, environment: Mapping[str, str], log_path: Path
    ) -> WatchedProcess:
        """Start a member, or raise a SpawnError."""

    def watch(self, process: ProcessId) -> WatchedProcess | None:
        """Open a pidfd on a process, or return None if the process has ended."""

    def watch_pid(self, pid: int) -> WatchedProcess | None:
        """Open a pidfd on the process that has this pid now, or return None if there is none."""

    def watch_child(self, pid: int) -> WatchedProcess:
        """Open a pidfd on a child process that has not been reaped yet."""

    def is_stopped(self, pid: int) -> bool:
        """Return whether a process is suspended."""

    def kill(self, watched: WatchedProcess, number: int = signal.SIGKILL) -> None:
        """Send a signal to one process, but not to its process group."""

    def signal_group(self, watched: WatchedProcess, number: signal.Signals) -> None:
        """Send a signal to a process and its process group."""

    def send_stop_signal(self, watched: WatchedProcess, number: signal.Signals, target: str) -> None:
        """Ask a member to exit, also if it is suspended."""

    def reap(self, watched: WatchedProcess, *, ends_group: bool = True) -> ProcessExit:
        """Clean up after a member's process has ended, and return how it ended.

        This ends the rest of its process group and closes its pidfd.
        """

    def has_process_group(self, pid: int) -> bool:
        """Return whether any process is left in the group that a process has led."""

    def forget(self, watched: WatchedProcess) -> None:
        """Close the pidfd of a watched process."""

    def start_ticks(self, pid: int) -> int | None:
        """Return the start time of a live process, or None."""

    def find_tagged(self, prefix: str) -> dict[ProcessId, str]:
        """Return the member processes whose environment tag has this prefix, each with the rest of its tag."""

    def list_member_processes(self) -> list[MemberProcess]:
        """Return the live processes of all members of this machine."""

    def list_children(self, pid: int) -> list[int]:
        """Return the children of a process's first thread. That is far quicker than a scan."""

    def is_kin(self, pid: int, main_pid: int) -> bool:
        """Return whether a process cannot be another user's that has only copied a member's tags."""

    def list_orphans(self) -> list[MemberProcess]:
        """Return the processes that any member has started, and that have outlived it or left its session."""

    def is_tagged(self, process: ProcessId, prefix: str) -> bool:
        """Return whether a process is a member whose environment tag has this prefix."""

    def listens_on(self, process: ProcessId, port: int) -> bool:
        """Return whether a process can be seen to listen on a port."""

    def find_socket_files(self, ports: Mapping[int, int | None]) -> dict[int, list[SocketFile]]:
        """Return the Unix sockets on which members listen, by the pids in `ports`."""

    def rss_bytes(self, pid: int) -> int | None:
        """Return the resident memory of a process."""


class PortOperations(Protocol):
    """The interface through which actors check ports and find free ones.

    `util.ports` documents each operation.
    """

    def is_taken(self, host_name: str, port: int) -> bool:
        """Return whether a process listens on a port."""

    def can_be_shared(self, host_name: str, port: int, *, uid: int | None = None) -> bool:
        """Return whether a new server may listen on a port although others listen there."""

    def free_port(self, host_name: str) -> int:
        """Return a free port."""

    def holder_of(self, port: int, *, host_name: str | None = None) -> ListeningProcess:
        """Return the process that listens on a port."""


LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


def log_to_stderr(level: str = "info") -> None:
    """Write this process's log to standard error, which the launcher has redirected to the system's log file.

    This replaces Thespian's root logger, which sends every record to its logger process, at 1.5 ms a line.
    """
    root = logging.RootLogger(logging.getLevelNamesMapping()[level.upper()])
    handler = logging.StreamHandler(make_stream_nonblocking(sys.stderr))
    handler.setFormatter(logging.Formatter(LOG_FORMAT))
    root.addHandler(handler)
    logging.root = root
    logging.Logger.root = root
    logging.Logger.manager = logging.Manager(root)


def get_newest_child_pid(owner: Any) -> int:
    """Return the pid of the child actor that an actor created last.

    Thespian has no public function for it.
    """
    return int(owner._myRef._child_procs[-1].childProc.pid)  # noqa: SLF001 - see above


def has_delivered_all_messages(owner: Any, address: ActorAddress) -> bool:
    """Return whether all messages from an actor to an address have been delivered."""
    transport = getattr(owner._myRef, "transport", None)  # noqa: SLF001 - Thespian has no public function for it
    return transport is None or not transport.has_pending_message(address)


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorEnvironment:
    """The clocks, processes, ports and adapters that actors use, which tests can replace.

    The defaults are the real ones. Times are in seconds.
    """

    clock: Callable[[], float] = time.monotonic
    boot_clock: Callable[[], float] = read_boot_clock
    """The function that returns the seconds since the machine booted, including suspended time."""
    wall_clock: Callable[[], float] = time.time
    """The function that returns the seconds since the epoch, for times that people see."""
    random_fraction: Callable[[], float] = random.random
    """The source of random numbers from 0 to 1, for jitter. Not for secrets."""
    processes: ProcessOperations = processes
    ports: PortOperations = ports
    get_newest_child_pid: Callable[[Any], int] = get_newest_child_pid
    read_activity: Callable[[ProcessId], ProcessActivity | None] = read_activity
    """The function that reads how busy an actor's process is, and returns None if the process has ended."""
    measure_own_busy_s: Callable[[], float] = measure_own_busy_s
    """The function that returns the seconds for which this process has been busy since it started."""
    measure_longest_cpu_wait_s: Callable[[int], float] = measure_longest_cpu_wait_s
    """The function that returns how long a member has waited for a CPU since its start."""
    has_delivered_all_messages: Callable[[Any, ActorAddress], bool] = has_delivered_all_messages
    set_title: Callable[[str], None] = setproctitle
    """The function that sets the title of the actor's process, for ps and top."""
    log_to_stderr: Callable[[str], None] = log_to_stderr

    def create_adapter(
        self, adapter: Callable[AdapterParams, AdapterT], /, *args: AdapterParams.args, **kwargs: AdapterParams.kwargs
    ) -> AdapterT:
        """Create an adapter, such as a timer, a mailbox, a thread or a connection."""
        return adapter(*args, **kwargs)
