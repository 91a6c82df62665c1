"""Resolves the host names of locations, for protocols that need IP addresses: xDS endpoints and DNS."""

from __future__ import annotations

import asyncio
import ipaddress
import logging
from collections.abc import Iterable
from functools import lru_cache

from quaestor_actors.adapters.connections.awake_timeout import AwakeTimeout
from quaestor_actors.adapters.connections.server_connection import to_printable_line
from quaestor_actors.adapters.connections.tcp import describe_connection_error, open_tcp_connection, resolve_host_name
from quaestor_actors.util.data_classes import dataclass

ADDRESS_TTL_S = 30.0
"""After this time, a request still gets the cached address at once, but also starts a lookup in the background."""

FAILED_LOOKUP_TTL_S = 1.0

UNUSED_EXPIRY_S = 600.0
"""An address without a lookup for this long is dropped, because members keep taking new free ports."""

MAX_LOOKUPS = 32
"""At the same time. Each may take a thread, which a dead name service blocks for long."""

CONNECT_TIMEOUT_S = 1.0
"""For each address of a name that has several."""

_log = logging.getLogger(__name__)

_HostAndPort = tuple[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Found:
    address: str = ""
    failure: str = ""
    at: float

    def is_stale(self, now: float) -> bool:
        return now >= self.at + (FAILED_LOOKUP_TTL_S if self.failure else ADDRESS_TTL_S)


class AddressResolver:
    """Resolves and caches the IP address at which a server answers. It belongs to one asyncio loop."""

    def __init__(self) -> None:
        self._found: dict[_HostAndPort, _Found] = {}
        """The result of the last lookup of each server, oldest first."""
        self._lookups: dict[_HostAndPort, asyncio.Task[_Found]] = {}
        self._first_began_at: dict[_HostAndPort, float] = {}
        """When each running lookup began, for the servers that have no result yet."""
        self._semaphore = asyncio.Semaphore(MAX_LOOKUPS)

    async def resolve(self, host_name: str, port: int) -> str:
        """Return the IP address of a location as a literal.

        A name with several addresses gets the first one on which the port accepts a connection. Only the first request
        about a location waits for the name service. Later ones get the last address at once, also if the name service
        fails meanwhile.

        Raises:
            OSError: There is no usable address; its text is the reason. The next request after a second tries again.
        """
        if address := self.resolve_cached(host_name, port):
            return address
        server = host_name, port
        # The other callers keep waiting if this one is cancelled.
        result = await asyncio.shield(self._lookups[server]) if server in self._lookups else self._found[server]
        if not result.address:
            raise OSError(result.failure)
        return result.address

    def resolve_cached(self, host_name: str, port: int) -> str | None:
        """Return the address if `resolve` would return it without waiting, else None."""
        if is_ip_literal(host_name):
            return host_name
        server = host_name, port
        result = self._found.get(server)
        if server not in self._lookups and (result is None or result.is_stale(asyncio.get_running_loop().time())):
            self._lookups[server] = asyncio.create_task(self._look_up(server, result))
            if result is None:
                self._first_began_at[server] = asyncio.get_running_loop().time()
        return None if result is None else result.address or None

    async def await_first(self, servers: Iterable[_HostAndPort], *, max_age_s: float) -> None:
        """Wait for the servers' first lookups that are running, until they end or are all `max_age_s` old."""
        now, started_at = asyncio.get_running_loop().time(), self._first_began_at
        young = [each for each in servers if each in started_at and now < started_at[each] + max_age_s]
        if young:
            timeout_s = max(started_at[each] for each in young) + max_age_s - now
            await asyncio.wait([self._lookups[each] for each in young], timeout=timeout_s)

    def forget(self, host_name: str, port: int) -> None:
        """Let the next request wait for a new lookup. A lost server may come back elsewhere."""
        self._found.pop((host_name, port), None)
        self._lookups.pop((host_name, port), None)
        self._first_began_at.pop((host_name, port), None)

    async def _look_up(self, server: _HostAndPort, previous: _Found | None) -> _Found:
        loop, (host_name, port) = asyncio.get_running_loop(), server
        try:
            async with self._semaphore:
                result = _Found(address=await _find_accepting(host_name, port), at=loop.time())
        except OSError as error:
            result = _Found(
                address="" if previous is None else previous.address,
                failure=describe_connection_error(error),
                at=loop.time(),
            )
            if previous is None or previous.failure != result.failure:
                _log.warning(
                    "no usable address of the host %s for port %d: %s",
                    to_printable_line(host_name),
                    port,
                    result.failure,
                )
        if self._lookups.get(server) is asyncio.current_task():
            del self._lookups[server]
            self._first_began_at.pop(server, None)
            self._found.pop(server, None)
            self._found[server] = result
            self._forget_unused(result.at)
        return result

    def _forget_unused(self, now: float) -> None:
        while self._found[oldest := next(iter(self._found))].at < now - UNUSED_EXPIRY_S:
            del self._found[oldest]


async def _find_accepting(host_name: str, port: int) -> str:
    found = [address for _, address in await resolve_host_name(host_name)]
    if len(found) == 1:
        return found[0]
    first_error: OSError | None = None
    for address in found:
        try:
            async with AwakeTimeout(CONNECT_TIMEOUT_S), open_tcp_connection(address, port):
                return address
        except TimeoutError:
            first_error = first_error or OSError(f"{address} does not answer within {CONNECT_TIMEOUT_S:g} s")
        except OSError as error:
            first_error = first_error or error
    raise first_error or OSError("the name has no address")


@lru_cache(maxsize=4096)
def is_ip_literal(host_name: str) -> bool:
    try:
        ipaddress.ip_address(host_name)
    except ValueError:
        return False
    return True
