"""The Unix socket on which a launcher accepts commands, and the forked process that runs them.

Commands start faster this way, because the launcher has already imported most of their code. At the first command, the
launcher forks a server process, which runs all commands and exits after it has been idle for a while. So commands
neither block the launcher nor increase its memory.
"""

from __future__ import annotations

import contextlib
import gc
import os
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path

from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.util import system_calls
from quaestor_actors.util.peer_credentials import is_peer_this_user

BACKLOG = 64
"""A command that finds the queue full runs in its own process instead."""

Serve = Callable[[socket.socket, socket.socket], None]
"""Takes the listener and the first connection, and runs commands until it is idle."""


class CommandSocket:
    def __init__(self, callbacks: Callbacks, path: Path | None = None, serve: Serve | None = None) -> None:
        """Without a path there is no socket, and each command runs in its own process."""
        self._callbacks, self._path, self._serve = callbacks, path, serve
        self._listener: socket.socket | None = None
        self._file_id: tuple[int, int] | None = None
        self._has_server = False
        """While the forked process lives, it accepts the connections."""

    def listen(self) -> None:
        """Open the socket, unless it is open and still has its file. Commands also work without it."""
        if self._path is None or (self._listener is not None and _read_file_id(self._path) == self._file_id):
            return
        self.close()
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            self._path.unlink(missing_ok=True)
            # The path itself may be too long for an address.
            directory = os.open(self._path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                listener.bind(f"/proc/self/fd/{directory}/{self._path.name}")
            finally:
                os.close(directory)
            self._path.chmod(0o600)
            listener.listen(BACKLOG)
            listener.setblocking(False)  # noqa: FBT003 - positional only
        except OSError:
            listener.close()
            return
        self._listener, self._file_id = listener, _read_file_id(self._path)
        self._await_command()

    def _await_command(self) -> None:
        if self._listener is not None and not self._has_server:
            self._callbacks.watch(self._listener.fileno(), partial(self._accept, self._listener))

    def _accept(self, listener: socket.socket) -> None:
        # The process gets this connection, so each fork needs a command.
        with contextlib.suppress(OSError), listener.accept()[0] as connection:
            if is_peer_this_user(connection):
                pidfd = system_calls.pidfd_open(self._fork_server(listener, connection))
                self._has_server = True
                self._callbacks.unwatch(listener.fileno())
                self._callbacks.watch(pidfd, partial(self._on_server_ended, pidfd))

    def _fork_server(self, listener: socket.socket, connection: socket.socket) -> int:
        pid = os.fork()
        if pid or self._serve is None:
            return pid
        try:
            # Objects of the launcher are not finalized here: their descriptors get other meanings.
            gc.freeze()
            self._serve(listener, connection)
        finally:
            os._exit(0)

    def _on_server_ended(self, pidfd: int) -> None:
        self._callbacks.unwatch(pidfd)
        os.close(pidfd)
        self._has_server = False
        self._await_command()

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        return () if self._path is None else escape_paths([self._path])

    def poll_files(self) -> bool:
        self.listen()
        return False

    def close(self) -> None:
        """Accept no more commands. Running commands continue."""
        if self._path is None or self._listener is None:
            return
        if _read_file_id(self._path) == self._file_id:
            self._path.unlink(missing_ok=True)
        self._callbacks.unwatch(self._listener.fileno())
        self._listener.close()
        self._listener = None


def _read_file_id(path: Path) -> tuple[int, int] | None:
    try:
        found = path.lstat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
