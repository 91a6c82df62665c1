"""Finds out from /proc which sockets the processes of a member have open."""

from __future__ import annotations

import os
import posixpath
import re
import shlex
from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import replace

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.machine.tcp_sockets import list_listening_sockets
from quaestor_actors.adapters.members.membership import find_processes
from quaestor_actors.core.member.socket_files import SocketFile, list_spellings
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.port_sockets import list_socket_inodes

_LISTENER_PATTERN = re.compile(rb"^\S+ \S+ \S+ (?:00010000 \S+|\S+ 0002) \S+ +([0-9]+) ([^@\n].*)$", re.MULTILINE)
"""The inode and the path of a socket that accepts connections or datagrams; see proc_net(5). `@` marks no file."""
_GROUP_AND_OTHERS = 0o077
_MAX_SETTINGS_FILE_BYTES = 256 * 1024


def listens_on(process: ProcessId, port: int) -> bool:
    """Return whether a process, or one that it has started, listens on a port, as far as this user can see."""
    try:
        return bool(find_open_sockets(process, {each.inode for each in list_listening_sockets(port)}))
    except OSError:
        return False


def find_open_sockets(process: ProcessId, inodes: AbstractSet[int]) -> AbstractSet[int]:
    """Return those inodes that a process has open, or else those that the other processes of its member have.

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
        except FileNotFoundError, ProcessLookupError:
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


# Unix sockets


def find_socket_files(ports: Mapping[int, int | None]) -> dict[int, list[SocketFile]]:
    """Return the sockets of each member, without those that this user cannot see.

    `ports` has the port of each member, by the pid of its main process.
    """
    try:
        listed = _LISTENER_PATTERN.findall(proc_stat.read_whole_file("/proc/self/net/unix"))
    except OSError:
        return {}
    names = {int(inode): os.fsdecode(name) for inode, name in listed}
    return {main: _describe_sockets(pids, names, ports[main]) for main, pids in find_processes(ports).items()}


def _describe_sockets(pids: list[int], names: Mapping[int, str], port: int | None) -> list[SocketFile]:
    held: set[int] = set()
    files: dict[SocketFile, bool] = {}
    for pid in pids:
        # It has ended, is hidden, or its directory does not answer.
        with suppress(OSError):
            new = list_socket_inodes(pid) - held
            held |= new
            files.update(_describe_socket(pid, names[inode]) for inode in sorted(new & names.keys()))
    if any(files.values()) and (not all(files.values()) or _has_listener(held, port)):
        return [replace(each, is_for_control=is_private) for each, is_private in files.items()]
    return list(files)


def _describe_socket(pid: int, name: str) -> tuple[SocketFile, bool]:
    """Return a socket, and whether only its owner may use it."""
    directory = os.readlink(f"/proc/{pid}/cwd")  # noqa: PTH115 - a text
    path = posixpath.normpath(posixpath.join(directory, name))
    try:
        status = paths.stat(path)
    except FileNotFoundError:
        return SocketFile(path=path, spellings=list_spellings(name, directory), inode=None), False
    file = SocketFile(path=path, spellings=list_spellings(name, directory), inode=status.st_ino)
    return file, not status.st_mode & _GROUP_AND_OTHERS


def _has_listener(held: set[int], port: int | None) -> bool:
    with suppress(OSError):
        return port is not None and any(each.inode in held for each in list_listening_sockets(port))
    return False


def read_settings_text(agent: AgentSpec) -> str:
    """Return all that may name a socket: arguments, variables, and the small files that the command names."""
    texts = [agent.arguments, *(value for _, value in (*agent.environment, *agent.secrets))]
    with suppress(ValueError):
        for word in (agent.executable or "", *shlex.split(agent.arguments)):
            path = posixpath.join(agent.working_directory or "", word.rpartition("=")[2])
            with suppress(OSError):
                if paths.stat(path).st_size <= _MAX_SETTINGS_FILE_BYTES:
                    texts.append(os.fsdecode(bounded.read_with_timeout(path, paths.read_regular_file, path)))
    return "\n".join(texts)
