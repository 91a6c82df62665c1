"""Finds out from /proc which sockets are open in a process, or in the processes that it has started."""

from __future__ import annotations

import os
from collections.abc import Iterator
from collections.abc import Set as AbstractSet

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.core.process_id import ProcessId


def find_open_sockets(process: ProcessId, inodes: AbstractSet[int]) -> AbstractSet[int]:
    """Return those of the given socket inodes that a process has open.

    If it has none of them, return those that its session and its descendants have.

    Servers often accept connections in child processes.

    Raises:
        PermissionError: None is found, and the descriptors of one of the processes cannot be seen.
    """
    if not inodes or proc_stat.read_start_ticks(process.pid) != process.start_ticks:
        return frozenset()
    denied: PermissionError | None = None
    found: set[int] = set()
    for pid in _iter_session_and_descendants(process.pid):
        try:
            found |= inodes & _list_socket_inodes(pid)
        except PermissionError as error:
            denied = denied or error
        except (FileNotFoundError, ProcessLookupError):
            # It has just ended.
            continue
        if found and pid == process.pid:
            break
    if denied is not None and not found:
        raise denied
    return found


def _list_socket_inodes(pid: int) -> set[int]:
    directory = f"/proc/{pid}/fd"
    found = set()
    for name in os.listdir(directory):  # noqa: PTH208 - a server may have thousands
        try:
            target = os.readlink(f"{directory}/{name}")  # noqa: PTH115 - the same
        except FileNotFoundError:
            continue
        if target.startswith("socket:["):
            found.add(int(target[8:-1]))
    return found


def _iter_session_and_descendants(leader: int) -> Iterator[int]:
    """Yield a process, then the others of its session, and the descendants of all of them."""
    yield leader
    others = {
        pid: parent_and_session
        for pid in proc_stat.list_pids()
        if (parent_and_session := _read_parent_and_session(pid)) is not None
    }
    family = {leader}
    while found := {pid for pid, origin in others.items() if pid not in family and not family.isdisjoint(origin)}:
        yield from found
        family |= found


def _read_parent_and_session(pid: int) -> tuple[int, int] | None:
    """Return the parent and the session of a process; None if it has ended."""
    try:
        fields = proc_stat.read_small_file(f"/proc/{pid}/stat").rpartition(b")")[2].split()
    except (FileNotFoundError, ProcessLookupError):
        return None
    return int(fields[1]), int(fields[3])
