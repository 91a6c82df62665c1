"""The Unix socket on which a launcher accepts CLI commands, and the forked process that runs them.

Commands start faster this way, because the launcher has already imported most of their code. At the first command, the
launcher forks a server process, which runs all commands and exits after it has been idle for a while. So commands
neither block the launcher nor increase its memory.
"""

from __future__ import annotations

import contextlib
import gc
import os
import socket
from collections.abc import Callable, Iterable
from pathlib import Path

from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.util import system_calls
from quaestor_actors.util.peer_credentials import is_peer_this_user

LISTEN_BACKLOG = 64
"""The number of CLI commands that may wait in the socket's queue.

A command that finds the queue full runs in its own process instead.
"""

CommandServerFunction = Callable[[socket.socket, socket.socket], None]
"""A function that serves CLI commands from a first connection and a listening socket until it is idle."""


class CommandSocket(EventSource):
    """The control socket on which a launcher accepts commands, in its cluster's runtime directory."""

    def __init__(self, path: Path | None = None, serve: CommandServerFunction | None = None) -> None:
        """Store the path; the socket is not opened yet.

        Args:
            path: the path of the socket; None: it is never opened, and each command runs in its own process.
            serve: called in the forked process.
        """
        self._path = path
        self._serve_commands_after_fork = serve
        self._listener: socket.socket | None = None
        self._socket_file_id: tuple[int, int] | None = None
        """The device and inode numbers of the socket's file, to detect that it was removed or replaced."""
        self._command_server_pidfd: int | None = None
        """The pidfd of the forked process that runs commands.

        While it lives, that process accepts the connections.
        """

    @property
    def fds(self) -> tuple[int, ...]:
        """The descriptors that become readable when a command arrives, or the forked command process ends."""
        if self._command_server_pidfd is not None:
            return (self._command_server_pidfd,)
        return () if self._listener is None else (self._listener.fileno(),)

    def ensure_listening(self) -> None:
        """Open the listening socket if it is not open, or if its file was removed.

        If that is impossible, each command runs in its own process.
        """
        if self._path is None or (self._listener is not None and _read_file_id(self._path) == self._socket_file_id):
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
            listener.listen(LISTEN_BACKLOG)
            listener.setblocking(False)  # noqa: FBT003 - positional only
        except OSError:
            listener.close()
            return
        self._listener, self._socket_file_id = listener, _read_file_id(self._path)

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        """The socket's file."""
        return () if self._path is None else escape_paths([self._path])

    def poll_files(self) -> None:
        """Open the socket again if it is missing."""
        self.ensure_listening()

    def handle_readable(self, ready: Iterable[int]) -> None:
        """Fork a process for an incoming command, or record that the forked process has ended."""
        if self._command_server_pidfd is not None:
            if self._command_server_pidfd in ready:
                os.close(self._command_server_pidfd)
                self._command_server_pidfd = None
        elif self._listener is not None and self._listener.fileno() in ready:
            # The process gets this connection, so each fork needs a command.
            with contextlib.suppress(OSError):
                connection, _ = self._listener.accept()
                with connection:
                    if is_peer_this_user(connection):
                        self._command_server_pidfd = system_calls.pidfd_open(
                            self._fork_command_server(self._listener, connection)
                        )

    def _fork_command_server(self, listener: socket.socket, connection: socket.socket) -> int:
        pid = os.fork()
        if pid or self._serve_commands_after_fork is None:
            return pid
        try:
            # Objects of the launcher are not finalized here: their descriptors get other meanings.
            gc.freeze()
            self._serve_commands_after_fork(listener, connection)
        finally:
            os._exit(0)

    def close(self) -> None:
        """Accept no more commands. Running commands continue."""
        if self._path is None or self._listener is None:
            return
        if _read_file_id(self._path) == self._socket_file_id:
            self._path.unlink(missing_ok=True)
        self._listener.close()
        self._listener = None


def _read_file_id(path: Path) -> tuple[int, int] | None:
    try:
        found = path.lstat()
    except OSError:
        return None
    return found.st_dev, found.st_ino
