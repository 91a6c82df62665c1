"""Finds service locations through several look-aside balancers, for asyncio."""

from __future__ import annotations

import asyncio
import math
import random
import time
import weakref
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial
from types import TracebackType
from typing import Any, Self

import grpc

from quaestor_actors.client.balancers import choose_location, validate_addresses
from quaestor_actors.client.connections import CHANNEL_OPTIONS, ChannelPool
from quaestor_actors.client.rotation import BalancerFailover, BalancerRotation
from quaestor_actors.client.service_location import ServiceLocation, parse_locations
from quaestor_actors.client.service_watch import ServiceWatchRegistry
from quaestor_actors.client.xds import XdsTarget, build_xds_target
from quaestor_actors.rpc.service_discovery_pb2 import (
    DiscoverServicesRequest,
    DiscoverServicesResponse,
    FindXdsRequest,
)
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub


class Balancers:
    """A client for several balancers with failover. The asyncio twin of `quaestor_actors.client.Balancers`.

    It is used on one event loop.

    Like gRPC's own asynchronous channels, it must be made while the loop runs.
    """

    def __init__(
        self,
        addresses: Iterable[str],
        *,
        credentials: grpc.ChannelCredentials | None = None,
        timeout_s: float = 1.0,
        scope: str = "",
    ) -> None:
        """Store the balancers' addresses.

        The arguments and errors are those of the synchronous class.
        """
        self._addresses = validate_addresses(addresses)
        if not timeout_s > 0:
            raise ValueError(f"timeout_s must be positive, got {timeout_s!r}")
        self._timeout_s = timeout_s
        self._scope = scope
        self._has_tls = credentials is not None
        first = random.randrange(len(self._addresses))  # noqa: S311 - spreads load, keeps no secret
        self._rotation = BalancerRotation(len(self._addresses), first=first)
        self.watches = ServiceWatchRegistry(
            self._addresses, credentials=credentials, timeout_s=timeout_s, scope=scope, rotation=self._rotation
        )
        """The background watches of services, shared by all channels that use these balancers."""
        weakref.finalize(self, self.watches.close)

        def connect(address: str) -> tuple[grpc.aio.Channel, Any]:
            if credentials is None:
                channel = grpc.aio.insecure_channel(address, options=CHANNEL_OPTIONS)
            else:
                channel = grpc.aio.secure_channel(address, credentials, options=CHANNEL_OPTIONS)
            return channel, ServiceDiscoveryGrpcStub(channel)

        self._connections = ChannelPool(connect, idle_s=math.inf)

    async def pick(
        self, service: str, *, avoid: Collection[ServiceLocation] = (), timeout_s: float | None = None
    ) -> ServiceLocation:
        """Return the best location of a service.

        The arguments and errors are those of the synchronous class.
        """
        request = DiscoverServicesRequest(scope=self._scope, service_name=service, max_count=1 + len(avoid))
        response = await self._ask_with_failover(partial(_request_best_locations, request), timeout_s)
        return choose_location(parse_locations(response), service=service, scope=self._scope, avoid=avoid)

    async def discover(
        self, service: str, max_count: int = 0, *, timeout_s: float | None = None
    ) -> tuple[ServiceLocation, ...]:
        """Return healthy locations of a service in random order.

        The arguments and errors are those of the synchronous class.
        """
        request = DiscoverServicesRequest(scope=self._scope, service_name=service, max_count=max_count)
        response = await self._ask_with_failover(
            lambda stub, limit_s: stub.DiscoverServices(request, timeout=limit_s), timeout_s
        )
        return parse_locations(response)

    async def find_xds(self, service: str) -> XdsTarget | None:
        """Return the xDS target of a service, or None if no balancer offers one or the balancers use TLS."""
        if self._has_tls:
            return None
        request = FindXdsRequest(scope=self._scope, service_name=service)
        for number in random.sample(range(len(self._addresses)), len(self._addresses)):
            losses = self._rotation.count_outages(number)
            connection = self._connections.acquire(self._addresses[number])
            try:
                answer = await connection.channel[1].FindXds(request, timeout=self._timeout_s)
            except grpc.RpcError:
                # The balancer is down or too old. The requests for locations will find that out and report it.
                continue
            finally:
                self._connections.release(connection, time.monotonic())
            if answer.port:
                return build_xds_target(self._addresses[number], answer, balancer=number, losses=losses)
        return None

    def has_lost(self, target: XdsTarget) -> bool:
        """Return whether the balancer behind an xDS target has failed since `find_xds` returned the target."""
        return self._rotation.count_outages(target.balancer) != target.balancer_outage_count

    async def close(self) -> None:
        """Close the connections to the balancers. Pending requests fail."""
        await asyncio.to_thread(self.watches.close)
        for channel, _ in self._connections.close_and_pop_channels():
            await channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def _ask_with_failover(
        self, ask: Callable[[Any, float], Awaitable[DiscoverServicesResponse]], timeout_s: float | None
    ) -> DiscoverServicesResponse:
        now = time.monotonic()
        for channel, _ in self._connections.remove_unused_channels(now):
            await channel.close()
        question = BalancerFailover(
            addresses=self._addresses,
            rotation=self._rotation,
            timeout_s=self._timeout_s,
            deadline=math.inf if timeout_s is None else now + timeout_s,
        )
        for number in self._rotation.choose_balancer_order(now):
            limit_s = question.start_attempt_and_get_timeout(time.monotonic())
            connection = self._connections.acquire(self._addresses[number])
            try:
                response = await ask(connection.channel[1], limit_s)
            except grpc.RpcError as error:
                if question.record_failure(number, error, time.monotonic()):
                    self._connections.retire(connection)
            else:
                self._rotation.record_success(number)
                return response
            finally:
                self._connections.release(connection, time.monotonic())
        raise question.build_final_error(time.monotonic())


async def _request_best_locations(
    request: DiscoverServicesRequest, stub: Any, limit_s: float
) -> DiscoverServicesResponse:
    """Ask a balancer for the least loaded locations. If it returns none, ask it for any healthy ones.

    The first answer can be empty because the balancer ranks only locations that report their load.
    """
    deadline = time.monotonic() + limit_s
    best: DiscoverServicesResponse = await stub.DiscoverTopServices(request, timeout=limit_s)
    if best.service_locations:
        return best
    anywhere: DiscoverServicesResponse = await stub.DiscoverServices(request, timeout=deadline - time.monotonic())
    return anywhere
