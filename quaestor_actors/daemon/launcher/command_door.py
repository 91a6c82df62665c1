"""The socket on which a launcher takes commands of its user, and the process that it forks for them.

A launcher has imported most of what a command needs. With the first command it forks a process that runs this one and
those that follow, and that ends after a while without any. So the launcher neither waits for a command nor grows.
"""

from __future__ import annotations

import contextlib
import gc
import os
import socket
import struct
from collections.abc import Callable, Iterable
from pathlib import Path

from quaestor_actors.util import system_calls

WAITING = 64
"""So many commands may wait for the process; others run by themselves."""
_CREDENTIALS = struct.Struct("3i")
"""The pid, user and group of a peer; see unix(7)."""

Serve = Callable[[socket.socket, socket.socket], None]
"""Runs the commands that come through a listening socket, beginning with that of a connection; returns when idle."""


class CommandDoor:
    """The socket, in the runtime folder of the launcher's cluster."""

    def __init__(self, path: Path | None = None, serve: Serve | None = None) -> None:
        """Open nothing yet.

        Args:
            path: of the socket; None: it is never opened, and each command runs in its own process.
            serve: called in the forked process.
        """
        self._path = path
        self._serve = serve
        self._listening: socket.socket | None = None
        self._place: tuple[int, int] | None = None
        """The device and inode of the socket's file."""
        self._pidfd: int | None = None
        """Of the process that runs commands. While it lives, it takes the connections."""

    @property
    def fds(self) -> tuple[int, ...]:
        """Descriptors that are readable when a command has come, or when the process has ended."""
        if self._pidfd is not None:
            return (self._pidfd,)
        return () if self._listening is None else (self._listening.fileno(),)

    def keep(self) -> None:
        """Listen, also after the socket's file was removed. If that is impossible, commands run by themselves."""
        if self._path is None or (self._listening is not None and _place_of(self._path) == self._place):
            return
        self.close()
        listening = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            self._path.unlink(missing_ok=True)
            # The path itself may be too long for an address.
            folder = os.open(self._path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                listening.bind(f"/proc/self/fd/{folder}/{self._path.name}")
            finally:
                os.close(folder)
            self._path.chmod(0o600)
            listening.listen(WAITING)
            listening.setblocking(False)  # noqa: FBT003 - positional only
        except OSError:
            listening.close()
            return
        self._listening, self._place = listening, _place_of(self._path)

    def take(self, ready: Iterable[int]) -> None:
        """Fork a process for a command that has come; note when it has ended."""
        if self._pidfd is not None:
            if self._pidfd in ready:
                os.close(self._pidfd)
                self._pidfd = None
        elif self._listening is not None and self._listening.fileno() in ready:
            # The process gets this connection, so each fork needs a command.
            with contextlib.suppress(OSError):
                connection, _ = self._listening.accept()
                with connection:
                    if is_own(connection):
                        self._pidfd = system_calls.pidfd_open(self._fork(self._listening, connection))

    def _fork(self, listening: socket.socket, connection: socket.socket) -> int:
        pid = os.fork()
        if pid or self._serve is None:
            return pid
        try:
            # Objects of the launcher are not finalized here: their descriptors get other meanings.
            gc.freeze()
            self._serve(listening, connection)
        finally:
            os._exit(0)

    def close(self) -> None:
        """Take no more commands. Those that run go on."""
        if self._path is None or self._listening is None:
            return
        if _place_of(self._path) == self._place:
            self._path.unlink(missing_ok=True)
        self._listening.close()
        self._listening = None


def is_own(connection: socket.socket) -> bool:
    """Return whether a connection comes from a process of this user."""
    _, user, _ = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
    return bool(user == os.geteuid())


def _place_of(path: Path) -> tuple[int, int] | None:
    try:
        found = path.lstat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
