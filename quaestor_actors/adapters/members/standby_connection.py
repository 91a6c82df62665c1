"""Connects a supervisor to the standby of `adapters.members.notify_standby`, and starts that if none runs."""

from __future__ import annotations

import errno
import os
import socket
import subprocess
from collections.abc import Callable
from contextlib import suppress

from quaestor_actors.adapters.members.launching import remove_uninheritable_variables
from quaestor_actors.adapters.members.notify_socket import build_socket_name
from quaestor_actors.adapters.members.notify_standby import (
    MAIN_PACKET_PREFIX,
    MAX_REQUEST_BYTES,
    READY_PACKET,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import running_code
from quaestor_actors.util.peer_credentials import is_peer_this_user

_STANDBY_MODULE = "quaestor_actors.adapters.members.notify_standby"


def connect_to_standby(
    directory: str, process: ProcessId, name: str, bound: socket.socket | None, on_started: Callable[[int], None]
) -> socket.socket:
    """Tell the standby that this process reads a member's socket for as long as the returned connection lasts.

    Args:
        directory: the directory of the cluster's state files. Each cluster has one standby.
        process: the member's process.
        name: the name of its socket.
        bound: the socket, or None to ask for it. `receive_socket` takes the answer.
        on_started: gets the pid of a new standby, which is a child of this process.

    Raises:
        OSError: the standby cannot be started or reached.
    """
    address = f"\0{build_socket_name(directory)}"
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    try:
        if connection.connect_ex(address) == errno.ECONNREFUSED:
            on_started(_start_standby(address, connection))
        _require_own_user(connection)
        request = f"{process.pid} {process.start_ticks} {name}".encode()
        socket.send_fds(connection, [request], [] if bound is None else [bound.fileno()])
    except OSError:
        connection.close()
        raise
    return connection


def _require_own_user(connection: socket.socket) -> None:
    connection.getpeername()
    if not is_peer_this_user(connection):
        raise PermissionError(errno.EPERM, "another user has its socket")


def _start_standby(address: str, first_connection: socket.socket) -> int:
    """Start the standby with a socket that listens already, so that nobody waits for its start."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        listener.bind(address)
        listener.listen(socket.SOMAXCONN)
        first_connection.connect(address)
        child = subprocess.Popen(
            [*running_code.build_module_command(_STANDBY_MODULE), str(listener.fileno())],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            env=remove_uninheritable_variables(os.environ),
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
    # The caller reaps it through its pidfd, not through `child`.
    child.returncode = 0
    return child.pid


def update_standby(connection: socket.socket, *, is_ready: bool, only_speaker: int | None) -> None:
    """Tell the standby what it must know of a process. If the standby has ended, the connection reports that next."""
    with suppress(BrokenPipeError, ConnectionResetError):
        if is_ready:
            connection.send(READY_PACKET)
        if only_speaker is not None:
            connection.send(b"%s%d" % (MAIN_PACKET_PREFIX, only_speaker))


def receive_socket(connection: socket.socket) -> tuple[socket.socket | None, bool]:
    """Return the socket that the standby has sent, or None if it has hung up, and whether the process was ready."""
    try:
        answer, descriptors, _, _ = socket.recv_fds(connection, MAX_REQUEST_BYTES, 1)
    except ConnectionResetError:
        return None, False
    if not descriptors:
        return None, False
    received = socket.socket(fileno=descriptors[0])
    received.set_inheritable(False)
    return received, answer == READY_PACKET
