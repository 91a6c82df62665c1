"""Builds and caches the xDS resources of all services, as protobuf messages.

`core.xds.stream` decides which of them a client gets.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import lru_cache
from hashlib import blake2b

from envoy.service.discovery.v3 import discovery_pb2
from google.protobuf import any_pb2

from quaestor_actors.adapters.xds import resources
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.core.xds.localities import (
    ServiceTls,
    XdsPolicy,
    XdsService,
    build_localities,
    choose_policy,
    limit_retries,
)
from quaestor_actors.core.xds.stream import ResourceKind, XdsResponse
from quaestor_actors.core.xds.user_agents import ClientDialect

TYPE_URLS: Mapping[ResourceKind, str] = {
    ResourceKind.CLUSTER: "type.googleapis.com/envoy.config.cluster.v3.Cluster",
    ResourceKind.ENDPOINTS: "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
    ResourceKind.LISTENER: "type.googleapis.com/envoy.config.listener.v3.Listener",
}

_Resource = tuple[str, any_pb2.Any]
"""A version and the content from which alone it follows, so that a restarted balancer, or another, has the same."""


class ServiceCache:
    """Holds all services by xDS name, and caches the xDS resources that are built from them.

    Clients that get the same resource share it.
    """

    def __init__(self, find_spec: Callable[[str], ServiceSpec]) -> None:
        self.is_complete = False
        """Whether `by_name` has every registered service.

        Until then, no client is told that another service has no members.
        """
        self.by_name: dict[str, XdsService] = {}
        """By xDS name. A service without members stays for a while, because clients such as Envoy refer to it."""
        self.encoded_responses: dict[tuple[XdsResponse, bool], bytes] = {}
        """By the response, and whether it is a delta."""
        self._find_spec = find_spec
        self._resources: dict[
            str, tuple[XdsService, dict[tuple[ResourceKind, ClientDialect, str | None], _Resource]]
        ] = {}
        """The resources of each service, with the state from which they were built."""

    def remove(self, name: str) -> None:
        del self.by_name[name]
        self._resources.pop(name, None)
        self.encoded_responses.clear()

    def find_resource(self, kind: ResourceKind, name: str, dialect: ClientDialect, host: str) -> _Resource | None:
        """Return None if the resource is not known yet."""
        service = self.by_name.get(name)
        if kind is ResourceKind.LISTENER:
            spec = self._find_spec(name)
            return _build_listener(spec, limit_retries(service or XdsService(spec=spec)))
        if service is None:
            if kind is ResourceKind.CLUSTER:
                return _build_cluster(XdsService(spec=self._find_spec(name)), dialect)
            return _build_empty_endpoints(name) if self.is_complete else None
        if kind is ResourceKind.ENDPOINTS and service.is_awaiting_addresses:
            return None
        if name not in self._resources or self._resources[name][0] is not service:
            self._resources[name] = service, {}
        made = self._resources[name][1]
        preferred_host = host if host in service.local_hosts else None
        key = kind, dialect, preferred_host
        if key not in made:
            is_cluster = kind is ResourceKind.CLUSTER
            made[key] = (
                _build_cluster(service, dialect) if is_cluster else _build_endpoints(service, dialect, preferred_host)
            )
        return made[key]


class ClientCatalog:
    """One client's view of the resources: the `ResourceCatalog` of `core.xds.stream`."""

    def __init__(self, services: ServiceCache, dialect: ClientDialect, host: str, *, is_new: bool) -> None:
        """A client that `is_new` has no resources from an earlier stream."""
        self._services = services
        self._dialect = dialect
        self._host = host
        self._is_new = is_new

    @property
    def _may_list_clusters(self) -> bool:
        """Whether the client may be told which clusters exist, and drop the others. A new one has none to lose."""
        return self._services.is_complete or (self._is_new and bool(self._services.by_name))

    def list_names(self, kind: ResourceKind) -> Collection[str] | None:
        """No listeners are listed: only gRPC clients use them, and they request each one by name."""
        if kind is ResourceKind.LISTENER:
            return ()
        return self._services.by_name.keys() if self._may_list_clusters else None

    def has_members(self, name: str) -> bool:
        """Return whether a service has members, or may have some."""
        service = self._services.by_name.get(name)
        return (
            not self._services.is_complete
            if service is None
            else service.is_awaiting_addresses or bool(service.members)
        )

    def get_version(self, kind: ResourceKind, name: str) -> str | None:
        found = self._find(kind, name)
        return None if found is None else found[0]

    def encode_response(self, response: XdsResponse, *, is_delta: bool) -> bytes:
        """The bytes are cached, so clients that subscribe to the same services share them."""
        key, cache = (response, is_delta), self._services.encoded_responses
        if key not in cache:
            if len(cache) >= _MAX_CACHED_RESPONSES:
                cache.clear()
            cache[key] = self._encode_delta(response) if is_delta else self._encode_full(response)
        return cache[key]

    def _find(self, kind: ResourceKind, name: str) -> _Resource | None:
        if kind is ResourceKind.CLUSTER and not self._may_list_clusters and name not in self._services.by_name:
            return None
        return self._services.find_resource(kind, name, self._dialect, self._host)

    def _require(self, kind: ResourceKind, name: str) -> _Resource:
        found = self._find(kind, name)
        # Its version was asked a moment ago, on the same thread.
        assert found is not None  # noqa: S101
        return found

    def _encode_full(self, response: XdsResponse) -> bytes:
        message = discovery_pb2.DiscoveryResponse(
            type_url=TYPE_URLS[response.kind],
            version_info=response.version,
            nonce=response.version,
            resources=(self._require(response.kind, name)[1] for name in response.names),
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
            version, content = self._require(response.kind, name)
            message.resources.add(name=name, version=version, resource=content)
        return bytes(message.SerializeToString())


_MAX_CACHED_RESPONSES = 64

_MAX_CACHED_RESOURCES = 1024


@lru_cache(maxsize=_MAX_CACHED_RESOURCES)
def _build_listener(spec: ServiceSpec, max_retries: int) -> _Resource:
    return _add_version(resources.build_listener(spec, max_retries))


def _build_cluster(service: XdsService, dialect: ClientDialect) -> _Resource:
    policy = choose_policy(service, dialect)
    return _build_cached_cluster(
        service.spec, policy, service.tls, needs_reports=service.needs_call_reports, dialect=dialect
    )


@lru_cache(maxsize=_MAX_CACHED_RESOURCES)
def _build_cached_cluster(
    spec: ServiceSpec, policy: XdsPolicy, tls: ServiceTls | None, *, needs_reports: bool, dialect: ClientDialect
) -> _Resource:
    cluster = resources.build_cluster(spec, policy, tls, needs_reports=needs_reports, is_envoy=dialect.is_envoy)
    return _add_version(cluster)


def _build_endpoints(service: XdsService, dialect: ClientDialect, preferred_host: str | None) -> _Resource:
    found = build_localities(service, dialect, preferred_host=preferred_host)
    weighs_members = dialect.is_envoy and choose_policy(service, dialect) is not XdsPolicy.BY_LOCALITY
    return _add_version(resources.build_endpoints(service.spec.name, found, weighs_members=weighs_members))


@lru_cache(maxsize=_MAX_CACHED_RESOURCES)
def _build_empty_endpoints(name: str) -> _Resource:
    return _add_version(resources.build_endpoints(name, ()))


def _add_version(content: any_pb2.Any) -> _Resource:
    return blake2b(content.value, digest_size=8).hexdigest(), content
