"""Members' operating-system processes: start, identify, watch, signal, reap, measure. Linux only (pidfd, /proc).

A process is identified by its pid and start time, so a reused pid is never mistaken for it. The end of a process makes
its pidfd readable; nothing is polled.
"""

from __future__ import annotations

import contextlib
import os
import resource
import select
import signal
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from quaestor_actors.adapters.machine import proc_stat, watched_process
from quaestor_actors.adapters.machine.open_sockets import open_sockets
from quaestor_actors.adapters.machine.proc_stat import start_ticks
from quaestor_actors.adapters.machine.tcp_sockets import listeners
from quaestor_actors.adapters.members import marks
from quaestor_actors.adapters.members.launching import start_process
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.tree.hang_detection import ProcessActivity
from quaestor_actors.util import system_calls

MEMBER_VARIABLE = marks.MEMBER_VARIABLE
find_marked = marks.find_marked
find_remains = marks.find_remains
find_tagged = marks.find_tagged
is_tagged = marks.is_tagged
WatchedProcess = watched_process.WatchedProcess
watch = watched_process.watch
forget = watched_process.forget

UNKNOWN_END = "ended; exit status unknown, as an earlier supervisor had started it"
"""The reason of an `Ending` of which the kernel has told another process."""
_KILOBYTE = 1024
_PAGE_BYTES = os.sysconf("SC_PAGESIZE")
_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_WAITING = frozenset({b"R", b"D"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Ending:
    """How a process ended."""

    reason: str
    """For people."""
    normal: bool
    """It exited with code 0. False also where the exit code is unknown: the process is not this one's child."""
    peak_bytes: int | None = None
    """The most resident memory that it or one of its children had; None: not known."""
    code: int | None = None
    """Its exit code; 128 plus the number of the signal if one has ended it, as in a shell; None: not known."""


def spawn(
    spec: LaunchSpec, *, member: str, port: int | None, environment: Mapping[str, str], log_path: Path
) -> WatchedProcess:
    """Start a member in a session of its own.

    It runs as its `user`, with that user's groups. HOME, USER, LOGNAME and SHELL are that user's, too, unless the
    agent's own environment has them. The cluster's password at etcd is not in the environment. Call this from a process
    without threads: a member with limits is started through a fork that runs Python code.

    Args:
        spec: everything that the process is started with.
        member: the mark in its environment, by which `find_tagged` finds it.
        port: stands for `{Port}`.
        environment: the variables that it inherits.
        log_path: a file, to which its output is appended; it survives this process.

    Raises:
        SpawnError: the process could not be started; nothing is left behind.
    """
    pid = start_process(spec, mark=member, port=port, environment=environment, log_path=log_path)
    marks.brand(pid, member)
    return watch_child(pid)


def watch_pid(pid: int) -> WatchedProcess | None:
    """Open a descriptor on the live process that has this pid now; None if there is none."""
    ticks = start_ticks(pid)
    return None if ticks is None else watch(ProcessId(pid=pid, start_ticks=ticks))


def watch_child(pid: int) -> WatchedProcess:
    """Open a descriptor on a child of this process that was not reaped yet, dead or alive."""
    pidfd = system_calls.pidfd_open(pid)
    # An unreaped child has its entry in /proc also after its end.
    _, ticks = proc_stat.stat(pid)
    return WatchedProcess(process=ProcessId(pid=pid, start_ticks=ticks), pidfd=pidfd)


def wait(watched: WatchedProcess, *, timeout_s: float) -> bool:
    """Wait for a process to end; return whether it did within the time."""
    ready, _, _ = select.select([watched.pidfd], [], [], timeout_s)
    return bool(ready)


def kill(watched: WatchedProcess, number: signal.Signals = signal.SIGKILL) -> None:
    """Send a signal to the process itself, and not to its group; nothing happens if it has ended already."""
    with contextlib.suppress(ProcessLookupError):
        system_calls.pidfd_send_signal(watched.pidfd, number)


def signal_group(watched: WatchedProcess, number: signal.Signals) -> None:
    """Send a signal to the process and to all that it started in its session's process group.

    Call this only while the process is not reaped: until then its pid, which is also its group's id, is not reused.
    """
    try:
        try:
            os.killpg(watched.process.pid, number)
        except (PermissionError, ProcessLookupError):
            # It belongs to another user, or still waits for its directory, and has no group yet.
            system_calls.pidfd_send_signal(watched.pidfd, number)
    except ProcessLookupError:
        # The process has just ended; its pidfd reports that next.
        return


def reap(watched: WatchedProcess) -> Ending:
    """End the rest of an ended member's process group, close its descriptor, and return how it ended."""
    try:
        # While the leader is an unreaped zombie, its pid and with it the group's id cannot belong to another process.
        system_calls.require_child(watched.pidfd)
        signal_group(watched, signal.SIGKILL)
        pid, status, usage = os.wait4(watched.process.pid, os.WNOHANG)
    except ChildProcessError:
        # A predecessor started it, so the kernel reported its end to another parent. As long as its group has
        # processes, no new process gets the group's id as its pid. So without a live process of this pid, the group is
        # the old one.
        if start_ticks(watched.process.pid) is None:
            signal_group(watched, signal.SIGKILL)
        return Ending(reason=UNKNOWN_END, normal=False)
    finally:
        forget(watched)
    if pid == 0:
        return Ending(reason="ended", normal=False)
    if (code := os.waitstatus_to_exitcode(status)) >= 0:
        return Ending(reason=f"exited with code {code}", normal=code == 0, peak_bytes=_peak_bytes(usage), code=code)
    return Ending(
        reason=f"killed by {_signal_name(-code)}", normal=False, peak_bytes=_peak_bytes(usage), code=128 - code
    )


def _peak_bytes(usage: resource.struct_rusage) -> int | None:
    """Return the most memory that a child had; None if that was less than this process has had.

    The kernel also counts the memory that the child shared with this process before it became another program.
    """
    own = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return usage.ru_maxrss * _KILOBYTE if usage.ru_maxrss > own else None


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"


def rss_bytes(pid: int) -> int | None:
    """Return the resident memory of a process, as roughly as the kernel counts it; None for a zombie or no process."""
    try:
        resident = int(proc_stat.read(f"/proc/{pid}/statm").split()[1])
    except (FileNotFoundError, ProcessLookupError):
        return None
    return resident * _PAGE_BYTES or None


def is_stopped(pid: int) -> bool:
    """Return whether a process is suspended (SIGSTOP, Ctrl+Z): it reacts to no signal but SIGKILL and SIGCONT."""
    try:
        state, _ = proc_stat.stat(pid)
    except (FileNotFoundError, ProcessLookupError):
        return False
    return state == b"T"


def listens_on(process: ProcessId, port: int) -> bool:
    """Return whether a process, or one that it has started, listens on a port; False if this user cannot see that."""
    try:
        return bool(open_sockets(process, {each.inode for each in listeners(port)}))
    except OSError:
        return False


def activity_of(process: ProcessId) -> ProcessActivity | None:
    """Return whether a process works or sleeps at this moment, see proc_pid_stat(5); None if it has ended."""
    try:
        # The command name in parentheses may itself hold spaces and parentheses: count fields after the last one.
        fields = proc_stat.read(f"/proc/{process.pid}/stat").rpartition(b")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return None
    if int(fields[19]) != process.start_ticks:
        return None
    return ProcessActivity(
        processor_s=(int(fields[11]) + int(fields[12])) / _TICKS_PER_S,
        waits=fields[0] in _WAITING,
        is_blocked=fields[0] == b"D",
        queued_s=proc_stat.queued_s(f"/proc/{process.pid}"),
    )


def awake_s() -> float:
    """Return how long this process has had something to do since its start, as `ProcessActivity` counts it."""
    return time.process_time() + proc_stat.queued_s("/proc/self")
