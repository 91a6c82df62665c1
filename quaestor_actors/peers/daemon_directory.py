"""The daemon's directory, with the lock that lets only one daemon run there, and the control socket."""

from __future__ import annotations

import fcntl
import os
import socket
import time
from pathlib import Path
from typing import IO

from quaestor_actors.adapters.records.process_locks import ProcessRole, find_lock_holder
from quaestor_actors.adapters.records.runtime_directory import make_private_directory
from quaestor_actors.cluster.control_socket import CONTROL_SOCKET_NAME, PEERS_DIRECTORY_VARIABLE, connect
from quaestor_actors.errors import OperationError

LOCK_FILE_NAME = "lock"
LOCK_TIMEOUT_S = 15.0
"""How long to wait for another daemon that holds the lock: it may be starting or exiting."""
LOCK_POLL_INTERVAL_S = 0.02
LISTEN_BACKLOG = 4096
"""The number of services that may connect at once."""


class DaemonDirectory:
    """The directory, which this process has locked.

    A forked child shares the lock, so it is released only when both processes have ended.
    """

    def __init__(self, path: Path, lock: IO[str]) -> None:
        self.path = path
        self._lock = lock

    def is_lock_file_gone(self) -> bool:
        """Return whether the directory or the lock was removed or replaced, so that another daemon could start."""
        try:
            return not os.path.samestat((self.path / LOCK_FILE_NAME).lstat(), os.fstat(self._lock.fileno()))
        except OSError:
            return True

    def is_new(self) -> bool:
        """Return whether no daemon has run in the directory since it was created."""
        return os.fstat(self._lock.fileno()).st_size == 0

    def listen(self) -> socket.socket:
        """Make the directory the working directory, and listen on the control socket.

        Unix sockets have short addresses. Those in the working directory are always short enough.

        Raises:
            OSError: the disk is full or read-only.
        """
        os.chdir(self.path)
        # It is not new any more. This needs no space on the disk.
        os.truncate(self._lock.fileno(), 1)
        # This process has the lock, so an existing socket is its predecessor's.
        remove_control_socket()
        listening = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
        listening.bind(CONTROL_SOCKET_NAME)
        listening.listen(LISTEN_BACKLOG)
        return listening


def lock_directory(path: Path) -> DaemonDirectory | None:
    """Create and lock the directory, or return None if another daemon holds the lock and listens.

    Raises:
        OperationError: the directory is unusable, or another process has the lock and does not listen.
        OSError: the disk is full or read-only.
    """
    end = time.monotonic() + LOCK_TIMEOUT_S
    while True:
        make_private_directory(path, variables=PEERS_DIRECTORY_VARIABLE)
        # The file is opened anew each time: the directory may have been removed meanwhile.
        lock = (path / LOCK_FILE_NAME).open("a", encoding="ascii")
        found = DaemonDirectory(path, lock)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            lock.close()
            if _is_listening(path):
                return None
        else:
            if not found.is_lock_file_gone() and not (
                found.is_new() and find_lock_holder(ProcessRole.PEERS_DAEMON, path)
            ):
                return found
            # The directory was removed under another daemon, whose members may lead for some seconds more.
            lock.close()
        if time.monotonic() > end:
            raise OperationError(f"another peers daemon holds the directory {path}, and does not answer")
        time.sleep(LOCK_POLL_INTERVAL_S)


def has_control_socket() -> bool:
    return Path(CONTROL_SOCKET_NAME).exists()


def remove_control_socket() -> None:
    Path(CONTROL_SOCKET_NAME).unlink(missing_ok=True)


def _is_listening(path: Path) -> bool:
    try:
        connect(str(path)).close()
    except FileNotFoundError, ConnectionRefusedError:
        return False
    return True
