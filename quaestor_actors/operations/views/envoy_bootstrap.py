"""Builds the bootstrap configuration that connects Envoy to the balancers' xDS control plane.

The result is typed as plain JSON, because Envoy defines its structure and quaestor never reads it.
"""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING

from quaestor_actors.core.location import ClientTls, split_address
from quaestor_actors.core.xds.bootstrap import ControlPlaneTarget
from quaestor_actors.core.xds.names import CA_SECRET_NAME, CERTIFICATE_PROVIDER_NAME

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import Json, JsonObject

PLANE_CLUSTER = "quaestor"
"""The name of the Envoy cluster that points to the xDS control plane."""


def build_envoy_bootstrap(plane: ControlPlaneTarget) -> JsonObject:
    """Return the Envoy bootstrap configuration for fetching clusters by xDS and reporting load."""
    source: JsonObject = {"resource_api_version": "V3", "ads": {}}
    # By default Envoy waits up to 30 s before it checks whether a balancer is back.
    retry_policy = {"retry_back_off": {"base_interval": "0.1s", "max_interval": "2s"}}
    services: JsonObject = {
        "transport_api_version": "V3",
        "grpc_services": [{"envoy_grpc": {"cluster_name": PLANE_CLUSTER, "retry_policy": retry_policy}}],
    }
    options = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
    return {
        "node": {"id": plane.node, "cluster": plane.cluster},
        "dynamic_resources": {"ads_config": {"api_type": "DELTA_GRPC", **services}, "cds_config": source},
        # A copy, because YAML would write an alias for the same object.
        "cluster_manager": {"load_stats_config": {"api_type": "GRPC", **deepcopy(services)}},
        "static_resources": {
            "secrets": _build_secrets(plane.service_tls),
            "clusters": [
                {
                    "name": PLANE_CLUSTER,
                    "type": "STRICT_DNS",
                    # Otherwise only IPv6 is tried for a name that has both IPv4 and IPv6 addresses.
                    "dns_lookup_family": "ALL",
                    "connect_timeout": "1s",
                    "typed_extension_protocol_options": {
                        options: {
                            "@type": f"type.googleapis.com/{options}",
                            "explicit_http_config": {
                                "http2_protocol_options": {
                                    # A machine that vanishes closes no connection.
                                    "connection_keepalive": {"interval": "5s", "timeout": "2s"}
                                }
                            },
                        }
                    },
                    **_build_transport(plane),
                    **_build_health_checks(plane),
                    "load_assignment": {
                        "cluster_name": PLANE_CLUSTER,
                        "endpoints": [
                            {
                                "priority": number,
                                "lb_endpoints": [{"endpoint": {"address": _build_address(server)}}],
                            }
                            for number, server in enumerate(plane.servers)
                        ],
                    },
                }
            ],
        },
    }


def _build_address(server: str) -> JsonObject:
    host, port = split_address(server)
    return {"socket_address": {"address": host, "port_value": port}}


def _build_health_checks(plane: ControlPlaneTarget) -> JsonObject:
    # Envoy leaves the first server only if it knows that it is down.
    if len(plane.servers) == 1:
        return {}
    times: JsonObject = {"timeout": "1s", "interval": "2s", "unhealthy_threshold": 1, "healthy_threshold": 1}
    return {"health_checks": [{**times, "tcp_health_check": {}}]}


def _build_secrets(tls: ClientTls) -> list[JsonObject]:
    """Return Envoy's static secrets for TLS services, under the names that the xDS clusters refer to."""
    secrets: list[JsonObject] = [{"name": CA_SECRET_NAME, "validation_context": _build_trust(tls)}]
    if tls.client_certificate is not None:
        secrets.append({"name": CERTIFICATE_PROVIDER_NAME, "tls_certificate": _build_certificate(tls)})
    return secrets


def _build_transport(plane: ControlPlaneTarget) -> JsonObject:
    if not plane.has_tls:
        return {}
    kind = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext"
    context: dict[str, Json] = {"validation_context": _build_trust(plane.tls)}
    if plane.tls.client_certificate is not None:
        context["tls_certificates"] = [_build_certificate(plane.tls)]
    return {
        "transport_socket": {
            "name": "envoy.transport_sockets.tls",
            "typed_config": {
                "@type": f"type.googleapis.com/{kind}",
                "common_tls_context": context,
                # The certificate must be for the server's own name.
                "auto_host_sni": True,
                "auto_sni_san_validation": True,
            },
        }
    }


def _build_trust(tls: ClientTls) -> JsonObject:
    if tls.ca_certificate_file is None:
        return {"system_root_certs": {}}
    return {"trusted_ca": {"filename": tls.ca_certificate_file}}


def _build_certificate(tls: ClientTls) -> JsonObject:
    return {
        "certificate_chain": {"filename": tls.client_certificate},
        "private_key": {"filename": tls.client_private_key_file},
    }
