"""Builds the xDS resources (listener, cluster, endpoints) of a service as protobuf messages.

The values work for all clients that docs/reference/xds.md lists. Each function returns the message in the `Any` that a
response carries, always with the same bytes for the same content.
"""

from __future__ import annotations

from collections.abc import Iterable

from envoy.config.cluster.v3 import cluster_pb2
from envoy.config.core.v3 import config_source_pb2, health_check_pb2, protocol_pb2
from envoy.config.endpoint.v3 import endpoint_pb2
from envoy.config.listener.v3 import listener_pb2
from envoy.config.route.v3 import route_components_pb2, route_pb2
from envoy.extensions.filters.http.router.v3 import router_pb2
from envoy.extensions.filters.network.http_connection_manager.v3 import http_connection_manager_pb2
from envoy.extensions.load_balancing_policies.client_side_weighted_round_robin.v3 import (
    client_side_weighted_round_robin_pb2,
)
from envoy.extensions.load_balancing_policies.least_request.v3 import least_request_pb2
from envoy.extensions.load_balancing_policies.round_robin.v3 import round_robin_pb2
from envoy.extensions.load_balancing_policies.wrr_locality.v3 import wrr_locality_pb2
from envoy.extensions.transport_sockets.tls.v3 import common_pb2, tls_pb2
from envoy.extensions.upstreams.http.v3 import http_protocol_options_pb2
from google.protobuf import any_pb2
from google.protobuf.message import Message

from quaestor_actors.adapters.connections.addresses import is_ip_literal
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.core.xds.localities import Locality, ServiceTls, XdsPolicy
from quaestor_actors.core.xds.names import CA_SECRET_NAME, CERTIFICATE_PROVIDER_NAME
from quaestor_actors.util.idempotency import IDEMPOTENT

_CONNECT_TIMEOUT_S = 1
"""After this time, Envoy tries another member."""

_FIRST_RETRY_DELAY_S = 0.05
_MAX_RETRY_DELAY_S = 1.0
"""The delays double: 0.05, 0.1, 0.2 and 0.4 s, about the time in which a service with one member gets another one."""

_RETRY_CONDITIONS = "unavailable,resource-exhausted,connect-failure,refused-stream,reset"
"""gRPC understands only the first two. The others are for Envoy, whose `unavailable` leaves out failed connections."""

_UNLIMITED = 2**31 - 1
"""The limit that effectively turns off the circuit breakers of xDS clients.

By default, clients allow only 1,024 concurrent requests, and Envoy only 3 concurrent retries. The value must not be
larger: gRPC for Java before 2025 would read it as negative, and drop all calls
(https://github.com/grpc/grpc-java/issues/11695).
"""

_LEAST_REQUEST_CHOICES = 10
"""The number of members that the least-request policy compares. Go and Java allow no more."""

_HASH_RING_SIZE = 4_096
"""The number of points on the consistent-hash ring, for all members together.

More points share the keys more evenly, but gRPC allows no more.
"""

_DNS_SAN_TYPE = common_pb2.SubjectAltNameMatcher.DNS

_ADS_CONFIG_SOURCE = config_source_pb2.ConfigSource(
    ads=config_source_pb2.AggregatedConfigSource(), resource_api_version=config_source_pb2.V3
)


def build_listener(spec: ServiceSpec, max_retries: int) -> any_pb2.Any:
    """Return the Listener resource that routes a client's target to the cluster of the same name.

    Without a policy, gRPC still repeats a call that no server has received.
    """
    name, (key, value) = spec.name, IDEMPOTENT
    host = route_components_pb2.VirtualHost(name=name, domains=["*"])
    declared = route_components_pb2.RouteMatch(prefix="")
    declared.headers.add(name=key, exact_match=value)  # C++ 1.51 refuses its successor, `string_match`.
    host.routes.add(match=declared, route=_build_route(spec, max_retries))
    others = _build_route(spec, min(spec.xds_retries, max_retries))
    host.routes.add(match=route_components_pb2.RouteMatch(prefix=""), route=others)
    connections = http_connection_manager_pb2.HttpConnectionManager(
        stat_prefix=name, route_config=route_pb2.RouteConfiguration(name=name, virtual_hosts=[host])
    )
    connections.http_filters.add(name="router", typed_config=_pack(router_pb2.Router()))
    found = listener_pb2.Listener(name=name)
    found.api_listener.api_listener.CopyFrom(_pack(connections))
    return _pack(found)


def _build_route(spec: ServiceSpec, max_retries: int) -> route_components_pb2.RouteAction:
    route = route_components_pb2.RouteAction(cluster=spec.name, hash_policy=_build_hash_policy(spec))
    route.timeout.FromSeconds(0)  # The client's own deadline counts.
    if max_retries:
        retries = route.retry_policy
        retries.retry_on = _RETRY_CONDITIONS
        retries.num_retries.value = max_retries
        retries.retry_back_off.base_interval.FromMilliseconds(round(_FIRST_RETRY_DELAY_S * 1000))
        retries.retry_back_off.max_interval.FromMilliseconds(round(_MAX_RETRY_DELAY_S * 1000))
    return route


def _build_hash_policy(spec: ServiceSpec) -> list[route_components_pb2.RouteAction.HashPolicy]:
    """A call's affinity header gives its place on the ring. A call without the header gets a random place."""
    if spec.affinity_key is None:
        return []
    policy = route_components_pb2.RouteAction.HashPolicy()
    policy.header.header_name = spec.affinity_key
    return [policy]


def build_cluster(
    spec: ServiceSpec, policy: XdsPolicy, tls: ServiceTls | None, *, needs_reports: bool, is_envoy: bool
) -> any_pb2.Any:
    """Return the Cluster resource, which says how clients balance and reach a service.

    With `needs_reports`, gRPC reports its calls. Envoy does so if its bootstrap says so.
    """
    found = cluster_pb2.Cluster(name=spec.name, type=cluster_pb2.Cluster.EDS)
    found.eds_cluster_config.eds_config.CopyFrom(_ADS_CONFIG_SOURCE)
    found.connect_timeout.FromSeconds(_CONNECT_TIMEOUT_S)
    _set_policy(found, policy)
    if needs_reports and not is_envoy:
        found.lrs_server.self.SetInParent()
    # The rest is for Envoy. Its upstreams speak HTTP/1 unless they are said to speak HTTP/2, and its routes are the
    # user's.
    http2 = http_protocol_options_pb2.HttpProtocolOptions()
    if is_envoy and policy is XdsPolicy.RING_HASH:
        http2.hash_policy.extend(_build_hash_policy(spec))
    http2.explicit_http_config.http2_protocol_options.CopyFrom(protocol_pb2.Http2ProtocolOptions())
    found.typed_extension_protocol_options["envoy.extensions.upstreams.http.v3.HttpProtocolOptions"].CopyFrom(
        _pack(http2)
    )
    # Without these, Envoy uses members that are withheld: removed ones while its own checks find them healthy, and all
    # if half of them are not.
    found.ignore_health_on_host_removal = True
    found.common_lb_config.healthy_panic_threshold.value = 0
    found.common_lb_config.update_merge_window.FromSeconds(0)
    unlimited = found.circuit_breakers.thresholds.add()
    for limit in (
        unlimited.max_requests,
        unlimited.max_connections,
        unlimited.max_pending_requests,
        unlimited.max_retries,
    ):
        limit.value = _UNLIMITED
    if tls is not None:
        found.transport_socket.name = "envoy.transport_sockets.tls"
        found.transport_socket.typed_config.CopyFrom(_pack(_build_envoy_tls(tls) if is_envoy else _build_grpc_tls(tls)))
    return _pack(found)


def _build_grpc_tls(tls: ServiceTls) -> tls_pb2.UpstreamTlsContext:
    """It names the certificate provider in the client's bootstrap."""
    context = tls_pb2.UpstreamTlsContext()
    trusted = context.common_tls_context.validation_context
    trusted.ca_certificate_provider_instance.instance_name = CERTIFICATE_PROVIDER_NAME
    # gRPC does not know the newer `match_typed_subject_alt_names`.
    for host_name in tls.host_names:
        trusted.match_subject_alt_names.add(exact=host_name)
    if tls.asks_for_client_certificate:
        context.common_tls_context.tls_certificate_provider_instance.instance_name = CERTIFICATE_PROVIDER_NAME
    return context


def _build_envoy_tls(tls: ServiceTls) -> tls_pb2.UpstreamTlsContext:
    """It names the secrets in Envoy's bootstrap."""
    context = tls_pb2.UpstreamTlsContext()
    trusted = context.common_tls_context.combined_validation_context
    trusted.validation_context_sds_secret_config.name = CA_SECRET_NAME
    for host_name in tls.host_names:
        kind = common_pb2.SubjectAltNameMatcher.IP_ADDRESS if is_ip_literal(host_name) else _DNS_SAN_TYPE
        matcher = trusted.default_validation_context.match_typed_subject_alt_names.add(san_type=kind)
        matcher.matcher.exact = host_name
    if tls.asks_for_client_certificate:
        context.common_tls_context.tls_certificate_sds_secret_configs.add(name=CERTIFICATE_PROVIDER_NAME)
    return context


def build_endpoints(name: str, localities: Iterable[Locality], *, weighs_members: bool = False) -> any_pb2.Any:
    """Return the xDS endpoints resource that lists the members of a service, all marked healthy.

    A client that `weighs_members` ignores the weights of localities, and heeds those of their members.
    """
    found = endpoint_pb2.ClusterLoadAssignment(cluster_name=name)
    for locality in localities:
        group = found.endpoints.add(priority=locality.priority)
        group.locality.zone = locality.name
        # gRPC drops a locality without a weight.
        group.load_balancing_weight.value = locality.weight
        for address, port in locality.members:
            member = group.lb_endpoints.add(health_status=health_check_pb2.HEALTHY)
            member.endpoint.address.socket_address.address = address
            member.endpoint.address.socket_address.port_value = port
            if weighs_members:
                member.load_balancing_weight.value = locality.weight // len(locality.members)
    return _pack(found)


def _set_policy(found: cluster_pb2.Cluster, policy: XdsPolicy) -> None:
    """Of several policies, a client uses the first that it supports. Old clients ignore them, and go by locality."""
    round_robin = round_robin_pb2.RoundRobin()
    match policy:
        case XdsPolicy.LEAST_REQUEST:
            least = least_request_pb2.LeastRequest(selection_method=least_request_pb2.LeastRequest.FULL_SCAN)
            least.choice_count.value = _LEAST_REQUEST_CHOICES
            _add_policies(found.load_balancing_policy, least, round_robin)
        case XdsPolicy.BY_LOCALITY:
            by_load = client_side_weighted_round_robin_pb2.ClientSideWeightedRoundRobin()
            by_load.blackout_period.FromSeconds(1)
            by_load.weight_update_period.FromSeconds(1)
            by_load.error_utilization_penalty.value = 1.0
            by_weight = wrr_locality_pb2.WrrLocality()
            _add_policies(by_weight.endpoint_picking_policy, by_load, round_robin)
            _add_policies(found.load_balancing_policy, by_weight)
        case XdsPolicy.RING_HASH:
            found.lb_policy = cluster_pb2.Cluster.RING_HASH
            found.ring_hash_lb_config.minimum_ring_size.value = _HASH_RING_SIZE


def _add_policies(policies: cluster_pb2.LoadBalancingPolicy, *added: Message) -> None:
    for policy in added:
        config = policies.policies.add().typed_extension_config
        config.name = policy.DESCRIPTOR.name
        config.typed_config.CopyFrom(_pack(policy))


def _pack(message: Message) -> any_pb2.Any:
    packed = any_pb2.Any()
    packed.Pack(message, deterministic=True)
    return packed
