"""The daemon's folder. A lock in it lets only one daemon run there, and a Unix socket in it is the daemon's door."""

from __future__ import annotations

import fcntl
import os
import socket
import time
from pathlib import Path
from typing import IO

from quaestor_actors.adapters.records.cluster_marks import Role, find
from quaestor_actors.adapters.records.runtime_directory import make_private
from quaestor_actors.cluster.door import FOLDER_VARIABLE, SOCKET_NAME, connect
from quaestor_actors.errors import OperationError

LOCK_NAME = "lock"
PATIENCE_S = 15.0
"""How long a process waits for another daemon: it may just begin, or just end."""
LOOK_S = 0.02
BACKLOG = 4096
"""How many services may connect at once."""


class DaemonFolder:
    """A folder that this process has locked. The lock ends with the process, and with its forked child."""

    def __init__(self, path: Path, lock: IO[str]) -> None:
        """Take over the locked file."""
        self.path = path
        self._lock = lock

    def is_lost(self) -> bool:
        """Return whether the folder or the lock was removed or replaced, so that another daemon could start there."""
        try:
            return not os.path.samestat((self.path / LOCK_NAME).lstat(), os.fstat(self._lock.fileno()))
        except OSError:
            return True

    def is_new(self) -> bool:
        """Return whether no daemon has run in the folder since it was created."""
        return os.fstat(self._lock.fileno()).st_size == 0

    def listen(self) -> socket.socket:
        """Make the folder the working directory, and open the door.

        Unix sockets have short addresses. Those in the working directory are always short enough.

        Raises:
            OSError: the disk is full or read-only.
        """
        os.chdir(self.path)
        # It is not new any more. This needs no room on the disk.
        os.truncate(self._lock.fileno(), 1)
        # This process has the lock, so an existing socket is its predecessor's.
        remove_socket()
        listening = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
        listening.bind(SOCKET_NAME)
        listening.listen(BACKLOG)
        return listening


def lock_folder(path: Path) -> DaemonFolder | None:
    """Create and lock the folder; None: another daemon has it, and its door is open.

    Raises:
        OperationError: the folder is unusable, or another process has the lock and opens no door.
        OSError: the disk is full or read-only.
    """
    end = time.monotonic() + PATIENCE_S
    while True:
        make_private(path, variables=FOLDER_VARIABLE)
        # The file is opened anew each time: the folder may have been removed meanwhile.
        lock = (path / LOCK_NAME).open("a", encoding="ascii")
        found = DaemonFolder(path, lock)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            lock.close()
            if _is_open(path):
                return None
        else:
            if not found.is_lost() and not (found.is_new() and find(Role.PEERS_DAEMON, path)):
                return found
            # The folder was removed under another daemon, whose members may lead for some seconds more.
            lock.close()
        if time.monotonic() > end:
            raise OperationError(f"another peers daemon holds the directory {path}, and does not answer")
        time.sleep(LOOK_S)


def has_socket() -> bool:
    """Return whether the door is still in the working directory."""
    return Path(SOCKET_NAME).exists()


def remove_socket() -> None:
    """Remove the door from the working directory."""
    Path(SOCKET_NAME).unlink(missing_ok=True)


def _is_open(path: Path) -> bool:
    try:
        connect(str(path)).close()
    except (FileNotFoundError, ConnectionRefusedError):
        return False
    return True
