"""Invented clients of an xDS control plane, as a balancer reports them, and invented members for them."""

from __future__ import annotations

from typing import Any

from quaestor_actors.core.location import Location
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.core.xds.clients import Rejection, XdsClient
from quaestor_actors.core.xds.localities import XdsEndpoint, XdsService
from quaestor_actors.core.xds.user_agents import ClientDialect

GRPC = ClientDialect(supports_client_side_wrr=True, is_envoy=False)
NODE = ClientDialect(supports_client_side_wrr=False, is_envoy=False)
ENVOY = ClientDialect(supports_client_side_wrr=True, is_envoy=True)

BAD_POLICY = Rejection(kind="cluster", resource="Worker", reason="errors validating Cluster resource: lb_policy")


def client(port: int = 43210, **changes: Any) -> XdsClient:
    """Return a client that follows Worker and has everything."""
    values: dict[str, Any] = {
        "address": f"127.0.0.1:{port}",
        "node_id": "web",
        "cluster": "shop",
        "user_agent": "gRPC C-core linux",
        "user_agent_version": "54.0.0",
        "connected_s": 9.0,
        "services": ("Worker",),
        "unserved": (),
        "is_current": True,
        "rejections": (),
    }
    return XdsClient(**(values | changes))


def member(port: int, weight: float | None = 1.0, *, host: str = "10.0.0.1", **changes: Any) -> XdsEndpoint:
    """Return a member of Worker that counts its own failures."""
    location = Location(service_name="Worker", host_name=host, port=port)
    return XdsEndpoint(
        location=location, address=host, host=host, weight=weight, **{"counts_failures": True, **changes}
    )


def service(*members: XdsEndpoint, affinity_key: str | None = None, **changes: Any) -> XdsService:
    """Return the service Worker."""
    return XdsService(spec=ServiceSpec(name="Worker", affinity_key=affinity_key), members=members, **changes)
