"""Opens TCP connections for health checks, trying each address of a host name in turn.

A socket that has connected to itself does not count as a connection.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
import threading
import time
from collections.abc import AsyncIterator
from concurrent.futures import Future
from contextlib import asynccontextmanager, suppress

from quaestor_actors.adapters.connections.server_connection import to_printable_line
from quaestor_actors.util.ports import resolve_addresses

_LOOKUP_WAIT_S = 0.1
"""After this time without a fresh answer, the cached addresses of a name are used."""

MAX_LINE_BYTES = 8_192
"""The other side may send anything."""


@asynccontextmanager
async def open_tcp_connection(
    host_name: str, port: int, *, tls: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """Open a TCP connection for an `async with` block, to the first address of the host that accepts it.

    Raises:
        OSError: The name is unknown, or no address accepts. Then it is the error of the first address.
    """
    reader, writer = await _connect(host_name, port, tls)
    try:
        yield reader, writer
    finally:
        # Not `close`: over TLS, it would wait for the peer to close the connection, too.
        writer.transport.abort()


def is_connected_to_itself(writer: asyncio.StreamWriter) -> bool:
    """Return whether a TCP socket has connected to itself instead of to a server.

    If no server listens on a port in the ephemeral range, the kernel may give a client that same port as its own. TCP's
    simultaneous open (RFC 9293, section 3.5) then connects it to itself.
    """
    return bool(writer.get_extra_info("sockname") == writer.get_extra_info("peername"))


async def _connect(
    host_name: str, port: int, tls: ssl.SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    first_error: OSError | None = None
    for family, address in await resolve_host_name(host_name):
        try:
            reader, writer = await asyncio.open_connection(
                address,
                port,
                family=family,
                limit=MAX_LINE_BYTES,
                ssl=tls,
                server_hostname=None if tls is None else host_name,
            )
        except OSError as error:
            first_error = first_error or error
            continue
        if not is_connected_to_itself(writer):
            return reader, writer
        writer.transport.abort()
        first_error = first_error or _build_os_error(errno.ECONNREFUSED)
    raise first_error or _build_os_error(errno.EADDRNOTAVAIL)


async def resolve_host_name(host_name: str) -> list[tuple[int, str]]:
    """Return the family and the literal address of each address of a host name, without blocking the loop.

    Raises:
        OSError: The name is unknown, or the name service has never answered.
    """
    if host_name.casefold() == "localhost":
        return resolve_addresses(host_name)
    name = _names.setdefault(host_name, _Name())
    lookup = name.look_up(host_name)
    known = name.addresses
    with suppress(TimeoutError):
        async with asyncio.timeout(name.asked_at + _LOOKUP_WAIT_S - time.monotonic() if known else None):
            await asyncio.wrap_future(lookup)
    return name.addresses or known


class _Name:
    """A host name's cached addresses. While the name service does not answer, its last answer counts."""

    def __init__(self) -> None:
        self.addresses: list[tuple[int, str]] = []
        self.asked_at = 0.0
        self._lookup: Future[None] | None = None

    def look_up(self, host_name: str) -> Future[None]:
        """Return the running lookup, or start one."""
        if self._lookup is None or self._lookup.done():
            self._lookup, self.asked_at = Future(), time.monotonic()
            self._lookup.set_running_or_notify_cancel()
            # A lookup may block for many seconds, and asyncio's own threads would keep the process alive.
            threading.Thread(target=self._run_lookup, args=(host_name, self._lookup), daemon=True).start()
        return self._lookup

    def _run_lookup(self, host_name: str, lookup: Future[None]) -> None:
        try:
            found = socket.getaddrinfo(host_name, None, type=socket.SOCK_STREAM)
            self.addresses = list(dict.fromkeys((int(family), str(address[0])) for family, _, _, _, address in found))
        except UnicodeError:
            # A name that cannot be encoded for DNS is unknown there.
            lookup.set_exception(socket.gaierror(socket.EAI_NONAME, "Name or service not known"))
            return
        except Exception as error:  # noqa: BLE001 - the caller gets it
            if not (self.addresses and isinstance(error, socket.gaierror) and error.errno == socket.EAI_AGAIN):
                lookup.set_exception(error)
                self.addresses = []
                return
        lookup.set_result(None)


_names: dict[str, _Name] = {}
os.register_at_fork(after_in_child=_names.clear)


def _build_os_error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


def describe_connection_error(error: OSError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return to_printable_line(f"the certificate is not accepted: {error.verify_message}")
    if isinstance(error, ssl.SSLError):
        return to_printable_line(f"TLS failed: {(error.reason or str(error)).replace('_', ' ').lower()}")
    if isinstance(error, socket.gaierror) or error.errno is None:
        return to_printable_line(error.strerror or str(error))
    # asyncio's own text repeats the address.
    return os.strerror(error.errno)
