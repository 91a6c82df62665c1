"""Kills a host's floating members without their supervisors, if need be from a small process: the fencing watchdog.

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
from collections.abc import Callable, Iterable
from itertools import chain
from pathlib import Path
from typing import IO

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.machine.proc_stat import identify_self
from quaestor_actors.adapters.machine.timer import Timer
from quaestor_actors.adapters.members import membership, processes
from quaestor_actors.adapters.members.launching import drop_uninherited
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.adapters.records.term_file import LeaseTermFile, SavedLeaseTerm
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import Slot
from quaestor_actors.util import running_code

LOCK_FILE_NAME = "warden.lock"
SCAN_INTERVAL_S = 0.25
"""After the lease's end. An agent that has not noticed it may still start a member."""
KEEP_SCANNING_S = 30.0
"""After the last member was found. That is enough, as supervisors check the lease's file before they start one."""


def ensure_watchdog(directory: Path) -> WatchedProcess:
    """Find a directory's watchdog, or start one that outlives this process. Of two that start at once, one ends."""
    if (found := _find_watchdog(directory)) is not None:
        return found
    child = subprocess.Popen(
        [*running_code.build_module_command("quaestor_actors.adapters.warden"), str(directory)],
        stdin=subprocess.DEVNULL,
        env=drop_uninherited(os.environ),
        start_new_session=True,
    )
    # The owner reaps it through its pidfd, not through `child`.
    child.returncode = 0
    return processes.watch_child(child.pid)


def _find_watchdog(directory: Path) -> WatchedProcess | None:
    """The pid in a file that is not locked may be of an earlier boot."""
    try:
        with (directory / LOCK_FILE_NAME).open("r+", encoding="ascii") as lock:
            if _try_lock(lock):
                return None
            pid, ticks = lock.read().split()
        return processes.watch(ProcessId(pid=int(pid), start_ticks=int(ticks)))
    except FileNotFoundError, ValueError:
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
        if not _try_lock(lock):
            return
        lock.truncate(0)
        # Whoever finds the pid relies on this watchdog, so it must know the term by then.
        term = LeaseTermFile(directory).load()
        own = identify_self()
        lock.write(f"{own.pid} {own.start_ticks}\n")
        lock.flush()
        _guard(directory, term)


def _try_lock(lock: IO[str]) -> bool:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _guard(directory: Path, term: SavedLeaseTerm | None) -> None:
    file, killer = LeaseTermFile(directory), FloatingMemberKiller(directory)
    timer = Timer(clock=time.CLOCK_BOOTTIME)
    last_found_at = read_boot_clock()
    while term is not None and term.agents:
        now = read_boot_clock()
        if now < term.stop_at:
            last_found_at = term.stop_at
            timer.set(term.stop_at)
        else:
            if _kill_all(killer, term):
                last_found_at = now
            if now >= last_found_at + KEEP_SCANNING_S:
                break
            timer.set(read_boot_clock() + SCAN_INTERVAL_S)
        select.select([timer.fd], [], [])
        timer.clear()
        # If the file was removed with its directory, its last content still holds.
        term = file.load() or term


def _kill_all(killer: FloatingMemberKiller, term: SavedLeaseTerm) -> bool:
    ended = killer.kill_members(term.agents, lambda _: True)
    for process, slot in ended.items():
        logging.getLogger().warning(
            "%s/%d (pid %d) is killed: the host's lease was not kept alive, and another host may run it",
            slot.agent,
            slot.number,
            process.pid,
        )
    return bool(ended)


class FloatingMemberKiller:
    """Searches both the state files in a cluster's directory and the tags, because each misses some processes.

    The files lack those that have just been started, and a process may overwrite its environment tag.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def kill_members(self, agents: Iterable[str], must_stop: Callable[[Slot], bool]) -> dict[ProcessId, Slot]:
        """Send SIGKILL to members and to all that they have started, and return the killed processes."""
        agents, ended = set(agents), {}
        # The state files come first: a scan of all processes of the machine takes longer.
        recorded = (found for agent in agents for found in self._iter_recorded(agent))
        for process, slot in chain(recorded, self._iter_tagged(agents), self._iter_orphans(agents)):
            if must_stop(slot) and (watched := processes.watch(process)) is not None:
                processes.signal_group(watched, signal.SIGKILL)
                # Some of them do not lead a process group.
                processes.kill(watched)
                processes.forget(watched)
                ended[process] = slot
        return ended

    def _iter_recorded(self, agent: str) -> Iterable[tuple[ProcessId, Slot]]:
        for member in AgentStateFile(self._directory / f"{agent}.json").load().members.values():
            # The cluster never ends a foreign process.
            if member.process is not None and not member.foreign:
                yield member.process, Slot(agent, MemberName.parse(member.member_id).number)

    def _iter_tagged(self, agents: set[str]) -> Iterable[tuple[ProcessId, Slot]]:
        for process, tag in membership.find_tagged_processes(f"{self._directory}/").items():
            # FILE AGENT/NUMBER INCARNATION PORT, where names may hold spaces.
            for agent in agents:
                if tag.startswith(f"{agent}.json {agent}/"):
                    number = tag.removeprefix(f"{agent}.json {agent}/").partition(" ")[0]
                    yield process, Slot(agent, int(number))

    def _iter_orphans(self, agents: set[str]) -> Iterable[tuple[ProcessId, Slot]]:
        orphans = processes.list_orphans()
        for agent in agents if orphans else ():
            file = AgentStateFile(self._directory / f"{agent}.json")
            for name in file.load().members:
                slot = Slot(agent, MemberName.parse(name).number)
                yield from ((each.process, slot) for each in orphans if each.belongs_to(f"{file.path} {name}"))
