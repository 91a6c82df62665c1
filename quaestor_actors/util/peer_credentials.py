"""Tells who is at the other end of a Unix socket; see SO_PEERCRED in unix(7)."""

from __future__ import annotations

import os
import socket
import struct

CREDENTIALS = struct.Struct("iII")
"""A pid, a uid and a gid, as the kernel sends them."""


def read_peer_credentials(connection: socket.socket) -> tuple[int, int, int]:
    """Return the pid, uid and gid that the other process had when it connected or began to listen."""
    return CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size))


def read_peer_uid(connection: socket.socket) -> int:
    return read_peer_credentials(connection)[1]


def is_peer_this_user(connection: socket.socket) -> bool:
    return read_peer_uid(connection) == os.geteuid()
