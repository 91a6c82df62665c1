"""The fencing watchdog: a small process that kills a host's floating members when its coordinator cannot.

Usually the coordinator kills them itself. But all actors may be killed or hang while the members keep running, and
other hosts are about to start the same members. So the watchdog belongs to no actor system and exchanges no messages.

It reads from a file when the host's lease expires, sleeps until a safety margin before that time, and reads the file
again. If the lease was not renewed, it kills the floating members.
"""

from __future__ import annotations

import fcntl
import logging
import os
import select
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import IO

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.machine.timer import Timer
from quaestor_actors.adapters.members import processes
from quaestor_actors.adapters.members.floating_processes import FloatingMemberKiller
from quaestor_actors.adapters.members.launching import remove_uninheritable_variables
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records.term_file import LeaseTermFile, SavedLeaseTerm
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import running_code

LOCK_FILE_NAME = "warden.lock"

MEMBER_SCAN_INTERVAL_S = 0.25
"""The seconds between two scans for floating members to kill, after the host's lease has ended.

An agent that has not noticed the end may still start a member.
"""

KEEP_SCANNING_FOR_MEMBERS_S = 30.0
"""The seconds for which the watchdog keeps scanning after it last found a floating member.

It can stop then, because supervisors check the lease's expiry in its file before they start a member.
"""


def ensure_watchdog(directory: Path) -> WatchedProcess:
    """Return the running fencing watchdog of a directory, starting one if there is none.

    The watchdog outlives this process.

    If two are started at once, one of them ends immediately.
    """
    if (found := _find_running_watchdog(directory)) is not None:
        return found
    child = subprocess.Popen(
        [*running_code.build_module_command("quaestor_actors.adapters.warden"), str(directory)],
        stdin=subprocess.DEVNULL,
        env=remove_uninheritable_variables(os.environ),
        start_new_session=True,
    )
    # The owner reaps it through its pidfd, not through `child`.
    child.returncode = 0
    return processes.watch_child(child.pid)


def _find_running_watchdog(directory: Path) -> WatchedProcess | None:
    """Return the watchdog process that holds the directory's lock file, or None if there is none.

    The pid in a file that is not locked may be of an earlier boot.
    """
    try:
        with (directory / LOCK_FILE_NAME).open("r+", encoding="ascii") as lock:
            if not _is_locked_by_other(lock):
                return None
            pid, ticks = lock.read().split()
        return processes.watch(ProcessId(pid=int(pid), start_ticks=int(ticks)))
    except (FileNotFoundError, ValueError):
        return None


def main() -> None:
    """Run the watchdog of the directory that the first argument names."""
    logging.basicConfig(format="%(asctime)s %(levelname)s warden: %(message)s", level=logging.INFO)
    directory = Path(sys.argv[1])
    os.umask(0o077)
    # Signals from the launcher's terminal are not for the watchdog.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    with (directory / LOCK_FILE_NAME).open("a+", encoding="ascii") as lock:
        if _is_locked_by_other(lock):
            return
        lock.truncate(0)
        # Whoever finds the pid relies on this watchdog, so it must know the term by then.
        term = LeaseTermFile(directory).load()
        lock.write(f"{os.getpid()} {read_start_ticks(os.getpid())}\n")
        lock.flush()
        run_watchdog(directory, term)


def _is_locked_by_other(lock: IO[str]) -> bool:
    """Try to lock a file, and return whether another process already holds the lock."""
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    return False


def run_watchdog(directory: Path, term: SavedLeaseTerm | None) -> None:
    """Run the watchdog's loop, which kills this host's floating members when the host's lease expires.

    The loop ends when the host has no floating agents any more, or when no member was found for
    `KEEP_SCANNING_FOR_MEMBERS_S` after the expiry.
    """
    file, floating = LeaseTermFile(directory), FloatingMemberKiller(directory)
    timer = Timer(clock=time.CLOCK_BOOTTIME)
    last_found_at = read_boot_clock()
    while term is not None and term.agents:
        now = read_boot_clock()
        if now < term.floating_members_must_stop_at:
            last_found_at = term.floating_members_must_stop_at
            timer.set(term.floating_members_must_stop_at)
        else:
            if _kill_floating_members(floating, term):
                last_found_at = now
            if now >= last_found_at + KEEP_SCANNING_FOR_MEMBERS_S:
                break
            timer.set(read_boot_clock() + MEMBER_SCAN_INTERVAL_S)
        select.select([timer.fd], [], [])
        timer.clear()
        # If the file was removed with its directory, its last content still holds.
        term = file.load() or term


def _kill_floating_members(floating: FloatingMemberKiller, term: SavedLeaseTerm) -> bool:
    ended = floating.kill_members(term.agents, lambda _: True)
    for process, slot in ended.items():
        logging.getLogger().warning(
            "%s/%d (pid %d) is killed: the host's lease was not kept alive, and another host may run it",
            slot.agent,
            slot.number,
            process.pid,
        )
    return bool(ended)
