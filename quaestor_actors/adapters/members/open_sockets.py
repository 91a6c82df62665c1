"""Finds out from /proc which sockets the processes of a member have open."""

from __future__ import annotations

from collections.abc import Iterator
from collections.abc import Set as AbstractSet

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.members.membership import find_processes
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.port_sockets import list_socket_inodes


def find_open_sockets(process: ProcessId, inodes: AbstractSet[int]) -> AbstractSet[int]:
    """Return those of the given socket inodes that a process has open.

    If it has none of them, return those that the other processes of its member have.

    Servers often accept connections in child processes.

    Raises:
        PermissionError: None is found, and the descriptors of one of the processes cannot be seen.
    """
    if not inodes or proc_stat.read_start_ticks(process.pid) != process.start_ticks:
        return frozenset()
    denied: PermissionError | None = None
    found: set[int] = set()
    for pid in _iter_processes(process.pid):
        try:
            found |= inodes & list_socket_inodes(pid)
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


def _iter_processes(main_pid: int) -> Iterator[int]:
    """Yield the main process, and search for the others only if more are asked for."""
    yield main_pid
    yield from (pid for pid in find_processes([main_pid]).get(main_pid, ()) if pid != main_pid)
