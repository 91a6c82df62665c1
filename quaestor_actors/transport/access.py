"""Who may talk to this host's actors: the part of the transport's settings that changes while they run.

The launcher writes it into memory that it shares with all forked actors. So a change needs no message, and reaches an
actor that is busy, or is being created.
"""

from __future__ import annotations

import mmap
import pickle
import struct
import zlib
from dataclasses import field
from ipaddress import IPv4Network, IPv6Network

from quaestor_actors.util.data_classes import dataclass

_HEADER = struct.Struct("=QII")
"""The number of the change, and the length and checksum of the value that follows."""

_CAPACITY_BYTES = 16 * 1024 * 1024
"""Room for far more hosts than a configuration file can list. Only the used pages take memory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransportAccess:
    """The keys and addresses with which other endpoints are accepted."""

    cookies: tuple[bytes, ...] = field(repr=False)
    """The first cookie seals frames, and each of them opens frames."""
    allowed_networks: tuple[IPv4Network | IPv6Network, ...] = ()
    """The networks that may connect, or an empty tuple to allow all networks."""
    peer_admin_addresses: tuple[str, ...] = ()
    """The addresses of the other hosts' administrators, each as `host:port`."""


class SharedAccess:
    """A `TransportAccess` that one process writes, and the processes that were forked from it read."""

    def __init__(self, access: TransportAccess) -> None:
        """Map anonymous memory, which no other process can open."""
        self._memory = mmap.mmap(-1, _CAPACITY_BYTES)
        self._number, self._access = 0, access

    def write(self, access: TransportAccess) -> None:
        """Replace the value in all processes."""
        content = pickle.dumps(access)
        self._number, self._access = self._number + 1, access
        self._memory[_HEADER.size : _HEADER.size + len(content)] = content
        self._memory[: _HEADER.size] = _HEADER.pack(self._number, len(content), zlib.crc32(content))

    def read(self) -> TransportAccess:
        """Return the current value, or the previous one during a write. A lock could be left by a killed writer."""
        number, length, checksum = _HEADER.unpack_from(self._memory)
        if number != self._number:
            content = self._memory[_HEADER.size : _HEADER.size + length]
            if content and zlib.crc32(content) == checksum:
                self._access, self._number = pickle.loads(content), number  # noqa: S301 - from our own launcher
        return self._access
