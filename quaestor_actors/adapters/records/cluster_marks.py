"""Marks that lead to the launcher and the actor system of a cluster when their runtime folder is gone.

A mark is a locked file in memory whose content names the folder. The kernel lists the lock with the pid of its process.
The mark ends with the process, and no child inherits it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Container, Iterable, Iterator, Mapping
from enum import StrEnum
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import start_ticks
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import system_calls

_LOCKS = Path("/proc/locks")
_LOST_LOCK = "/launcher.lock (deleted)"
"""The link to the lock file of a launcher whose folder was removed. Launchers of version 0.1.0 set no mark."""


class Role(StrEnum):
    """The role of a marked process in its cluster."""

    LAUNCHER = "launcher"
    ACTOR_SYSTEM = "actors"
    PEERS_DAEMON = "peers"


class ProcessMark:
    """The mark of this process."""

    def __init__(self, role: Role, directory: Path) -> None:
        """Set the mark.

        Args:
            role: the role of this process.
            directory: the cluster's runtime folder.
        """
        self._descriptor = _memory_file(f"quaestor-{role}")
        if self._descriptor is not None:
            os.write(self._descriptor, os.fsencode(directory.absolute()))
            fcntl.lockf(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def remove(self) -> None:
        """Remove the mark."""
        if self._descriptor is not None:
            os.close(self._descriptor)


def _memory_file(name: str) -> int | None:
    """Return a new file in memory; None where that is impossible, as in some sandboxes."""
    try:
        return system_calls.memfd_create(name)
    except OSError:
        return None


def marked(role: Role) -> dict[Path, ProcessId]:
    """Return the other processes of this user with a role, by the runtime folder of their cluster."""
    wanted = f"/memfd:quaestor-{role} "
    found = {}
    locks = _locks()
    for pid, file, target in _files_of(locks):
        if target.startswith(wanted) and _is_among(locks[pid], file) and (content := _content(file)):
            directory = Path(os.fsdecode(content))
            if _is_same_folder(pid, directory) and (ticks := start_ticks(pid)) is not None:
                found[directory] = ProcessId(pid=pid, start_ticks=ticks)
    return found


def find(role: Role, directory: Path) -> ProcessId | None:
    """Return the other process with a role in the cluster of a runtime folder, or None."""
    return marked(role).get(directory.absolute())


def unmarked_launchers(base: Path) -> dict[Path, int]:
    """Return the pids of launchers without a mark, by their removed runtime folder below `base`."""
    with_mark = {each.pid for each in marked(Role.LAUNCHER).values()}
    found = {}
    for pid, _, target in _files_of(_locks()):
        # If its file system is gone, too, as after a logout, the path begins at the former root of that.
        lost = target.removesuffix(_LOST_LOCK) if target.endswith(_LOST_LOCK) else ""
        directory = base.absolute() / Path(lost).name
        if (
            pid not in with_mark
            and lost.count("/") > 1
            and str(directory).endswith(lost)
            and _is_same_folder(pid, directory)
        ):
            found[directory] = pid
    return found


def _files_of(pids: Iterable[int]) -> Iterator[tuple[int, str, str]]:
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


def _is_among(inodes: Container[int], file: str) -> bool:
    """Return whether the process has locked a file, not only opened it to read the mark of another process."""
    found = _inode(Path(file))
    return found is not None and found[1] in inodes


def _content(file: str) -> bytes:
    try:
        return Path(file).read_bytes()
    except OSError:
        return b""


def _locks() -> Mapping[int, set[int]]:
    """Return the inodes that each other process has locked for writing, by pid; see proc_locks(5)."""
    try:
        lines = _LOCKS.read_text(encoding="ascii").splitlines()
    except OSError:
        # Some sandboxes have no such list.
        return {}
    found: dict[int, set[int]] = {}
    for each in (line.split() for line in lines):
        # A process that waits for a lock has `->` in this column.
        if each[1] == "POSIX" and each[3] == "WRITE" and (pid := int(each[4])) > 0 and pid != os.getpid():
            found.setdefault(pid, set()).add(int(each[5].rpartition(":")[2]))
    return found


def _is_same_folder(pid: int, directory: Path) -> bool:
    """Return whether a path leads another process to the same folder; in a container it may not."""
    for each in (directory, *directory.parents):
        here, there = _inode(each), _inode(Path(f"/proc/{pid}/root{each}"))
        if here or there:
            return here == there
    return False


def _inode(path: Path) -> tuple[int, int] | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
