"""Builds and caches the xDS resources of all services, as protobuf messages.

`core.xds.stream` decides which of them a client gets.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import lru_cache
from hashlib import blake2b

from envoy.service.discovery.v3 import discovery_pb2
from google.protobuf import any_pb2

from quaestor_actors.adapters.xds import resources
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.core.xds.localities import (
    ServiceTls,
    XdsBalancingPolicy,
    XdsService,
    build_localities,
    choose_balancing_policy,
    limit_retries,
)
from quaestor_actors.core.xds.stream import ResourceKind, XdsResponse
from quaestor_actors.core.xds.user_agents import ClientDialect

TYPE_URLS: Mapping[ResourceKind, str] = {
    ResourceKind.CLUSTER: "type.googleapis.com/envoy.config.cluster.v3.Cluster",
    ResourceKind.ENDPOINTS: "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
    ResourceKind.LISTENER: "type.googleapis.com/envoy.config.listener.v3.Listener",
}

_VersionedResource = tuple[str, any_pb2.Any]
"""An xDS resource, as a pair of its version and its content.

The version follows from the content alone.

So a balancer that has restarted, or another one, has the same version for the same content.
"""


class ServiceResourceCache:
    """Holds all services by xDS name, and caches the xDS resources that are built from them.

    Clients that get the same resource share it.
    """

    def __init__(self, find_spec: Callable[[str], ServiceSpec]) -> None:
        """Create a cache that has no services yet.

        `find_spec` returns the settings of a service by its name.
        """
        self.are_all_services_known = False
        """Whether `services_by_name` has every registered service.

        Until then, no client is told that another service has no members.
        """
        self.services_by_name: dict[str, XdsService] = {}
        """All known services, by xDS name.

        A service without members stays for a while, because clients such as Envoy refer to its name.
        """
        self.encoded_responses: dict[tuple[XdsResponse, bool], bytes] = {}
        """A cache of serialized xDS responses, keyed by the response and whether it is a delta."""
        self._find_service_spec = find_spec
        self._resources_by_service: dict[
            str, tuple[XdsService, dict[tuple[ResourceKind, ClientDialect, str | None], _VersionedResource]]
        ] = {}
        """The cached xDS resources of each service, with the service state from which they were built."""

    def remove_service(self, name: str) -> None:
        """Forget a service and its resources."""
        del self.services_by_name[name]
        self._resources_by_service.pop(name, None)
        self.encoded_responses.clear()

    def find_resource(
        self, kind: ResourceKind, name: str, dialect: ClientDialect, host: str
    ) -> _VersionedResource | None:
        """Return the xDS resource for a client's dialect and host, or None if it is not known yet."""
        service = self.services_by_name.get(name)
        if kind is ResourceKind.LISTENER:
            spec = self._find_service_spec(name)
            return _build_listener(spec if service is None else replace(spec, xds_retries=limit_retries(service)))
        if service is None:
            if kind is ResourceKind.CLUSTER:
                return _build_cluster(XdsService(spec=self._find_service_spec(name)), dialect)
            return _build_empty_endpoints(name) if self.are_all_services_known else None
        if kind is ResourceKind.ENDPOINTS and service.is_awaiting_addresses:
            return None
        if name not in self._resources_by_service or self._resources_by_service[name][0] is not service:
            self._resources_by_service[name] = service, {}
        made = self._resources_by_service[name][1]
        preferred_host = host if host in service.hosts_calling_only_local_members else None
        key = kind, dialect, preferred_host
        if key not in made:
            is_cluster = kind is ResourceKind.CLUSTER
            made[key] = (
                _build_cluster(service, dialect) if is_cluster else _build_endpoints(service, dialect, preferred_host)
            )
        return made[key]


class ClientCatalog:
    """One client's view of the xDS resources.

    It implements the `ResourceCatalog` of `core.xds.stream`.
    """

    def __init__(self, services: ServiceResourceCache, dialect: ClientDialect, host: str, *, is_new: bool) -> None:
        """Store the shared, changing services, and the client's dialect and host.

        A client that `is_new` has no resources from an earlier stream.
        """
        self._services = services
        self._client_dialect = dialect
        self._client_host = host
        self._is_new = is_new

    @property
    def _may_list_clusters(self) -> bool:
        """Whether the client may be told which clusters exist, and drop the others. A new one has none to lose."""
        return self._services.are_all_services_known or (self._is_new and bool(self._services.services_by_name))

    def list_names(self, kind: ResourceKind) -> Collection[str] | None:
        """Return the names of all xDS resources of a kind, or None if not all services are known yet.

        For listeners the result is always empty: only gRPC clients use listeners, and they request each one by name.
        """
        if kind is ResourceKind.LISTENER:
            return ()
        return self._services.services_by_name.keys() if self._may_list_clusters else None

    def has_members(self, name: str) -> bool:
        """Return whether a service has members, or may have some."""
        service = self._services.services_by_name.get(name)
        return (
            not self._services.are_all_services_known
            if service is None
            else service.is_awaiting_addresses or bool(service.members)
        )

    def get_version(self, kind: ResourceKind, name: str) -> str | None:
        """Return the version of an xDS resource, or None if the resource is not known yet."""
        found = self._find_resource(kind, name)
        return None if found is None else found[0]

    def encode_response(self, response: XdsResponse, *, is_delta: bool) -> bytes:
        """Serialize an xDS response.

        The bytes are cached, so clients that subscribe to the same services share them.
        """
        key, cache = (response, is_delta), self._services.encoded_responses
        if key not in cache:
            if len(cache) >= _MAX_CACHED_RESPONSES:
                cache.clear()
            cache[key] = self._encode_delta(response) if is_delta else self._encode_state_of_the_world(response)
        return cache[key]

    def _find_resource(self, kind: ResourceKind, name: str) -> _VersionedResource | None:
        if kind is ResourceKind.CLUSTER and not self._may_list_clusters and name not in self._services.services_by_name:
            return None
        return self._services.find_resource(kind, name, self._client_dialect, self._client_host)

    def _require_resource(self, kind: ResourceKind, name: str) -> _VersionedResource:
        found = self._find_resource(kind, name)
        # Its version was asked a moment ago, on the same thread.
        assert found is not None  # noqa: S101
        return found

    def _encode_state_of_the_world(self, response: XdsResponse) -> bytes:
        message = discovery_pb2.DiscoveryResponse(
            type_url=TYPE_URLS[response.kind],
            version_info=response.version,
            nonce=response.version,
            resources=(self._require_resource(response.kind, name)[1] for name in response.names),
        )
        return bytes(message.SerializeToString())

    def _encode_delta(self, response: XdsResponse) -> bytes:
        message = discovery_pb2.DeltaDiscoveryResponse(
            type_url=TYPE_URLS[response.kind],
            system_version_info=response.version,
            nonce=response.version,
            removed_resources=response.removed_names,
        )
        for name in response.names:
            version, content = self._require_resource(response.kind, name)
            message.resources.add(name=name, version=version, resource=content)
        return bytes(message.SerializeToString())


_MAX_CACHED_RESPONSES = 64

_MAX_CACHED_RESOURCES = 1024


@lru_cache(maxsize=_MAX_CACHED_RESOURCES)
def _build_listener(spec: ServiceSpec) -> _VersionedResource:
    return _pair_resource_with_version_hash(resources.build_listener(spec))


def _build_cluster(service: XdsService, dialect: ClientDialect) -> _VersionedResource:
    policy = choose_balancing_policy(service, dialect)
    return _build_cached_cluster(
        service.spec, policy, service.tls, needs_reports=service.needs_call_reports, dialect=dialect
    )


@lru_cache(maxsize=_MAX_CACHED_RESOURCES)
def _build_cached_cluster(
    spec: ServiceSpec,
    policy: XdsBalancingPolicy,
    tls: ServiceTls | None,
    *,
    needs_reports: bool,
    dialect: ClientDialect,
) -> _VersionedResource:
    return _pair_resource_with_version_hash(
        resources.build_cluster_resource(spec, policy, tls, needs_reports=needs_reports, is_envoy=dialect.is_envoy)
    )


def _build_endpoints(service: XdsService, dialect: ClientDialect, preferred_host: str | None) -> _VersionedResource:
    found = build_localities(service, dialect, preferred_host=preferred_host)
    weighs_members = (
        dialect.is_envoy and choose_balancing_policy(service, dialect) is not XdsBalancingPolicy.BY_LOCALITY
    )
    return _pair_resource_with_version_hash(
        resources.build_endpoints(service.spec.name, found, weighs_members=weighs_members)
    )


@lru_cache(maxsize=_MAX_CACHED_RESOURCES)
def _build_empty_endpoints(name: str) -> _VersionedResource:
    """Return the xDS endpoints resource of a service that has no members."""
    return _pair_resource_with_version_hash(resources.build_endpoints(name, ()))


def _pair_resource_with_version_hash(content: any_pb2.Any) -> _VersionedResource:
    return blake2b(content.value, digest_size=8).hexdigest(), content
