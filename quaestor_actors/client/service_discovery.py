"""A simple discovery client for one balancer and one service, compatible with that of quaestor-mini-cluster."""

from __future__ import annotations

from collections.abc import Iterator

import grpc

from quaestor_actors.client.connections import open_channel
from quaestor_actors.client.service_location import ServiceLocation, parse_locations
from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

TIMEOUT_S = 5.0
"""For one request, including the time to connect. The client of quaestor-mini-cluster has no timeout."""


class ServiceDiscovery:
    """Asks one balancer for the locations of one service.

    This class is a drop-in replacement for `quaestor.service_discovery`, the Python client of the C# project
    quaestor-mini-cluster. Like that client, it opens a connection for each request, lets the attributes change between
    requests, and sends a request only when the first location is fetched.

    For frequent requests, or several balancers, use `Balancers`.
    """

    def __init__(
        self,
        host_name: str,
        port_nr: int,
        service_name: str,
        ssl_channel_credentials: grpc.ChannelCredentials | None = None,
        scope: str = "",
        max_count: int = 1,
    ) -> None:
        """Store the balancer's address and the service's name, without connecting yet.

        Args:
            host_name: Host name of the balancer.
            port_nr: Port of the balancer.
            service_name: Name of the service; compared exactly.
            ssl_channel_credentials: For a balancer with TLS; None: plain text.
            scope: Partition of the registry; compared exactly.
            max_count: Maximum number of locations; 0 means all.
        """
        self.host_name = host_name
        self.port_nr = port_nr
        self.service_name = service_name
        self.ssl_channel_credentials = ssl_channel_credentials
        self.scope = scope
        self.max_count = max_count

    def discover_services(self) -> Iterator[ServiceLocation]:
        """Yield the healthy locations of the service in random order, possibly none.

        Raises:
            grpc.RpcError: The balancer did not answer within `TIMEOUT_S`.
        """
        with self._open_channel() as channel:
            response = ServiceDiscoveryGrpcStub(channel).DiscoverServices(self._build_request(), timeout=TIMEOUT_S)
        yield from parse_locations(response)

    def discover_top_services(self) -> Iterator[ServiceLocation]:
        """Yield the healthy locations of the service, the least loaded first, possibly none.

        Raises:
            grpc.RpcError: The balancer did not answer within `TIMEOUT_S`.
        """
        with self._open_channel() as channel:
            response = ServiceDiscoveryGrpcStub(channel).DiscoverTopServices(self._build_request(), timeout=TIMEOUT_S)
        yield from parse_locations(response)

    def _build_request(self) -> DiscoverServicesRequest:
        return DiscoverServicesRequest(scope=self.scope, service_name=self.service_name, max_count=self.max_count)

    def _open_channel(self) -> grpc.Channel:
        # Only the address matters here, so the service name is empty.
        address = ServiceLocation("", self.host_name, self.port_nr).address
        channel: grpc.Channel = open_channel(grpc, address, self.ssl_channel_credentials)
        return channel
