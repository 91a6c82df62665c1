"""Finds service locations through several look-aside balancers, for asyncio."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from types import ModuleType, TracebackType
from typing import Any, ClassVar, Self

import grpc

from quaestor_actors.client.balancers import BaseBalancers, XdsTarget, build_xds_target, choose_location
from quaestor_actors.client.lending import AsyncSlot
from quaestor_actors.client.service_location import ServiceLocation, parse_locations
from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest, DiscoverServicesResponse, FindXdsRequest


class Balancers(BaseBalancers):
    """A client for several balancers with failover. The asyncio twin of `quaestor_actors.client.Balancers`.

    It has the same arguments and errors. Like gRPC's own asynchronous channels, it is used on one event loop, and must
    be made while that runs.
    """

    _GRPC_API: ClassVar[ModuleType] = grpc.aio

    async def pick(
        self, service: str, *, avoid: Collection[ServiceLocation] = (), timeout_s: float | None = None
    ) -> ServiceLocation:
        """Return the best location of a service."""
        request = DiscoverServicesRequest(scope=self._scope, service_name=service, max_count=1 + len(avoid))
        response = await self._ask(partial(_ask_for_best, request), timeout_s)
        return choose_location(parse_locations(response), service=service, scope=self._scope, avoid=avoid)

    async def discover(
        self, service: str, max_count: int = 0, *, timeout_s: float | None = None
    ) -> tuple[ServiceLocation, ...]:
        """Return healthy locations of a service in random order."""
        request = DiscoverServicesRequest(scope=self._scope, service_name=service, max_count=max_count)
        response = await self._ask(lambda stub, limit_s: stub.DiscoverServices(request, timeout=limit_s), timeout_s)
        return parse_locations(response)

    def slot(self, service: str, *, timeout: float | None = None, background: bool = False) -> AsyncSlot:
        """Wait for a free member: `async with balancers.slot("Ocr", timeout=30) as address:`."""
        return AsyncSlot(self._get_lender(service), self, timeout=timeout, background=background)

    async def find_xds(self, service: str) -> XdsTarget | None:
        """Return the xDS target of a service, or None if no balancer offers one or the balancers use TLS."""
        request = FindXdsRequest(scope=self._scope, service_name=service)
        for number, outages in self._list_xds_sources():
            with self._asking_for_xds(number) as stub:
                if (answer := await stub.FindXds(request, timeout=self._timeout_s)).port:
                    return build_xds_target(self._addresses[number], answer, balancer=number, outages=outages)
        return None

    async def close(self) -> None:
        """Close the connections to the balancers. Pending requests fail."""
        await asyncio.to_thread(self.watches.close)
        for channel, _ in self._connections.close():
            await channel.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def _ask(
        self, ask: Callable[[Any, float], Awaitable[DiscoverServicesResponse]], timeout_s: float | None
    ) -> DiscoverServicesResponse:
        now = time.monotonic()
        for channel, _ in self._connections.sweep(now):
            await channel.close()
        failover = self.watches.begin_failover(timeout_s)
        for number in self.watches.rotation.next_order(now):
            with self._asking(failover, number) as (stub, limit_s):
                return await ask(stub, limit_s)
        raise failover.final_error(time.monotonic())


async def _ask_for_best(request: DiscoverServicesRequest, stub: Any, limit_s: float) -> DiscoverServicesResponse:
    """Ask for the least loaded locations, or else for any: a balancer ranks only those that report their load."""
    deadline = time.monotonic() + limit_s
    best: DiscoverServicesResponse = await stub.DiscoverTopServices(request, timeout=limit_s)
    if best.service_locations:
        return best
    anywhere: DiscoverServicesResponse = await stub.DiscoverServices(request, timeout=deadline - time.monotonic())
    return anywhere
