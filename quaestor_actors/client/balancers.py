"""Finds service locations through several look-aside balancers, with failover between them."""

from __future__ import annotations

import os
import random
import socket
import time
import weakref
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from types import ModuleType, TracebackType
from typing import Any, ClassVar, NamedTuple, Self
from urllib.parse import quote

import grpc

from quaestor_actors.client.connections import make_balancer_pool
from quaestor_actors.client.errors import NoLocationError
from quaestor_actors.client.lending import Lender, Slot
from quaestor_actors.client.rotation import Failover
from quaestor_actors.client.service_location import ServiceLocation, parse_locations
from quaestor_actors.client.service_watch import Watches
from quaestor_actors.rpc.service_discovery_pb2 import (
    DiscoverServicesRequest,
    DiscoverServicesResponse,
    FindXdsRequest,
    FindXdsResponse,
)
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub


class BaseBalancers:
    """What `Balancers` shares with its asyncio twin: all that does not block."""

    _GRPC_API: ClassVar[ModuleType] = grpc

    def __init__(
        self,
        addresses: Iterable[str],
        *,
        credentials: grpc.ChannelCredentials | None = None,
        timeout_s: float = 1.0,
        scope: str = "",
    ) -> None:
        """Store the balancers' addresses. Connections are opened when they are needed.

        Args:
            addresses: `host:port` of each balancer.
            credentials: For balancers with TLS; None: plain text.
            timeout_s: The timeout of each balancer. If no balancer answers, a request takes at most this time for each
                of them.
            scope: Partition of the registry; compared exactly.

        Raises:
            ValueError: There are no addresses, or `timeout_s` is not positive.
        """
        self._addresses = validate_addresses(addresses)
        if not timeout_s > 0:
            raise ValueError(f"timeout_s must be positive, got {timeout_s!r}")
        self._timeout_s = timeout_s
        self._scope = scope
        self._has_tls = credentials is not None
        self.watches = Watches(self._addresses, credentials=credentials, timeout_s=timeout_s, scope=scope)
        """The background watches of services, shared by all channels that use these balancers."""
        weakref.finalize(self, self.watches.close)
        self._connections = make_balancer_pool(credentials, self._GRPC_API)
        self._lenders: dict[str, Lender] = {}
        """They keep the members of their services, for a time without balancers."""

    def has_lost(self, target: XdsTarget) -> bool:
        """Return whether the balancer behind an xDS target has failed since `find_xds` returned the target."""
        return self.watches.rotation.count_outages(target.balancer) != target.balancer_outage_count

    def _get_lender(self, service: str) -> Lender:
        return self._lenders.get(service) or self._lenders.setdefault(service, Lender(service, self.watches))

    @contextmanager
    def _asking(self, failover: Failover, number: int) -> Iterator[tuple[Any, float]]:
        """Give a balancer's stub and timeout. If it fails, the block ends without an error, for the next one."""
        limit_s = failover.begin_try(time.monotonic())
        connection = self._connections.acquire(self._addresses[number])
        try:
            yield connection.channel[1], limit_s
        except grpc.RpcError as error:
            if failover.record_failure(number, error, time.monotonic()):
                self._connections.retire(connection)
        else:
            self.watches.rotation.record_success(number)
        finally:
            self._connections.release(connection, time.monotonic())

    def _list_xds_sources(self) -> list[tuple[int, int]]:
        """Return the balancers to ask for an xDS target in random order, each with the count of its outages."""
        numbers = [] if self._has_tls else random.sample(range(len(self._addresses)), len(self._addresses))
        return [(number, self.watches.rotation.count_outages(number)) for number in numbers]

    @contextmanager
    def _asking_for_xds(self, number: int) -> Iterator[Any]:
        connection = self._connections.acquire(self._addresses[number])
        try:
            # The balancer may be down or too old. The requests for locations will find that out and report it.
            with suppress(grpc.RpcError):
                yield connection.channel[1]
        finally:
            self._connections.release(connection, time.monotonic())


class Balancers(BaseBalancers):
    """A client for several balancers that fails over to the next, and skips a failed or slow one for a while.

    The backoff is 0.1 s at first and doubles up to 10 s. If all balancers are being skipped, it asks them nevertheless.
    Thread-safe. Like gRPC's own channels, it must not be used in a process that was forked from one that has used it.
    """

    def pick(
        self, service: str, *, avoid: Collection[ServiceLocation] = (), timeout_s: float | None = None
    ) -> ServiceLocation:
        """Return the best location of a service, or a random one if no location reports its load.

        Args:
            service: Its name.
            avoid: Locations that are returned only if there are no others, the first of them rather than the last.
            timeout_s: For all balancers together; None: only the timeout of each balancer applies.

        Raises:
            NoLocationError: No healthy location offers the service.
            BalancersUnavailableError: No balancer answers.
            DiscoveryTimeoutError: `timeout_s` passed.
        """
        request = DiscoverServicesRequest(scope=self._scope, service_name=service, max_count=1 + len(avoid))
        response = self._ask(partial(_ask_for_best, request), timeout_s)
        return choose_location(parse_locations(response), service=service, scope=self._scope, avoid=avoid)

    def discover(
        self, service: str, max_count: int = 0, *, timeout_s: float | None = None
    ) -> tuple[ServiceLocation, ...]:
        """Return up to `max_count` healthy locations of a service in random order, or all if it is 0.

        Raises:
            BalancersUnavailableError: No balancer answers.
            DiscoveryTimeoutError: `timeout_s` passed.
        """
        request = DiscoverServicesRequest(scope=self._scope, service_name=service, max_count=max_count)
        response = self._ask(lambda stub, limit_s: stub.DiscoverServices(request, timeout=limit_s), timeout_s)
        return parse_locations(response)

    def slot(self, service: str, *, timeout: float | None = None, background: bool = False) -> Slot:
        """Wait in a service's queue for a free member, to call it by any protocol.

            with balancers.slot("Ocr", timeout=30) as address:
                requests.post(f"http://{address}/read", data=image, timeout=60).raise_for_status()

        The block gets `host:port`, and its end frees the slot. An exception that leaves it counts as the member's
        failure, unless you have set `failed` of the returned object to False.

        Args:
            service: Its name.
            timeout: The longest wait in seconds; None: no limit. It does not limit the block.
            background: Take only a slot that no other call wants.

        Raises:
            QueueError: The queue is full, the timeout has passed in it, or the service has none.
            DiscoveryTimeoutError: The timeout has passed before a balancer answered.
            OverrunError: In place of the block's exception, if the call has exceeded `maxCallSeconds`.
        """
        return Slot(self._get_lender(service), self, timeout=timeout, background=background)

    def find_xds(self, service: str) -> XdsTarget | None:
        """Ask the balancers for a service's xDS target. Return None if none offers one, or if they use TLS.

        TLS is excluded because gRPC cannot reuse this object's credentials for its own xDS connections.
        """
        request = FindXdsRequest(scope=self._scope, service_name=service)
        for number, outages in self._list_xds_sources():
            with self._asking_for_xds(number) as stub:
                if (answer := stub.FindXds(request, timeout=self._timeout_s)).port:
                    return build_xds_target(self._addresses[number], answer, balancer=number, outages=outages)
        return None

    def close(self) -> None:
        """Close the connections to the balancers. Pending requests fail."""
        self.watches.close()
        for channel, _ in self._connections.close():
            channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _ask(
        self, ask: Callable[[ServiceDiscoveryGrpcStub, float], DiscoverServicesResponse], timeout_s: float | None
    ) -> DiscoverServicesResponse:
        now = time.monotonic()
        for channel, _ in self._connections.sweep(now):
            channel.close()
        failover = self.watches.begin_failover(timeout_s)
        for number in self.watches.rotation.next_order(now):
            with self._asking(failover, number) as (stub, limit_s):
                return ask(stub, limit_s)
        raise failover.final_error(time.monotonic())


def _ask_for_best(
    request: DiscoverServicesRequest, stub: ServiceDiscoveryGrpcStub, limit_s: float
) -> DiscoverServicesResponse:
    """Ask for the least loaded locations, or else for any: a balancer ranks only those that report their load."""
    deadline = time.monotonic() + limit_s
    best = stub.DiscoverTopServices(request, timeout=limit_s)
    return best if best.service_locations else stub.DiscoverServices(request, timeout=deadline - time.monotonic())


def validate_addresses(addresses: object) -> tuple[str, ...]:
    """Raise `ValueError` unless they are one or more `host:port`. A single string is a frequent error."""
    if isinstance(addresses, str) or not hasattr(addresses, "__iter__"):
        raise ValueError(f"addresses must be a list of 'host:port', got {addresses!r}; for one balancer: ['host:port']")
    result = tuple(addresses)
    bad = [address for address in result if not (isinstance(address, str) and address.rpartition(":")[2].isdigit())]
    if bad or not result:
        raise ValueError(f"addresses must be a list of at least one 'host:port', got {bad or list(result)!r}")
    return result


def choose_location(
    locations: Sequence[ServiceLocation], *, service: str, scope: str, avoid: Collection[ServiceLocation]
) -> ServiceLocation:
    """Return the first location that is not in `avoid`. If all are, return the one that it lists first."""
    if not locations:
        raise NoLocationError(service, scope)
    order = {location: place for place, location in enumerate(avoid, start=1)}
    return min(locations, key=lambda location: order.get(location, 0))


class XdsTarget(NamedTuple):
    """The target name and channel options with which gRPC finds a service through xDS."""

    name: str
    options: tuple[tuple[str, Any], ...]
    balancer: int
    """The index of the balancer that is the xDS control plane for this target.

    If that balancer ends, gRPC keeps using the configuration that it has. It looks for another balancer only when it
    needs something new.
    """
    balancer_outage_count: int
    """The balancer's number of outages at the time when the target was found."""


def build_xds_target(address: str, answer: FindXdsResponse, *, balancer: int, outages: int) -> XdsTarget:
    """Build the xDS target of a service from the `FindXds` response of the balancer at an address.

    The target names its xDS server in a channel option that gRPC has for its own tests. The regular way is an
    environment variable, but gRPC reads that once for all channels of the process, and child processes inherit it. That
    would break a client of two clusters, or one with a control plane of its own.

    The option has two drawbacks: each channel opens its own connection to the server, and gRPC's dump of configurations
    (CSDS) omits it. See https://github.com/grpc/grpc/blob/master/include/grpc/impl/channel_arg_names.h
    """
    # Only clients of balancers with xDS need it.
    import json  # noqa: PLC0415

    server = {
        "server_uri": f"{address.rpartition(':')[0]}:{answer.port}",
        "channel_creds": [{"type": "insecure"}],
        "server_features": ["xds_v3"],
    }
    bootstrap = {"xds_servers": [server], "node": {"id": f"{socket.gethostname()}/{os.getpid()}"}}
    options = (
        ("grpc.TEST_ONLY_DO_NOT_USE_IN_PROD.xds_bootstrap_config", json.dumps(bootstrap)),
        # The server names a policy of retries, but here each call has its own number of tries.
        ("grpc.enable_retries", 0),
    )
    return XdsTarget(f"xds:///{quote(answer.name)}", options, balancer, outages)
