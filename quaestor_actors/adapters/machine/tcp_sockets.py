"""Queries the kernel for the TCP sockets of this machine, through netlink (sock_diag(7)).

/proc/net/tcp says the same, but the kernel walks through all its connections to write it, which takes milliseconds.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator

from quaestor_actors.util.data_classes import dataclass

_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 0x1
_NLM_F_DUMP = 0x300
_NLMSG_ERROR = 2
_NLMSG_DONE = 3
"""The netlink message type that ends a response of several parts.

The values of the `_NLM` and `_SOCK_DIAG` constants come from linux/netlink.h and linux/sock_diag.h.
"""

_TCP_LISTEN = 10
_ALL_STATES = 0xFFFFFFFF
_INET_DIAG_NOCOOKIE = b"\xff" * 8
"""The value that makes the kernel look up a socket by its addresses and ports alone.

It comes from linux/inet_diag.h, and the numbers of the TCP states from net/tcp_states.h.
"""

_HEADER = struct.Struct("=IHHII")
"""Length, type, flags, sequence number and sender."""
_REQUEST = struct.Struct("=BBBBI")
"""Family, protocol, two unused bytes and state bits. A socket's id follows."""
_PORTS = struct.Struct("!HH")
_RESPONSE = struct.Struct("=BBBB2s2s16s16sI8sIIIII")
"""It describes one socket. Among its fields are the family, the state, the socket's id, its user and its inode."""

_BUFFER_BYTES = 65_536
"""The kernel fills at most 32 KB at once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ListeningSocket:
    address: str
    """As a literal."""
    inode: int
    """As it appears in `/proc/PID/fd`."""


def list_listening_sockets(port: int) -> list[ListeningSocket]:
    name = _pack_socket_id(b"", port, b"", 0)
    return [
        ListeningSocket(address=socket.inet_ntop(family, address[: 4 if family == socket.AF_INET else 16]), inode=inode)
        for family in (socket.AF_INET, socket.AF_INET6)
        for address, inode in _query_sockets(family, name, states=1 << _TCP_LISTEN, flags=_NLM_F_REQUEST | _NLM_F_DUMP)
    ]


def find_peer_inode(connection: socket.socket) -> int | None:
    """Return the inode of the socket at the other end of a local TCP connection.

    Return None if no process of this machine has that socket open, for example because the server has not accepted the
    connection yet.
    """
    (address, port, *_), (own_address, own_port, *_) = connection.getpeername(), connection.getsockname()
    packed, own_packed = (socket.inet_pton(connection.family, each) for each in (address, own_address))
    name = _pack_socket_id(packed, port, own_packed, own_port)
    try:
        found = list(_query_sockets(connection.family, name, states=_ALL_STATES, flags=_NLM_F_REQUEST))
    except FileNotFoundError:
        return None
    return found[0][1] or None


def _pack_socket_id(address: bytes, port: int, peer_address: bytes, peer_port: int) -> bytes:
    addresses = address.ljust(16, b"\0") + peer_address.ljust(16, b"\0")
    return _PORTS.pack(port, peer_port) + addresses + bytes(4) + _INET_DIAG_NOCOOKIE


def _query_sockets(family: int, name: bytes, *, states: int, flags: int) -> Iterator[tuple[bytes, int]]:
    """Yield the local address and the inode of each TCP socket that matches a sock_diag query.

    Raises:
        OSError: The kernel refuses to answer. FileNotFoundError: there is no such socket.
    """
    question = _REQUEST.pack(family, socket.IPPROTO_TCP, 0, 0, states) + name
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _SOCK_DIAG) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(question), _SOCK_DIAG_BY_FAMILY, flags, 0, 0) + question)
        while True:
            rest = kernel.recv(_BUFFER_BYTES)
            while rest:
                size, kind, *_ = _HEADER.unpack_from(rest)
                content, rest = rest[_HEADER.size : size], rest[size:]
                if kind == _NLMSG_DONE:
                    return
                if kind == _NLMSG_ERROR:
                    (number,) = struct.unpack_from("=i", content)
                    raise OSError(-number, os.strerror(-number))
                fields = _RESPONSE.unpack_from(content)
                yield fields[6], fields[14]
            if not flags & _NLM_F_DUMP:
                return
