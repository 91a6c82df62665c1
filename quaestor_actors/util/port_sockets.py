"""Reads from /proc which sockets have a local port, and which process has such a socket open."""

from __future__ import annotations

import os
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.process_stat import read_stat

_TCP_LISTEN_STATE = "0A"


@dataclass(frozen=True, slots=True, kw_only=True)
class PortSocket:
    address: IPv4Address | IPv6Address
    is_server: bool
    """Whether it listens, or is one of UDP. Otherwise it is one end of a connection."""
    uid: int
    inode: int
    """The number by which `/proc/PID/fd` names it; 0 if no process has it open."""


def parse_ip_address(address: str | bytes) -> IPv4Address | IPv6Address:
    """Return an address in its one form: `::ffff:10.0.0.7`, to which gRPC binds, is `10.0.0.7`."""
    found = ip_address(address.partition("%")[0] if isinstance(address, str) else address)
    return (found.ipv4_mapped or found) if isinstance(found, IPv6Address) else found


def list_port_sockets(port: int, protocol: str) -> Iterator[PortSocket]:
    """Yield the sockets of all users that have a local port of `tcp` or `udp`; see proc_net(5).

    Raises:
        OSError: /proc does not show them.
    """
    lines = Path(f"/proc/self/net/{protocol}").read_text().splitlines()[1:]
    # A kernel may lack IPv6.
    with suppress(FileNotFoundError):
        lines += Path(f"/proc/self/net/{protocol}6").read_text().splitlines()[1:]
    for fields in map(str.split, lines):
        digits, _, port_digits = fields[1].partition(":")
        if int(port_digits, 16) == port:
            # The kernel prints each 32 bits as a number of this machine's byte order.
            words = (struct.pack("=I", int(digits[at : at + 8], 16)) for at in range(0, len(digits), 8))
            yield PortSocket(
                address=parse_ip_address(b"".join(words)),
                is_server=protocol == "udp" or fields[3] == _TCP_LISTEN_STATE,
                uid=int(fields[7]),
                inode=int(fields[9]),
            )


def find_socket_process(inode: int, among: Iterable[int] | None = None) -> tuple[int, str] | None:
    """Return the pid and the name of a process that has a socket open, or None if this user sees none.

    Of a server and the workers that share its socket, that is the server. Pid 1 counts last: it only passes sockets on.
    Without `among`, all processes are searched.
    """
    names: dict[int, str] = {}
    parents: dict[int, int] = {}
    for pid in (int(each.name) for each in Path("/proc").iterdir() if each.name.isdigit()) if among is None else among:
        # It has ended meanwhile, or is hidden from this user.
        with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            if inode in list_socket_inodes(pid) and (stat := read_stat(pid)) is not None:
                names[pid], parents[pid] = stat.name, stat.parent
    found = min(names, key=lambda pid: (pid == 1, parents[pid] in names and parents[pid] != 1, pid), default=None)
    return None if found is None else (found, names[found])


def list_socket_inodes(pid: int) -> set[int]:
    """Raise an OSError if the process has ended, or is hidden from this user."""
    directory, found = f"/proc/{pid}/fd", set()
    for number in os.listdir(directory):  # noqa: PTH208 - a machine may have 100,000 descriptors
        try:
            target = os.readlink(f"{directory}/{number}")  # noqa: PTH115 - the same
        except PermissionError:
            raise
        except OSError:
            # It was closed meanwhile, or its path is too long for a socket's.
            continue
        if target.startswith("socket:["):
            found.add(int(target[8:-1]))
    return found
