"""The resources of services whose members are not known yet, and those that depend on the client's host."""

from __future__ import annotations

from support.xds_clients import ENVOY, GRPC, member, service

from quaestor_actors.adapters.xds.catalog import ClientCatalog, ServiceCache
from quaestor_actors.core.spec import BalancerSpec, ServiceSpec
from quaestor_actors.core.xds.localities import XdsService
from quaestor_actors.core.xds.stream import ResourceKind


def test__member_without_address__delays_no_other_service() -> None:
    services = ServiceCache(BalancerSpec().find_service)
    catalog = ClientCatalog(services, ENVOY, "10.0.0.1", is_new=True)
    assert catalog.list_names(ResourceKind.CLUSTER) is None
    assert catalog.get_version(ResourceKind.CLUSTER, "Slow") is None
    services.is_complete = True
    services.by_name["Slow"] = XdsService(spec=ServiceSpec(name="Slow"), is_awaiting_addresses=True)
    # Envoy follows all clusters, and gets them together.
    assert catalog.get_version(ResourceKind.CLUSTER, "Slow") is not None
    assert catalog.get_version(ResourceKind.ENDPOINTS, "Slow") is None
    assert catalog.get_version(ResourceKind.ENDPOINTS, "Other") is not None


def test__clients__share_endpoints_unless_one_prefers_its_host() -> None:
    services = ServiceCache(BalancerSpec().find_service)
    services.is_complete = True
    members = member(1), member(2, host="10.0.0.2")
    services.by_name["Worker"] = service(*members, local_hosts=frozenset({"10.0.0.1"}))
    first, neighbour, second, third = (
        services.find_resource(ResourceKind.ENDPOINTS, "Worker", GRPC, f"10.0.0.{number}") for number in (1, 1, 2, 3)
    )
    assert first is neighbour
    assert second is third
    assert first != second
