"""Binds a gRPC server to a host and port, with a clear error message if that fails."""

from __future__ import annotations

import errno
import os
from concurrent.futures import ThreadPoolExecutor

import grpc

from quaestor_actors.adapters.connections.tls import ServerCertificate
from quaestor_actors.core.location import join_address
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util.ports import holder_of, resolve_addresses, try_to_bind


def listen(
    server: grpc.Server | grpc.aio.Server,
    *,
    host_name: str,
    port: int,
    certificate: ServerCertificate | None,
    is_shared: bool = False,
) -> int:
    """Make a server listen on all addresses of a host name, and return the port.

    `localhost` stands for both loopback addresses, if the machine has them, whatever its hosts file says.

    With port 0, it listens on the first address only. Without a certificate, it speaks plain text. If the port
    `is_shared`, other processes of this user may already listen on it, if they share it, too.

    Raises:
        ConflictError: Another process listens on the port. The message names the process, if it can be found.
        OperationError: The name is unknown or not of this machine, the port needs more rights, or gRPC cannot use the
            certificate.
    """
    addresses = _list_bindable(host_name, port, is_shared=is_shared)
    ports = [_bind(server, address, certificate) for address in addresses]
    return ports[0]


def _bind(server: grpc.Server | grpc.aio.Server, address: str, certificate: ServerCertificate | None) -> int:
    try:
        if certificate is None:
            return server.add_insecure_port(address)
        return server.add_secure_port(address, certificate.create_credentials())
    except RuntimeError as error:
        # gRPC reports only in its log whether the certificate or the port is the reason.
        if certificate is not None and not _is_usable(certificate):
            raise OperationError(f"gRPC refuses {certificate}; use another certificate") from error
        # The port was free a moment ago.
        raise ConflictError(f"gRPC cannot listen on {address}; probably another process has just taken it") from error


def _is_usable(certificate: ServerCertificate) -> bool:
    """Ask gRPC on an abstract socket, which is never taken."""
    trial = grpc.server(ThreadPoolExecutor(max_workers=1))
    try:
        trial.add_secure_port(f"unix-abstract:quaestor-{os.urandom(16).hex()}", certificate.create_credentials())
    except RuntimeError:
        return False
    return True


def _list_bindable(host_name: str, port: int, *, is_shared: bool) -> tuple[str, ...]:
    """Return the addresses to listen on in gRPC's form, after checking that they can be bound.

    gRPC itself only reports "failed to bind".
    """
    try:
        resolved = resolve_addresses(host_name)
    except OSError as error:
        raise OperationError(f"cannot listen on {join_address(host_name, port)}: {error.strerror}") from error
    free = [
        address for address in resolved if _is_bindable(*address, host_name=host_name, port=port, is_shared=is_shared)
    ]
    if not free:
        raise OperationError(f"cannot listen on {join_address(host_name, port)}: this machine has no such address")
    if port == 0:
        del free[1:]
    return tuple(join_address(host, port) for _, host in free)


def _is_bindable(family: int, host: str, *, host_name: str, port: int, is_shared: bool) -> bool:
    """Return False if this machine does not have the address. Other reasons are raised."""
    try:
        try_to_bind(family, host, port, is_shared=is_shared)
    except OSError as error:
        match error.errno:
            case errno.EADDRNOTAVAIL | errno.EAFNOSUPPORT:
                return False
            case errno.EADDRINUSE:
                holder = holder_of(port, host_name=host)
                raise ConflictError(f"port {port} on {host_name} is taken by {holder}") from error
            case _:
                raise OperationError(f"cannot listen on {join_address(host_name, port)}: {error.strerror}") from error
    return True
