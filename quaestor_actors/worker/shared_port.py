"""Steers new connections away from a stopping server to its successor, which listens on the same port.

While one process replaces the other, both may listen on the port with SO_REUSEPORT, and Linux spreads new connections
over them. The stopping server would get half of them, and refuse them. So it attaches a socket filter that sends all of
them to the successor; see SO_ATTACH_REUSEPORT_CBPF in socket(7).
"""

from __future__ import annotations

import ctypes
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

MAY_SHARE_PORT = "QUAESTOR_MEMBER" in os.environ
"""Whether the server may share its port with SO_REUSEPORT. It may only if a cluster has started it.

A cluster checks a member's port before each start. Outside a cluster, a second server on a taken port must fail,
instead of silently getting half of the requests.
"""

_SO_ATTACH_REUSEPORT_CBPF, _SO_DETACH_REUSEPORT_BPF = 51, 68
"""Linux's numbers of the socket options that attach and detach a BPF filter on a shared port.

Python's module `socket` has no constants for them.
"""

_SHARED_LISTENER_OPTIONS = (socket.SO_ACCEPTCONN, socket.SO_REUSEPORT)

_SUCCESSOR_BPF_PROGRAM = struct.pack("HBBI", 0x06, 0, 0, 1)
"""The BPF program `return 1`, which sends connections to the second socket that listens on a port.

If there is no such socket, Linux ignores the program.
"""


def route_to_successor(port: int) -> None:
    """Send all new connections on a shared port to the successor process, if there is one."""
    program = ctypes.create_string_buffer(_SUCCESSOR_BPF_PROGRAM)
    _set_listener_option(port, _SO_ATTACH_REUSEPORT_CBPF, struct.pack("HP", 1, ctypes.addressof(program)))


def stop_routing_to_successor(port: int) -> None:
    """Undo `route_to_successor`, so that Linux spreads new connections over all listeners again.

    Otherwise the successor of the next replacement would get all new connections as soon as it listens.
    """
    _set_listener_option(port, _SO_DETACH_REUSEPORT_BPF, struct.pack("i", 0))


def close_connections(port: int) -> None:
    """Stop accepting connections on a port, and close the open ones.

    Call this before gRPC's server stops, which would answer requests that have just arrived with CANCELLED. No client
    retries those. If the connection closes instead, the client knows that its request has reached no server, and tries
    another one.
    """
    for number, one in _iter_sockets_on_port(port):
        if one.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            # gRPC logs an error if its socket stops listening. So it gets one that nobody can reach.
            with socket.socket(socket.AF_UNIX) as unreachable:
                unreachable.bind("")
                unreachable.listen()
                unreachable.settimeout(0)
                os.dup2(unreachable.fileno(), number, inheritable=False)
    for _, one in _iter_sockets_on_port(port):
        # The other side may have been faster.
        with suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)


def _set_listener_option(port: int, option: int, value: bytes) -> None:
    for _, one in _iter_sockets_on_port(port):
        if all(map(partial(one.getsockopt, socket.SOL_SOCKET), _SHARED_LISTENER_OPTIONS)):
            # Systems that only resemble Linux, such as gVisor, have no filters. Then clients need another try.
            with suppress(OSError):
                one.setsockopt(socket.SOL_SOCKET, option, value)


def _iter_sockets_on_port(port: int) -> Iterator[tuple[int, socket.socket]]:
    """Yield the descriptor and a copy of each socket of this process that has the given local port.

    gRPC does not expose its sockets.

    Each one is a copy that is closed before the next one.
    """
    for name in os.listdir("/proc/self/fd"):  # noqa: PTH208 - only the numbers are needed
        try:
            if not os.readlink(f"/proc/self/fd/{name}").startswith("socket:"):  # noqa: PTH115 - as above
                continue
            found = socket.socket(fileno=os.dup(int(name)))
        except OSError:
            # It was closed meanwhile.
            continue
        with found:
            if found.family in {socket.AF_INET, socket.AF_INET6} and found.getsockname()[1] == port:
                yield int(name), found
