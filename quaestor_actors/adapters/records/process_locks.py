"""Makes a cluster's launcher and actor system findable even after their runtime directory was removed.

Each such process holds a "process lock": a lock on an in-memory file that contains the directory's path. Other
processes find the holder's pid in /proc/locks. The lock is released when its process ends, and no child inherits it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Container, Iterable, Iterator, Mapping
from enum import StrEnum
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import system_calls

_PROC_LOCKS = Path("/proc/locks")
_DELETED_LOCK = "/launcher.lock (deleted)"
"""The suffix that /proc shows for a launcher's lock file after its directory was removed.

It is the only way to find launchers of version 0.1.0 in that case, because they hold no process lock.
"""


class ProcessRole(StrEnum):
    LAUNCHER = "launcher"
    ACTOR_SYSTEM = "actors"
    PEERS_DAEMON = "peers"


class ProcessLock:
    """A lock in memory through which others can find this process by its role and runtime directory."""

    def __init__(self, role: ProcessRole, directory: Path) -> None:
        self._descriptor = _create_memory_file(f"quaestor-{role}")
        if self._descriptor is not None:
            os.write(self._descriptor, os.fsencode(directory.absolute()))
            fcntl.lockf(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def release(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)


def _create_memory_file(name: str) -> int | None:
    """Return a new file in memory; None where that is impossible, as in some sandboxes."""
    try:
        return system_calls.memfd_create(name)
    except OSError:
        return None


def find_lock_holders(role: ProcessRole) -> dict[Path, ProcessId]:
    """Return this user's other processes that hold a process lock for a role, by runtime directory."""
    wanted = f"/memfd:quaestor-{role} "
    found = {}
    locks = _read_locked_inodes()
    for pid, file, target in _iter_open_files(locks):
        if target.startswith(wanted) and _is_locked_file(locks[pid], file) and (content := _read_content(file)):
            directory = Path(os.fsdecode(content))
            if _is_same_directory(pid, directory) and (ticks := read_start_ticks(pid)) is not None:
                found[directory] = ProcessId(pid=pid, start_ticks=ticks)
    return found


def find_lock_holder(role: ProcessRole, directory: Path) -> ProcessId | None:
    return find_lock_holders(role).get(directory.absolute())


def find_launchers_without_lock(base: Path) -> dict[Path, int]:
    """Find the launchers of version 0.1.0 whose runtime directory below `base` was removed.

    Return their pids by that directory. They need this separate search because they hold no process lock.
    """
    with_lock = {each.pid for each in find_lock_holders(ProcessRole.LAUNCHER).values()}
    found = {}
    for pid, _, target in _iter_open_files(_read_locked_inodes()):
        # If the file system was unmounted, as after a logout, /proc shows the path without its mount point.
        lost = target.removesuffix(_DELETED_LOCK) if target.endswith(_DELETED_LOCK) else ""
        directory = base.absolute() / Path(lost).name
        if (
            pid not in with_lock
            and lost.count("/") > 1
            and str(directory).endswith(lost)
            and _is_same_directory(pid, directory)
        ):
            found[directory] = pid
    return found


def _iter_open_files(pids: Iterable[int]) -> Iterator[tuple[int, str, str]]:
    """Yield the open files of processes: the pid, the path below /proc, and the target of that link."""
    for pid in pids:
        try:
            files = [entry.path for entry in os.scandir(f"/proc/{pid}/fd")]
        except OSError:
            # The process has ended, or belongs to another user.
            continue
        for file in files:
            # The process may close the file meanwhile.
            with contextlib.suppress(OSError):
                yield pid, file, os.readlink(file)  # noqa: PTH115 - Path takes several times as long


def _is_locked_file(inodes: Container[int], file: str) -> bool:
    """Return whether the process has locked a file, and not only opened another process's lock to read it."""
    found = _identify(Path(file))
    return found is not None and found[1] in inodes


def _read_content(file: str) -> bytes:
    try:
        return Path(file).read_bytes()
    except OSError:
        return b""


def _read_locked_inodes() -> Mapping[int, set[int]]:
    """Return the inodes that each other process has locked for writing, by pid; see proc_locks(5)."""
    try:
        lines = _PROC_LOCKS.read_text(encoding="ascii").splitlines()
    except OSError:
        # Some sandboxes have no such list.
        return {}
    found: dict[int, set[int]] = {}
    for each in (line.split() for line in lines):
        # A process that waits for a lock has `->` in this column.
        if each[1] == "POSIX" and each[3] == "WRITE" and (pid := int(each[4])) > 0 and pid != os.getpid():
            found.setdefault(pid, set()).add(int(each[5].rpartition(":")[2]))
    return found


def _is_same_directory(pid: int, directory: Path) -> bool:
    """Return whether a path means the same directory to another process as to this one.

    In a container it may not.
    """
    for each in (directory, *directory.parents):
        here, there = _identify(each), _identify(Path(f"/proc/{pid}/root{each}"))
        if here or there:
            return here == there
    return False


def _identify(path: Path) -> tuple[int, int] | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
