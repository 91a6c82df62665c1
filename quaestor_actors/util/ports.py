"""Checks whether TCP ports of this machine are free, finds free ones, and finds the process that uses one."""

from __future__ import annotations

import errno
import os
import re
import socket
from contextlib import suppress

from quaestor_actors.util import bounded
from quaestor_actors.util.data_classes import dataclass

_IP_LITERAL = re.compile(r"[0-9.]+|.*:.*")


def resolve_addresses(host_name: str) -> list[tuple[int, str]]:
    """Return the family and the literal address of each address of a host name.

    `localhost` stands for both loopback addresses, whatever the hosts file says.

    Raises:
        OSError: The name is unknown.
    """
    if host_name.casefold() == "localhost":
        return [(socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1")]
    found = socket.getaddrinfo(host_name, None, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    return list(dict.fromkeys((int(family), str(address[0])) for family, _, _, _, address in found))


def _resolve(host_name: str) -> list[tuple[int, str]]:
    """Raise an OSError if it takes too long, because the other agents of this process are not served meanwhile."""
    if host_name.casefold() == "localhost" or _IP_LITERAL.fullmatch(host_name):
        return resolve_addresses(host_name)
    return bounded.read_with_timeout(f"the name service for {host_name}", resolve_addresses, host_name)


def try_to_bind(family: int, address: str, port: int, *, is_shared: bool = False, uid: int | None = None) -> None:
    """Bind a port for a moment, like a server would.

    With `is_shared`, bind it like one of several servers on one port. `uid` is the server's user, if this process is
    root and the server is not.

    Raises:
        OSError: The port cannot be bound; EADDRINUSE if a process listens there.
    """
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        # Like servers do. Otherwise a previous server's connections in TIME_WAIT would look like a taken port.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if is_shared:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if uid is not None:
            os.fchown(probe.fileno(), uid, -1)
        if family == socket.AF_INET6:
            probe.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        probe.bind((address, port))


def is_taken(host_name: str, port: int) -> bool:
    """Return whether a process listens on a port of a local host name, so that a new server cannot."""
    try:
        addresses = _resolve(host_name)
    except OSError:
        return False
    for family, address in addresses:
        try:
            try_to_bind(family, address, port)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                return True
    return False


def can_be_shared(host_name: str, port: int, *, uid: int | None = None) -> bool:
    """Return whether a new server may listen on a port of a local host name although others listen there.

    Linux allows it if the new one and all others set SO_REUSEPORT and belong to the same user; see socket(7).
    `uid` is the user of the new server, or None for that of this process.
    """
    try:
        addresses = _resolve(host_name)
    except OSError:
        return False
    is_allowed = False
    for family, address in addresses:
        try:
            try_to_bind(family, address, port, is_shared=True, uid=uid)
        except OSError as error:
            # `localhost` has two addresses, also on a machine without IPv6.
            if error.errno not in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}:
                return False
        else:
            is_allowed = True
    return is_allowed


def free_port(host_name: str) -> int:
    family, address = _resolve(host_name)[0]
    with socket.socket(family, socket.SOCK_STREAM) as server:
        server.bind((address, 0))
        port: int = server.getsockname()[1]
        return port


@dataclass(frozen=True, slots=True, kw_only=True)
class ListeningProcess:
    pid: int | None
    """None if none can be seen."""
    text: str
    """For messages."""
    is_server: bool = True
    """Whether a server has the port. A connection frees it by itself."""

    def __str__(self) -> str:
        return self.text


VANISHED_PORT_HOLDER = ListeningProcess(
    pid=None, text="a process that has just released it, or does not listen", is_server=False
)
"""The holder of a port for which the kernel lists no socket. It does not list those that are only bound."""


def holder_of(
    port: int, *, host_name: str | None = None, protocol: str = "tcp", likely_pids: tuple[int, ...] = ()
) -> ListeningProcess:
    """Return what has a local port, as far as this user can see it.

    Without `host_name`, any address counts. `likely_pids` are tried before all other processes are searched.
    """
    # Imported here because only error messages need it.
    from quaestor_actors.util import port_sockets  # noqa: PLC0415

    wanted = set()
    # A name that is unknown by now rules out no socket.
    with suppress(OSError):
        if host_name is not None:
            wanted = {port_sockets.parse_ip_address(address) for _, address in _resolve(host_name)}
    try:
        sockets = list(port_sockets.list_port_sockets(port, protocol))
    except OSError as error:
        return ListeningProcess(pid=None, text=f"an unknown process ({error.filename}: {error.strerror})")
    if wanted and not any(each.is_unspecified for each in wanted):
        sockets = [each for each in sockets if each.address in wanted or each.address.is_unspecified]
    found = max(sockets, key=lambda each: (each.is_server, each.inode > 0, each.address in wanted), default=None)
    if found is None:
        return VANISHED_PORT_HOLDER
    if not found.inode:
        return ListeningProcess(pid=None, text="a closed connection that the kernel still keeps", is_server=False)
    pid, name = (
        port_sockets.find_socket_process(found.inode, likely_pids)
        or port_sockets.find_socket_process(found.inode)
        or (None, "")
    )
    if pid is not None:
        text = f"pid {pid} ({name})"
    elif found.uid != os.geteuid():
        text = f"a process of another user (uid {found.uid})"
    else:
        text = "a process that is ending, or is hidden from this user"
    if not found.is_server:
        return ListeningProcess(pid=None, text=f"a connection of {text}", is_server=False)
    return ListeningProcess(pid=pid, text=text)


def describe_port_conflict(owner: str, key: str, host: str, port: int) -> str:
    """`owner` is a text such as `the API's`, and `key` its mapping in the configuration."""
    return (
        f"{owner} port {port} on {host} is taken by {holder_of(port, host_name=host)}: end that process, or set "
        f"another port of {key} in the configuration"
    )
