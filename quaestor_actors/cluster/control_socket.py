"""The client side of the peers daemon's control socket, a Unix socket with one JSON message a line.

docs/internals/peers-protocol.md has the messages. This module needs the standard library alone.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, cast

from quaestor_actors.util.peer_credentials import read_peer_credentials
from quaestor_actors.util.peers_directory import CONTROL_SOCKET_NAME, PEERS_DIRECTORY_VARIABLE, find_peers_directory

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import MessageFromDaemon, MessageToDaemon

__all__ = [
    "CONTROL_SOCKET_NAME",
    "MAX_LINE_BYTES",
    "PEERS_DIRECTORY_VARIABLE",
    "SUPERVISOR_ENV_VARIABLES",
    "PeersDaemonConnection",
    "ask_daemon",
    "connect",
    "encode_line",
    "find_peers_directory",
    "open_unix_socket_address",
]

MAX_LINE_BYTES = 4_000_000
"""It holds in either direction."""

SUPERVISOR_ENV_VARIABLES = frozenset({"QUAESTOR_MEMBER", "NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"})
"""The environment variables that the peers daemon must not inherit from the service that starts it.

With them, a cluster or systemd would treat the daemon as a part of that service.
"""

MAX_READ_BYTES = 262_144
SEND_TIMEOUT_S = 2.0

_MAX_SOCKET_PATH_BYTES = 107
"""According to unix(7)."""


def encode_line(message: Mapping[str, object]) -> bytes:
    return json.dumps(message, separators=(",", ":")).encode() + b"\n"


class PeersDaemonConnection:
    def __init__(self, connected: socket.socket, pid: int) -> None:
        """The connection owns the socket from now on. SIGTERM to `pid` stops the daemon."""
        self.pid = pid
        self._socket = connected
        self._socket.settimeout(SEND_TIMEOUT_S)
        self._buffer = bytearray()

    def fileno(self) -> int:
        return self._socket.fileno()

    def send(self, message: MessageToDaemon) -> None:
        self.send_line(encode_line(message))

    def send_line(self, line: bytes) -> None:
        """Send an encoded line to the daemon. If the daemon has closed the connection, do nothing.

        Raises:
            OSError: the daemon hangs, or the connection broke.
        """
        # A daemon that refuses a connection closes it at once; the reason can still be read.
        with contextlib.suppress(BrokenPipeError):
            self._socket.sendall(line)

    def read(self) -> bool:
        """Read the available bytes into the buffer, and return False if the daemon has closed the connection.

        Raises:
            OSError: the connection broke.
        """
        part = self._socket.recv(MAX_READ_BYTES)
        self._buffer += part
        return bool(part)

    def iter_messages(self) -> Iterator[MessageFromDaemon]:
        """Yield the complete messages in the buffer, and raise `ValueError` for anything else."""
        while (end := self._buffer.find(b"\n")) >= 0:
            line = bytes(self._buffer[:end])
            del self._buffer[: end + 1]
            message = json.loads(line)
            if not isinstance(message, dict):
                raise ValueError("the peers daemon has sent no object")  # noqa: TRY004 - like a line that is no JSON
            yield cast("MessageFromDaemon", message)

    def receive(self, timeout_s: float) -> MessageFromDaemon | None:
        """Wait for the next message and return it, or None if the daemon has closed the connection.

        Raises:
            TimeoutError: there was none within the time.
            OSError: the connection broke.
        """
        self._socket.settimeout(timeout_s)
        while (message := next(self.iter_messages(), None)) is None:
            if not self.read():
                return None
        return message

    def shutdown(self) -> None:
        """Shut the socket down, which wakes a thread that waits for messages."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._socket.close()


def connect(directory: str) -> PeersDaemonConnection:
    """Connect to the daemon in a directory.

    Raises:
        FileNotFoundError: no daemon has run there.
        ConnectionRefusedError: the daemon has ended.
        BlockingIOError: the daemon hangs, and many wait for it.
        PermissionError: the directory or the daemon belongs to another user.
    """
    connected = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    connected.settimeout(SEND_TIMEOUT_S)
    try:
        with open_unix_socket_address(directory, CONTROL_SOCKET_NAME) as address:
            connected.connect(address)
    except BaseException:
        connected.close()
        raise
    pid, uid, _ = read_peer_credentials(connected)
    if uid not in {0, os.geteuid()}:
        connected.close()
        raise PermissionError(f"the peers daemon in {directory} belongs to uid {uid}")
    return PeersDaemonConnection(connected, pid)


def ask_daemon(directory: str, question: MessageToDaemon, *, timeout_s: float = 5.0) -> MessageFromDaemon | None:
    """Send one request to the peers daemon in a directory, and return its answer or None if none runs.

    Raises:
        TimeoutError: it did not answer in time.
        PermissionError: the directory or the daemon belongs to another user.
    """
    try:
        connection = connect(directory)
    except FileNotFoundError, ConnectionRefusedError, NotADirectoryError:
        return None
    try:
        connection.send(question)
        return connection.receive(timeout_s)
    except ConnectionError:
        return None
    finally:
        connection.close()


class open_unix_socket_address:  # noqa: N801 - a context manager that reads like a function
    """A context manager that gives a Unix socket's address, even if its path is too long.

    For a long path, the address goes through a descriptor of the socket's directory.
    """

    def __init__(self, directory: str, name: str) -> None:
        self._directory = directory
        self._name = name
        self._descriptor: int | None = None

    def __enter__(self) -> str:
        if len(os.fsencode(f"{self._directory}/{self._name}")) <= _MAX_SOCKET_PATH_BYTES:
            return f"{self._directory}/{self._name}"
        self._descriptor = os.open(self._directory, os.O_PATH | os.O_CLOEXEC)
        return f"/proc/self/fd/{self._descriptor}/{self._name}"

    def __exit__(self, *_: object) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
