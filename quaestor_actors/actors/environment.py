"""The clocks, random numbers, processes and ports of an actor, which has them as `self.env`.

Tests replace them, to run all actors in one process on a simulated clock.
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
from quaestor_actors.adapters.members.processes import (
    ProcessExit,
    WatchedProcess,
    measure_longest_cpu_wait_s,
    measure_own_busy_s,
    read_activity,
)
from quaestor_actors.adapters.output.own_output import make_stream_nonblocking
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.member.process_tags import MemberProcess
from quaestor_actors.core.member.socket_files import SocketFile
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.tree.hang_detection import ProcessActivity
from quaestor_actors.util import ports
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.ports import ListeningProcess
from quaestor_actors.util.printable import escape_unprintable

AdapterParams = ParamSpec("AdapterParams")
AdapterT = TypeVar("AdapterT")


class ProcessOperations(Protocol):
    """`adapters.members.processes` documents each operation."""

    def spawn(
        self, spec: LaunchSpec, *, member: str, port: int | None, environment: Mapping[str, str], log_path: Path
    ) -> WatchedProcess: ...
    def watch(self, process: ProcessId) -> WatchedProcess | None: ...
    def watch_pid(self, pid: int) -> WatchedProcess | None: ...
    def watch_child(self, pid: int) -> WatchedProcess: ...
    def reap(self, watched: WatchedProcess, *, ends_group: bool = True) -> ProcessExit: ...
    def forget(self, watched: WatchedProcess) -> None: ...

    def kill(self, watched: WatchedProcess, number: int = signal.SIGKILL) -> None: ...
    def signal_group(self, watched: WatchedProcess, number: signal.Signals) -> None: ...
    def send_stop_signal(self, watched: WatchedProcess, number: signal.Signals, target: str) -> None: ...

    def is_stopped(self, pid: int) -> bool: ...
    def handles_signal(self, pid: int, number: int) -> bool: ...
    def has_process_group(self, pid: int) -> bool: ...
    def start_ticks(self, pid: int) -> int | None: ...
    def rss_bytes(self, pid: int) -> int | None: ...
    def share_bytes(self, pid: int) -> int | None: ...
    def is_kin(self, pid: int, main_pid: int) -> bool: ...
    def is_tagged(self, process: ProcessId, prefix: str) -> bool: ...
    def listens_on(self, process: ProcessId, port: int) -> bool: ...

    def find_tagged(self, prefix: str) -> dict[ProcessId, str]: ...
    def list_member_processes(self) -> list[MemberProcess]: ...
    def list_orphans(self) -> list[MemberProcess]: ...
    def find_socket_files(self, ports: Mapping[int, int | None]) -> dict[int, list[SocketFile]]: ...
    def list_children(self, pid: int) -> list[int]:
        """Return the children of a process's first thread. That is far quicker than a scan."""


class PortOperations(Protocol):
    """`util.ports` documents each operation."""

    def is_taken(self, host_name: str, port: int) -> bool: ...
    def can_be_shared(self, host_name: str, port: int, *, uid: int | None = None) -> bool: ...
    def free_port(self, host_name: str) -> int: ...
    def holder_of(self, port: int, *, host_name: str | None = None) -> ListeningProcess: ...


LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


class _OneLineFormatter(logging.Formatter):
    """A message may quote a member or a caller. Only a traceback follows on further lines."""

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - logging's name
        return escape_unprintable(super().formatMessage(record))


def log_to_stderr(level: str = "info") -> None:
    """Write this process's log to standard error, which the launcher has redirected to the system's log file.

    This replaces Thespian's root logger, which sends every record to its logger process, at 1.5 ms a line.
    """
    root = logging.RootLogger(logging.getLevelNamesMapping()[level.upper()])
    handler = logging.StreamHandler(make_stream_nonblocking(sys.stderr))
    handler.setFormatter(_OneLineFormatter(LOG_FORMAT))
    root.addHandler(handler)
    logging.root = root
    logging.Logger.root = root
    logging.Logger.manager = logging.Manager(root)


def get_newest_child_pid(owner: Any) -> int:
    return int(owner._myRef._child_procs[-1].childProc.pid)  # noqa: SLF001 - Thespian has no public function for it


def has_delivered_all_messages(owner: Any, address: ActorAddress) -> bool:
    transport = getattr(owner._myRef, "transport", None)  # noqa: SLF001 - Thespian has no public function for it
    return transport is None or not transport.has_pending_message(address)


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorEnvironment:
    """The defaults are the real ones. Times are in seconds."""

    clock: Callable[[], float] = time.monotonic
    boot_clock: Callable[[], float] = read_boot_clock
    """Since the machine booted, with the time in which it was suspended."""
    wall_clock: Callable[[], float] = time.time
    """For times that people see."""
    random_fraction: Callable[[], float] = random.random
    """For jitter, and not for secrets."""
    processes: ProcessOperations = processes
    ports: PortOperations = ports
    get_newest_child_pid: Callable[[Any], int] = get_newest_child_pid
    read_activity: Callable[[ProcessId], ProcessActivity | None] = read_activity
    measure_own_busy_s: Callable[[], float] = measure_own_busy_s
    measure_longest_cpu_wait_s: Callable[[int], float] = measure_longest_cpu_wait_s
    has_delivered_all_messages: Callable[[Any, ActorAddress], bool] = has_delivered_all_messages
    set_title: Callable[[str], None] = setproctitle
    log_to_stderr: Callable[[str], None] = log_to_stderr

    def create_adapter(
        self, adapter: Callable[AdapterParams, AdapterT], /, *args: AdapterParams.args, **kwargs: AdapterParams.kwargs
    ) -> AdapterT:
        """Create an adapter, such as a timer, a mailbox, a thread or a connection."""
        return adapter(*args, **kwargs)
