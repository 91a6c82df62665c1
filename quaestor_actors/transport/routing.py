"""Routes connections from other hosts through the administrator's port, so that a firewall needs only that one.

The caller sends a request line, `@NAME`. NAME is the port of an endpoint, or the name of a service of the launcher. The
administrator answers with one byte, and passes the connection's descriptor over a Unix socket to the process that
listens under that name. It reads nothing else, and opens no TCP connection, so no other port can be reached through it.
"""

from __future__ import annotations

import os
import re
import select
import socket
from contextlib import ExitStack

from quaestor_actors.util.peer_credentials import read_peer_uid

REQUEST_PREFIX = b"@"
"""The first byte of a request line. A frame begins with a digit."""
MAX_REQUEST_BYTES = 32
ROUTED = b"+"
"""The admin's answer when it passes the connection on."""
NO_LISTENER = b"-"

DESCRIPTOR_TIMEOUT_S = 0.5
"""How long a listener waits for the descriptor, which the admin sends right after it has connected."""

_REQUEST = re.compile(rb"@([a-z0-9-]+)\n")


class NoListenerError(ConnectionError):
    """A host's actor system runs, but no process listens under the requested name."""


def format_request(name: str) -> bytes:
    """Return the line that asks an administrator for the listener with this name."""
    return REQUEST_PREFIX + name.encode() + b"\n"


def _socket_address(admin: tuple[str, int], name: str) -> str:
    """Return an abstract address, which belongs to the network namespace like a port, and ends with its process."""
    return f"\0quaestor-route/{admin[0]}:{admin[1]}/{name}"


def open_routed_connection(
    admin: tuple[str, int], name: str, *, timeout_s: float, source_address: str | None = None
) -> socket.socket:
    """Connect to a `RoutedListener` of another host. The connection is neither encrypted nor authenticated.

    Args:
        admin: the host's address and `adminPort`.
        name: the listener's name.
        timeout_s: the timeout of each step, which the returned socket keeps.
        source_address: the address to connect from. The other host must allow it.

    Raises:
        NoListenerError: no process listens under the name.
        ConnectionResetError: the host does not allow this machine's address.
        OSError: the port cannot be reached.
    """
    source = None if source_address is None else (source_address, 0)
    with ExitStack() as cleanup:
        connection = cleanup.enter_context(socket.create_connection(admin, timeout_s, source))
        connection.sendall(format_request(name))
        answer = connection.recv(1)
        if answer == NO_LISTENER:
            raise NoListenerError(f"nothing listens for {name} there")
        if answer != ROUTED:
            raise ConnectionResetError("it closes the connection")
        cleanup.pop_all()
    return connection


def route_connection(connection: socket.socket, request: bytes) -> None:
    """Answer a request line, and pass the connection on, without blocking.

    The caller then closes its own descriptor, and must not shut the connection down.

    Raises:
        OSError: the request is malformed, its sender has left, or the listener is overloaded or of another user.
    """
    if (match := _REQUEST.fullmatch(request)) is None:
        raise ConnectionError("it names no listener")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as listener:
        try:
            listener.connect(_socket_address(connection.getsockname(), match[1].decode()))
        except ConnectionRefusedError:
            connection.send(NO_LISTENER)
            return
        if read_peer_uid(listener) not in {os.geteuid(), 0}:
            raise PermissionError("its listener belongs to another user")
        connection.send(ROUTED)
        socket.send_fds(listener, [ROUTED], [connection.fileno()])


class RoutedListener:
    """Receives the connections that this host's administrator routes to one name. It outlasts administrators."""

    def __init__(self, admin: tuple[str, int], name: str, *, admin_uid: int | None = None) -> None:
        """Begin to listen.

        Args:
            admin: this host's address and `adminPort`.
            name: lower-case letters, digits and hyphens.
            admin_uid: the only user whose descriptors are accepted; None: that of this process.

        Raises:
            OSError: another process has the name.
        """
        self._admin_uid = os.geteuid() if admin_uid is None else admin_uid
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            self._socket.bind(_socket_address(admin, name))
            self._socket.listen(socket.SOMAXCONN)
        except OSError:
            self._socket.close()
            raise

    def fileno(self) -> int:
        """Return the descriptor that is readable when a connection waits."""
        return self._socket.fileno()

    def accept(self) -> tuple[socket.socket, tuple[str, int]]:
        """Return the next connection, which is non-blocking, and the address that it comes from.

        Raises:
            OSError: none waits, it has ended, or another user has sent it.
        """
        with self._socket.accept()[0] as admin:
            if read_peer_uid(admin) != self._admin_uid:
                raise PermissionError("a process of another user has connected")
            admin.settimeout(DESCRIPTOR_TIMEOUT_S)
            _, descriptors, _, _ = socket.recv_fds(admin, 1, 1)
        if not descriptors:
            raise ConnectionAbortedError("the administrator has sent no connection")
        with ExitStack() as cleanup:
            connection = cleanup.enter_context(socket.socket(fileno=descriptors[0]))
            connection.set_inheritable(False)
            connection.settimeout(0)
            peer = connection.getpeername()
            cleanup.pop_all()
        return connection, peer

    def close(self) -> None:
        self._socket.close()


class ListenerPair:
    """An endpoint's TCP socket and its `RoutedListener`, as the one listening socket that Thespian's loop expects."""

    def __init__(self, direct: socket.socket, routed: RoutedListener) -> None:
        self._listeners: dict[int, socket.socket | RoutedListener] = {direct.fileno(): direct, routed.fileno(): routed}
        self._epoll = select.epoll()
        for descriptor in self._listeners:
            self._epoll.register(descriptor, select.EPOLLIN)

    def fileno(self) -> int:
        """Return the descriptor that is readable when a connection waits at either listener."""
        return self._epoll.fileno()

    def accept(self) -> tuple[socket.socket, tuple[str, int]]:
        for descriptor, _ in self._epoll.poll(0, 1):
            return self._listeners[descriptor].accept()
        raise BlockingIOError("no connection waits")

    def close(self) -> None:
        self._epoll.close()
        for listener in self._listeners.values():
            listener.close()
