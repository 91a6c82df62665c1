"""Listens on a server's port, and hands it over to the successor when the server stops.

While one process replaces the other, both may listen on the port with SO_REUSEPORT, and Linux spreads new connections
over them. The stopping server would get half of them, and refuse them. So it attaches a socket filter that sends all of
them to the successor; see SO_ATTACH_REUSEPORT_CBPF in socket(7).
"""

from __future__ import annotations

import ctypes
import errno
import os
import socket
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import grpc

from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util.ports import resolve_addresses, try_to_bind

GrpcServerOptions = Sequence[tuple[str, Any]]

MAY_SHARE_PORT = "QUAESTOR_MEMBER" in os.environ
"""Whether the server may share its port with SO_REUSEPORT. It may only if a cluster has started it.

A cluster checks a member's port before each start. Outside a cluster, a second server on a taken port must fail,
instead of silently getting half of the requests.
"""

_REUSE_PORT_OPTION = "grpc.so_reuseport"
_SO_ATTACH_REUSEPORT_CBPF, _SO_DETACH_REUSEPORT_BPF = 51, 68
"""Python's module `socket` has no constants for them."""
_SHARED_LISTENER_OPTIONS = (socket.SO_ACCEPTCONN, socket.SO_REUSEPORT)
_BPF_RETURN = 0x06
"""`return 1` sends connections to the second socket that listens on a port. Without one, Linux ignores the program."""


def add_option(options: GrpcServerOptions | None) -> GrpcServerOptions:
    """Add whether the port is shared, unless the options already say so."""
    given = tuple(options or ())
    return given if _REUSE_PORT_OPTION in dict(given) else (*given, (_REUSE_PORT_OPTION, int(MAY_SHARE_PORT)))


def listen(
    server: grpc.Server | grpc.aio.Server,
    *,
    host_name: str,
    port: int,
    options: GrpcServerOptions,
    credentials: grpc.ServerCredentials | None = None,
) -> int:
    """Make a server listen on every address of a host name, and return the port.

    gRPC itself is content with one of several addresses. Another process on 127.0.0.1 but not on ::1 would then
    silently get half of the requests. So each address is bound separately, and must be free.

    `localhost` stands for both loopback addresses, if the machine has them. Port 0 is any free one, on the first
    address only. `options` come from `add_option`.
    """
    place = f"[{host_name}]:{port}" if ":" in host_name else f"{host_name}:{port}"
    is_shared = bool(dict(options)[_REUSE_PORT_OPTION])
    try:
        free = [each for each in resolve_addresses(host_name) if _is_bindable(*each, port=port, is_shared=is_shared)]
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise ConflictError(f"cannot listen on {place}: the port is taken") from error
        raise OperationError(f"cannot listen on {place}: {error.strerror}") from error
    if not free:
        raise OperationError(f"cannot listen on {place}: this machine has no such address")
    bound = port
    for family, host in free if port else free[:1]:
        address = f"[{host}]:{port}" if family == socket.AF_INET6 else f"{host}:{port}"
        try:
            bound = (
                server.add_insecure_port(address)
                if credentials is None
                else server.add_secure_port(address, credentials)
            )
        except RuntimeError as error:
            if credentials is not None:
                remedy = "check that the key and the certificate are PEM, belong together, and come in this order"
                raise OperationError(f"cannot listen on {place} with TLS: gRPC refuses it; {remedy}") from error
            raise ConflictError(f"cannot listen on {place}: is the port taken?") from error
    return bound


def _is_bindable(family: int, host: str, *, port: int, is_shared: bool) -> bool:
    """Return False if this machine does not have the address, and raise any other failure with its reason.

    gRPC would only report that binding failed, and write its own lines to stderr.
    """
    try:
        try_to_bind(family, host, port, is_shared=is_shared)
    except OSError as error:
        if error.errno in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}:
            return False
        raise
    return True


def route_to_successor(port: int, *, is_elder: bool = False) -> None:
    """Send all new connections on a shared port to the successor process, if there is one.

    `is_elder` tells that the successor has listened before this process.
    """
    program = ctypes.create_string_buffer(struct.pack("HBBI", _BPF_RETURN, 0, 0, 0 if is_elder else 1))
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
    for number, one in _sockets_on(port):
        if one.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            # gRPC logs an error if its socket stops listening. So it gets one that nobody can reach.
            with socket.socket(socket.AF_UNIX) as unreachable:
                unreachable.bind("")
                unreachable.listen()
                unreachable.settimeout(0)
                os.dup2(unreachable.fileno(), number, inheritable=False)
    for _, one in _sockets_on(port):
        # The other side may have been faster.
        with suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)


def _set_listener_option(port: int, option: int, value: bytes) -> None:
    for _, one in _sockets_on(port):
        if all(map(partial(one.getsockopt, socket.SOL_SOCKET), _SHARED_LISTENER_OPTIONS)):
            # Systems that only resemble Linux, such as gVisor, have no filters. Then clients need another try.
            with suppress(OSError):
                one.setsockopt(socket.SOL_SOCKET, option, value)


def _sockets_on(port: int) -> Iterator[tuple[int, socket.socket]]:
    """Find this process's sockets with a local port, because gRPC does not expose its own.

    Yield the descriptor and a copy of each. The copy is closed before the next one.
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
