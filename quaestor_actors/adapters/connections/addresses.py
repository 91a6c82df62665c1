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
"""The seconds for which a resolved IP address is cached as fresh.

After that, a request still gets the cached address at once, but also starts a new lookup in the background.
"""

FAILED_LOOKUP_TTL_S = 1.0
"""The seconds after which a name without a usable address is looked up again."""

UNUSED_ADDRESS_EXPIRY_S = 600.0
"""The seconds without a lookup after which an address is dropped from the cache.

Members keep taking new free ports.
"""

MAX_CONCURRENT_LOOKUPS = 32
"""The maximum number of host name lookups that run at the same time.

Each may take a thread, which a dead name service blocks for long.
"""

CONNECT_TIMEOUT_S = 1.0
"""The connect timeout for each address of a name that has several."""

_log = logging.getLogger(__name__)

_HostAndPort = tuple[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class _HostNameLookupResult:
    """The result of one lookup of a host name."""

    address: str = ""
    """The IP address that was found, or empty if there is none."""
    failure: str = ""
    """The reason why the lookup has failed, or empty if it has succeeded."""
    lookup_finished_at: float

    def is_stale(self, now: float) -> bool:
        """Return whether it is time for another lookup."""
        return now >= self.lookup_finished_at + (FAILED_LOOKUP_TTL_S if self.failure else ADDRESS_TTL_S)


class AddressResolver:
    """Resolves and caches the IP address at which a server answers.

    It belongs to one asyncio loop.
    """

    def __init__(self) -> None:
        """Create a resolver with an empty cache."""
        self._lookup_results: dict[_HostAndPort, _HostNameLookupResult] = {}
        """The result of the last lookup of each server, oldest first."""
        self._lookup_tasks: dict[_HostAndPort, asyncio.Task[_HostNameLookupResult]] = {}
        self._first_lookup_started_at: dict[_HostAndPort, float] = {}
        """When each running lookup began, for the servers that have no result yet."""
        self._lookup_semaphore = asyncio.Semaphore(MAX_CONCURRENT_LOOKUPS)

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
        result = (
            await asyncio.shield(self._lookup_tasks[server])
            if server in self._lookup_tasks
            else self._lookup_results[server]
        )
        if not result.address:
            raise OSError(result.failure)
        return result.address

    def resolve_cached(self, host_name: str, port: int) -> str | None:
        """Return the address if `resolve` would return it without waiting, else None."""
        if is_ip_literal(host_name):
            return host_name
        server = host_name, port
        result = self._lookup_results.get(server)
        if server not in self._lookup_tasks and (result is None or result.is_stale(asyncio.get_running_loop().time())):
            self._lookup_tasks[server] = asyncio.create_task(self._look_up(server, result))
            if result is None:
                self._first_lookup_started_at[server] = asyncio.get_running_loop().time()
        return None if result is None else result.address or None

    async def wait_for_first_lookups(self, servers: Iterable[_HostAndPort], *, max_age_s: float) -> None:
        """Wait for the servers' first lookups that are running, until they end or are all `max_age_s` old."""
        now, started_at = asyncio.get_running_loop().time(), self._first_lookup_started_at
        young = [each for each in servers if each in started_at and now < started_at[each] + max_age_s]
        if young:
            timeout_s = max(started_at[each] for each in young) + max_age_s - now
            await asyncio.wait([self._lookup_tasks[each] for each in young], timeout=timeout_s)

    def forget(self, host_name: str, port: int) -> None:
        """Drop a server's cached address, so that the next request waits for a new lookup.

        Call this for a lost server, which may come back elsewhere.
        """
        self._lookup_results.pop((host_name, port), None)
        self._lookup_tasks.pop((host_name, port), None)
        self._first_lookup_started_at.pop((host_name, port), None)

    async def _look_up(self, server: _HostAndPort, previous: _HostNameLookupResult | None) -> _HostNameLookupResult:
        loop, (host_name, port) = asyncio.get_running_loop(), server
        try:
            async with self._lookup_semaphore:
                result = _HostNameLookupResult(
                    address=await _find_accepting_address(host_name, port), lookup_finished_at=loop.time()
                )
        except OSError as error:
            result = _HostNameLookupResult(
                address="" if previous is None else previous.address,
                failure=describe_connection_error(error),
                lookup_finished_at=loop.time(),
            )
            if previous is None or previous.failure != result.failure:
                _log.warning(
                    "no usable address of the host %s for port %d: %s",
                    to_printable_line(host_name),
                    port,
                    result.failure,
                )
        if self._lookup_tasks.get(server) is asyncio.current_task():
            del self._lookup_tasks[server]
            self._first_lookup_started_at.pop(server, None)
            self._lookup_results.pop(server, None)
            self._lookup_results[server] = result
            self._forget_unused_addresses(result.lookup_finished_at)
        return result

    def _forget_unused_addresses(self, now: float) -> None:
        while (
            self._lookup_results[oldest := next(iter(self._lookup_results))].lookup_finished_at
            < now - UNUSED_ADDRESS_EXPIRY_S
        ):
            del self._lookup_results[oldest]


async def _find_accepting_address(host_name: str, port: int) -> str:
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
    """Return whether a host name is an IP address."""
    try:
        ipaddress.ip_address(host_name)
    except ValueError:
        return False
    return True
