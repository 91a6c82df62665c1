"""Members' operating-system processes: start, identify, watch, signal, reap, measure. Linux only (pidfd, /proc).

A process is identified by its pid and start time, so a reused pid is never mistaken for it. The end of a process makes
its pidfd readable; nothing is polled.

This module is the real `actors.environment.ProcessOperations`, and documents that contract.
"""

from __future__ import annotations

import contextlib
import errno
import os
import resource
import select
import signal
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.machine import proc_stat, watched_process
from quaestor_actors.adapters.members import membership, sockets
from quaestor_actors.adapters.members.launching import start_process
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.member.process_tags import encodes_pid
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import StopSignalTarget
from quaestor_actors.core.tree.hang_detection import ProcessActivity
from quaestor_actors.util import system_calls
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.process_stat import TICKS_PER_S, read_stat
from quaestor_actors.util.signal_names import format_signal_name

# The parts of the contract that other modules implement
is_kin = membership.is_kin
list_member_processes = membership.list_member_processes
list_orphans = membership.list_orphans
find_tagged = membership.find_tagged
is_tagged = membership.is_tagged
find_socket_files = sockets.find_socket_files
listens_on = sockets.listens_on
list_children = proc_stat.list_children
start_ticks = proc_stat.read_start_ticks
WatchedProcess = watched_process.WatchedProcess
forget = watched_process.close_pidfd

UNKNOWN_EXIT_REASON = "ended; exit status unknown, as an earlier supervisor had started it"
_KILOBYTE = 1024
_PAGE_BYTES = os.sysconf("SC_PAGESIZE")


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessExit:
    reason: str
    """For people."""
    normal: bool
    """It is known to have exited with code 0."""
    peak_bytes: int | None = None
    """The peak resident memory of the process or one of its children, or None if it is unknown."""
    cpu_s: float | None = None
    """The CPU time that the kernel has counted against the process's limit, if a signal has ended it."""
    code: int | None = None
    """None if it is unknown. After a signal, it is 128 plus the signal's number, as in a shell."""


# Starting and watching


def spawn(
    spec: LaunchSpec, *, member: str, port: int | None, environment: Mapping[str, str], log_path: Path
) -> WatchedProcess:
    """Start a member's process in a session of its own, and return it with its pidfd.

    The process runs as the spec's `user`, with that user's groups. HOME, USER, LOGNAME and SHELL are that user's, too,
    unless the agent's own environment has them. The process does not inherit the cluster's etcd password. Call this
    from a process without threads: a member with limits is started through a fork that runs Python code.

    `member` is its tag, by which `find_tagged` finds it, and `environment` is what it inherits. `log_path` is a file or
    the pipe of a relay, which both outlive this process. After a `SpawnError`, nothing is left behind.
    """
    pid = start_process(spec, tag=member, port=port, environment=environment, log_path=log_path)
    if spec.main_pid is None:
        membership.set_rlimit_tag(pid, member)
    return watch_child(pid)


def watch(process: ProcessId) -> WatchedProcess | None:
    """Open a pidfd for a process, or return None if it has ended or its pid has been reused."""
    watched = watched_process.open_pidfd(process)
    if watched is None or (stat := read_stat(process.pid)) is None or stat.group == process.pid:
        return watched
    # After `MAINPID`, the main process may be in the group of the first one. Any other group may be the cluster's own.
    is_members_group = encodes_pid(membership.read_rlimit_tag(process.pid), stat.group)
    return replace(watched, other_group=stat.group) if is_members_group else watched


def watch_pid(pid: int) -> WatchedProcess | None:
    ticks = start_ticks(pid)
    return None if ticks is None else watch(ProcessId(pid=pid, start_ticks=ticks))


def watch_child(pid: int) -> WatchedProcess:
    """Open a pidfd for a child of this process that has not been reaped yet, dead or alive."""
    pidfd = system_calls.pidfd_open(pid)
    # An unreaped child has its entry in /proc also after its end.
    if (stat := read_stat(pid)) is None:
        os.close(pidfd)
        raise ProcessLookupError(errno.ESRCH, f"/proc does not show pid {pid}")
    return WatchedProcess(process=ProcessId(pid=pid, start_ticks=stat.start_ticks), pidfd=pidfd)


def wait(watched: WatchedProcess, *, timeout_s: float) -> bool:
    """Wait for a process to end; return whether it did within the time."""
    # select(2) would take no descriptor above 1023.
    poll = select.poll()
    poll.register(watched.pidfd, select.POLLIN)
    return bool(poll.poll(timeout_s * 1000))


# Ending


def kill(watched: WatchedProcess, number: int = signal.SIGKILL) -> None:
    """Signal one process, unless it has ended, but not its group. That of another user raises `PermissionError`."""
    with contextlib.suppress(ProcessLookupError):
        system_calls.pidfd_send_signal(watched.pidfd, number)


def signal_group(watched: WatchedProcess, number: signal.Signals) -> None:
    """Call this only while the process is not reaped: until then its pid, which is its group's id, is not reused."""
    try:
        try:
            os.killpg(watched.group, number)
        except PermissionError, ProcessLookupError:
            # It belongs to another user, or still waits for its directory, and has no group yet.
            system_calls.pidfd_send_signal(watched.pidfd, number)
    except ProcessLookupError:
        # The process has just ended; its pidfd reports that next.
        return


def send_stop_signal(watched: WatchedProcess, number: signal.Signals, target: str) -> None:
    """Ask a member to exit, by a signal to the processes that a `StopSignalTarget` names."""
    (kill if target == StopSignalTarget.MAIN else signal_group)(watched, number)
    if is_stopped(watched.process.pid):
        # A suspended process gets the stop signal only when it continues. systemd does the same.
        signal_group(watched, signal.SIGCONT)


def reap(watched: WatchedProcess, *, ends_group: bool = True) -> ProcessExit:
    """Kill the rest of an ended member's process group, close its descriptor, and return how it ended."""
    try:
        # While the leader is an unreaped zombie, its pid and with it the group's id cannot belong to another process.
        system_calls.require_child_process(watched.pidfd)
        cpu_s = _read_counted_cpu_s(watched.process.pid)
        if ends_group:
            signal_group(watched, signal.SIGKILL)
        pid, status, usage = os.wait4(watched.process.pid, os.WNOHANG)
    except ChildProcessError:
        # A predecessor started it, so the kernel reported its end to another parent. As long as its group has
        # processes, no new process gets the group's id as its pid. So without a live process of this pid, the group is
        # the old one.
        if ends_group and start_ticks(watched.process.pid) is None:
            signal_group(watched, signal.SIGKILL)
        known = watched_process.read_wait_status(watched)
        return ProcessExit(reason=UNKNOWN_EXIT_REASON, normal=False) if known is None else _describe_exit(known)
    finally:
        forget(watched)
    if pid == 0:
        return ProcessExit(reason="ended", normal=False)
    return _describe_exit(status, _compute_peak_bytes(usage), cpu_s)


def _describe_exit(status: int, peak_bytes: int | None = None, cpu_s: float | None = None) -> ProcessExit:
    if (code := os.waitstatus_to_exitcode(status)) >= 0:
        return ProcessExit(reason=f"exited with code {code}", normal=code == 0, peak_bytes=peak_bytes, code=code)
    reason = f"killed by {format_signal_name(-code)}"
    return ProcessExit(reason=reason, normal=False, peak_bytes=peak_bytes, cpu_s=cpu_s, code=128 - code)


def _read_counted_cpu_s(pid: int) -> float | None:
    """Return the CPU time of an unreaped process by the clock of RLIMIT_CPU, or None if it cannot be read.

    That clock counts ticks. On a busy machine, the exact time that wait4(2) reports may be far below it.
    """
    try:
        # Linux makes the id of a process's clock from its pid. The lowest three bits, all 0, choose this clock.
        return time.clock_gettime(~pid << 3)
    except OSError:
        return None


def _compute_peak_bytes(usage: resource.struct_rusage) -> int | None:
    """Return the peak memory of a child process, or None if it is not above this process's own peak.

    The kernel also counts the memory that the child shared with this process before it became another program.
    """
    own = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return usage.ru_maxrss * _KILOBYTE if usage.ru_maxrss > own else None


# Inspecting


def has_process_group(pid: int) -> bool:
    try:
        os.killpg(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        # Those that are left run as another user.
        return True
    return True


def rss_bytes(pid: int) -> int | None:
    """Return the resident memory, which the kernel counts only roughly. A zombie or a missing process has None."""
    try:
        resident = int(proc_stat.read_small_file(f"/proc/{pid}/statm").split()[1])
    except FileNotFoundError, ProcessLookupError:
        return None
    return resident * _PAGE_BYTES or None


def share_bytes(pid: int) -> int | None:
    """Like `rss_bytes`, but each page is divided among the processes that share it. This takes far longer."""
    try:
        return int(proc_stat.read_small_file(f"/proc/{pid}/smaps_rollup").split(b"\nPss:")[1].split()[0]) * _KILOBYTE
    except OSError, IndexError:
        return rss_bytes(pid)


def is_stopped(pid: int) -> bool:
    """Return whether a process is suspended (SIGSTOP, Ctrl+Z): it reacts to no signal but SIGKILL and SIGCONT."""
    return (stat := read_stat(pid)) is not None and stat.state == "T"


def handles_signal(pid: int, number: int) -> bool:
    try:
        status = Path(f"/proc/{pid}/status").read_bytes()
    except OSError:
        return False
    return bool(int(status.rpartition(b"\nSigCgt:")[2].split()[0], 16) >> (number - 1) & 1)


def read_activity(process: ProcessId) -> ProcessActivity | None:
    """Return None if the process has ended."""
    if (stat := read_stat(process.pid)) is None or stat.start_ticks != process.start_ticks:
        return None
    return ProcessActivity(
        cpu_s=stat.cpu_ticks / TICKS_PER_S,
        is_waiting_for_cpu_or_disk=stat.state in "RD",
        is_waiting_for_disk=stat.state == "D",
        cpu_wait_s=proc_stat.read_cpu_wait_s(f"/proc/{process.pid}"),
    )


def measure_own_busy_s() -> float:
    """Return the seconds this process has run or waited for a CPU, as `ProcessActivity` counts them."""
    return time.process_time() + proc_stat.read_cpu_wait_s("/proc/self")


def measure_longest_cpu_wait_s(main_pid: int) -> float:
    """Return the longest time that any thread of a member has waited for a CPU, or 0 if /proc has no `schedstat`.

    On a busy machine that is most of the time that a start takes. All its processes count, because the member may be a
    shell that waits for the program.
    """
    return max(map(proc_stat.read_cpu_wait_s, _iter_threads(main_pid)), default=0.0)


def _iter_threads(main_pid: int) -> Iterator[str]:
    for pid in membership.find_processes([main_pid]).get(main_pid, ()):
        try:
            yield from (f"/proc/{pid}/task/{thread}" for thread in os.listdir(f"/proc/{pid}/task"))  # noqa: PTH208 - three times as fast
        except FileNotFoundError, ProcessLookupError:
            # It has just ended.
            continue
