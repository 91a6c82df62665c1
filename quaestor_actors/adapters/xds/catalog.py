"""The present resources of all services, as messages. `core.xds.stream` decides which of them a client gets."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import lru_cache
from hashlib import blake2b

from envoy.service.discovery.v3 import discovery_pb2
from google.protobuf import any_pb2

from quaestor_actors.adapters.xds import resources
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.core.xds.localities import Policy, Service, ServiceTls, choose_policy, localities
from quaestor_actors.core.xds.stream import Kind, Response
from quaestor_actors.core.xds.user_agents import Dialect

TYPE_URLS: Mapping[Kind, str] = {
    Kind.CLUSTER: "type.googleapis.com/envoy.config.cluster.v3.Cluster",
    Kind.ENDPOINTS: "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
    Kind.LISTENER: "type.googleapis.com/envoy.config.listener.v3.Listener",
}

_Resource = tuple[str, any_pb2.Any]
"""A version, which follows from the content alone, and the content.

So a balancer that has restarted, or another one, has the same version for the same content.
"""


class Services:
    """All services, by their names in xDS, and their resources. Clients that get the same one share it."""

    def __init__(self, find_spec: Callable[[str], ServiceSpec]) -> None:
        """Begin without knowing anything but the settings."""
        self.is_complete = False
        """Whether all services are known. Before that, no client hears that a service has no members."""
        self.known: dict[str, Service] = {}
        """A service stays here when its last member has gone, because clients such as Envoy refer to it by name."""
        self.encoded: dict[tuple[Response, bool], bytes] = {}
        """The latest responses, and whether they are deltas."""
        self._find_spec = find_spec
        self._made: dict[str, tuple[Service, dict[tuple[Kind, Dialect, str | None], _Resource]]] = {}
        """The resources of known services, with the state from which they were made."""

    def find_resource(self, kind: Kind, name: str, dialect: Dialect, host: str) -> _Resource | None:
        """Return a resource for a client on a host; None: it is not known yet."""
        if kind is Kind.LISTENER:
            return _listener(self._find_spec(name))
        if not self.is_complete:
            return None
        service = self.known.get(name)
        if service is None:
            return _nowhere(name) if kind is Kind.ENDPOINTS else _cluster(Service(spec=self._find_spec(name)), dialect)
        if kind is Kind.ENDPOINTS and service.is_unfinished:
            return None
        if name not in self._made or self._made[name][0] is not service:
            self._made[name] = service, {}
        made = self._made[name][1]
        preferred_host = host if host in service.preferring_hosts else None
        key = kind, dialect, preferred_host
        if key not in made:
            is_cluster = kind is Kind.CLUSTER
            made[key] = _cluster(service, dialect) if is_cluster else _endpoints(service, dialect, preferred_host)
        return made[key]


class Catalog:
    """The resources as one client gets them; the `Catalog` of `core.xds.stream`."""

    def __init__(self, services: Services, dialect: Dialect, host: str) -> None:
        """Take the services, which change, the kind of the client, and its host."""
        self._services = services
        self._dialect = dialect
        self._host = host

    def names(self, kind: Kind) -> Collection[str] | None:
        """Return the names of all services. Their listeners are for gRPC clients, which name the one that they need."""
        if kind is Kind.LISTENER:
            return ()
        return self._services.known.keys() if self._services.is_complete else None

    def has_members(self, name: str) -> bool:
        """Return whether a service has members, or may have some."""
        service = self._services.known.get(name)
        return not self._services.is_complete if service is None else service.is_unfinished or bool(service.members)

    def version(self, kind: Kind, name: str) -> str | None:
        """Return the version of a resource; None: it is not known yet."""
        found = self._find(kind, name)
        return None if found is None else found[0]

    def encoded(self, response: Response, *, is_delta: bool) -> bytes:
        """Return a response as bytes. Clients that follow the same services share them."""
        key, encoded = (response, is_delta), self._services.encoded
        if key not in encoded:
            if len(encoded) >= _KEPT_RESPONSES:
                encoded.clear()
            encoded[key] = self._delta(response) if is_delta else self._state_of_the_world(response)
        return encoded[key]

    def _find(self, kind: Kind, name: str) -> _Resource | None:
        return self._services.find_resource(kind, name, self._dialect, self._host)

    def _resource(self, kind: Kind, name: str) -> _Resource:
        found = self._find(kind, name)
        # Its version was asked a moment ago, on the same thread.
        assert found is not None  # noqa: S101
        return found

    def _state_of_the_world(self, response: Response) -> bytes:
        message = discovery_pb2.DiscoveryResponse(
            type_url=TYPE_URLS[response.kind],
            version_info=response.version,
            nonce=response.version,
            resources=(self._resource(response.kind, name)[1] for name in response.names),
        )
        return bytes(message.SerializeToString())

    def _delta(self, response: Response) -> bytes:
        message = discovery_pb2.DeltaDiscoveryResponse(
            type_url=TYPE_URLS[response.kind],
            system_version_info=response.version,
            nonce=response.version,
            removed_resources=response.removed,
        )
        for name in response.names:
            version, content = self._resource(response.kind, name)
            message.resources.add(name=name, version=version, resource=content)
        return bytes(message.SerializeToString())


_KEPT_RESPONSES = 64

_KEPT_RESOURCES = 1024


@lru_cache(maxsize=_KEPT_RESOURCES)
def _listener(spec: ServiceSpec) -> _Resource:
    return _versioned(resources.listener(spec))


def _cluster(service: Service, dialect: Dialect) -> _Resource:
    policy = choose_policy(service, dialect)
    return _cluster_with(service.spec, policy, service.tls, needs_reports=service.needs_reports, dialect=dialect)


@lru_cache(maxsize=_KEPT_RESOURCES)
def _cluster_with(
    spec: ServiceSpec, policy: Policy, tls: ServiceTls | None, *, needs_reports: bool, dialect: Dialect
) -> _Resource:
    return _versioned(resources.cluster(spec, policy, tls, needs_reports=needs_reports, is_envoy=dialect.is_envoy))


def _endpoints(service: Service, dialect: Dialect, preferred_host: str | None) -> _Resource:
    found = localities(service, dialect, preferred_host=preferred_host)
    weighs_members = dialect.is_envoy and choose_policy(service, dialect) is not Policy.BY_LOCALITY
    return _versioned(resources.endpoints(service.spec.name, found, weighs_members=weighs_members))


@lru_cache(maxsize=_KEPT_RESOURCES)
def _nowhere(name: str) -> _Resource:
    """Return the endpoints of a service without any."""
    return _versioned(resources.endpoints(name, ()))


def _versioned(content: any_pb2.Any) -> _Resource:
    return blake2b(content.value, digest_size=8).hexdigest(), content
