"""The location of a service, as a balancer names it."""

from __future__ import annotations

from dataclasses import dataclass

from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesResponse


@dataclass(frozen=True, slots=True)
class ServiceLocation:
    """The host and port at which a healthy member serves a service.

    The class and its fields are named as in the Python client of the C# project quaestor-mini-cluster.
    """

    service_name: str
    host_name: str
    port: int

    @property
    def address(self) -> str:
        """`host:port` as a gRPC target, with brackets around an IPv6 address."""
        host = self.host_name.strip("[]")
        return f"[{host}]:{self.port}" if ":" in host else f"{host}:{self.port}"


def parse_locations(response: DiscoverServicesResponse) -> tuple[ServiceLocation, ...]:
    return tuple(ServiceLocation(each.service_name, each.host_name, each.port) for each in response.service_locations)
