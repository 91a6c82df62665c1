"""The door of the peers daemon: a Unix socket in the daemon's folder. Each message is a line with one JSON object.

docs/peers-protocol.md has the messages. This module needs the standard library alone.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import struct
from collections.abc import Iterator
from typing import Any

from quaestor_actors.util.peers_directory import FOLDER_VARIABLE, SOCKET_NAME, folder_of

__all__ = [
    "FOLDER_VARIABLE",
    "MAX_LINE_BYTES",
    "SERVICE_VARIABLES",
    "SOCKET_NAME",
    "Door",
    "Message",
    "ask",
    "connect",
    "credentials_of",
    "folder_of",
    "line_of",
    "short_address",
]

MAX_LINE_BYTES = 4_000_000
"""The longest line that either side accepts."""

SERVICE_VARIABLES = frozenset({"QUAESTOR_MEMBER", "NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"})
"""With these, a cluster or systemd would take the daemon for a part of the service that has started it."""

MAX_READ_BYTES = 262_144
SEND_TIMEOUT_S = 2.0

_LONGEST_PATH = 107
"""Of a Unix socket, in bytes: unix(7)."""
_CREDENTIALS = struct.Struct("3i")

Message = dict[str, Any]


def line_of(message: Message) -> bytes:
    """Return a message as a line."""
    return json.dumps(message, separators=(",", ":")).encode() + b"\n"


class Door:
    """A connection between a process and the peers daemon."""

    def __init__(self, connected: socket.socket, pid: int) -> None:
        """Take over the socket, which `close` closes, and the process that ends the daemon when it gets SIGTERM."""
        self.pid = pid
        self._socket = connected
        self._socket.settimeout(SEND_TIMEOUT_S)
        self._received = bytearray()

    def fileno(self) -> int:
        """Return the descriptor, for select and poll."""
        return self._socket.fileno()

    def send(self, message: Message) -> None:
        """Send a message: `send_line`."""
        self.send_line(line_of(message))

    def send_line(self, line: bytes) -> None:
        """Send a line; nothing happens if the daemon has closed the connection, which the next read finds.

        Raises:
            OSError: the daemon hangs, or the connection broke.
        """
        # A daemon that refuses a connection closes it at once; the reason can still be read.
        with contextlib.suppress(BrokenPipeError):
            self._socket.sendall(line)

    def read(self) -> bool:
        """Read from a connection that is readable; return False if the daemon has closed it.

        Raises:
            OSError: the connection broke.
        """
        part = self._socket.recv(MAX_READ_BYTES)
        self._received += part
        return bool(part)

    def messages(self) -> Iterator[Message]:
        """Yield the whole messages that were read.

        Raises:
            ValueError: the daemon has sent anything else.
        """
        while (end := self._received.find(b"\n")) >= 0:
            line = bytes(self._received[:end])
            del self._received[: end + 1]
            message = json.loads(line)
            if not isinstance(message, dict):
                raise ValueError("the peers daemon has sent no object")  # noqa: TRY004 - like a line that is no JSON
            yield message

    def receive(self, timeout_s: float) -> Message | None:
        """Wait for the next message; None: the daemon has closed the connection.

        Raises:
            TimeoutError: there was none within the time.
            OSError: the connection broke.
        """
        self._socket.settimeout(timeout_s)
        while (message := next(self.messages(), None)) is None:
            if not self.read():
                return None
        return message

    def shut(self) -> None:
        """End the connection for a thread that waits for messages."""
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()


def connect(folder: str) -> Door:
    """Connect to the daemon in a folder.

    Raises:
        FileNotFoundError: no daemon has run there.
        ConnectionRefusedError: the daemon has ended.
        BlockingIOError: the daemon hangs, and many wait for it.
        PermissionError: the folder or the daemon belongs to another user.
    """
    connected = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    connected.settimeout(SEND_TIMEOUT_S)
    try:
        with short_address(folder, SOCKET_NAME) as address:
            connected.connect(address)
    except BaseException:
        connected.close()
        raise
    pid, uid, _ = credentials_of(connected)
    if uid not in {0, os.geteuid()}:
        connected.close()
        raise PermissionError(f"the peers daemon in {folder} belongs to uid {uid}")
    return Door(connected, pid)


def ask(folder: str, question: Message, *, timeout_s: float = 5.0) -> Message | None:
    """Ask the daemon in a folder one question, and return its answer; None: no daemon runs there.

    Raises:
        TimeoutError: it did not answer in time.
        PermissionError: the folder or the daemon belongs to another user.
    """
    try:
        door = connect(folder)
    except (FileNotFoundError, ConnectionRefusedError, NotADirectoryError):
        return None
    try:
        door.send(question)
        return door.receive(timeout_s)
    except ConnectionError:
        return None
    finally:
        door.close()


def credentials_of(connected: socket.socket) -> tuple[int, int, int]:
    """Return pid, uid and gid of the process at the other end, as they were when it connected or began to listen."""
    found = connected.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    pid, uid, gid = _CREDENTIALS.unpack(found)
    return pid, uid, gid


class short_address:  # noqa: N801 - a context manager that reads like a function
    """Gives an address for a Unix socket. If its path is too long, the address has a descriptor of its folder."""

    def __init__(self, folder: str, name: str) -> None:
        """Take the folder and the name of the socket."""
        self._folder = folder
        self._name = name
        self._descriptor: int | None = None

    def __enter__(self) -> str:
        if len(os.fsencode(f"{self._folder}/{self._name}")) <= _LONGEST_PATH:
            return f"{self._folder}/{self._name}"
        self._descriptor = os.open(self._folder, os.O_PATH | os.O_CLOEXEC)
        return f"/proc/self/fd/{self._descriptor}/{self._name}"

    def __exit__(self, *_: object) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
