"""Builds the xDS bootstrap configuration, with which a gRPC client finds the control plane."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from dataclasses import field, replace
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NotRequired, TypedDict

from quaestor_actors.core.location import ClientTls, join_address, split_address
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec, BalancerSpec, ClusterSpec, XdsSpec
from quaestor_actors.core.xds.names import CERTIFICATE_PROVIDER_NAME
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:

    class _ChannelCredentials(TypedDict):
        type: str
        config: NotRequired[dict[str, str]]

    class _Server(TypedDict):
        server_uri: str
        channel_creds: list[_ChannelCredentials]
        server_features: list[str]
        SERVER_URI: NotRequired[str]

    class _XdsNode(TypedDict):
        id: str
        cluster: str
        locality: dict[str, str]

    class _CertificateProvider(TypedDict):
        plugin_name: str
        config: dict[str, str]

    class GrpcBootstrap(TypedDict):
        """The xDS bootstrap configuration of a gRPC client, with the fields that quaestor writes."""

        xds_servers: list[_Server]
        node: _XdsNode
        certificate_providers: NotRequired[dict[str, _CertificateProvider]]


BOOTSTRAP_VARIABLE: Final = "GRPC_XDS_BOOTSTRAP_CONFIG"
"""gRPC expects the bootstrap there, as JSON."""
BOOTSTRAP_FILE_VARIABLE: Final = "GRPC_XDS_BOOTSTRAP"
"""It names a file with the bootstrap, and takes precedence over the other variable."""

_WILDCARD_ADDRESSES = frozenset({"0.0.0.0", "::"})  # noqa: S104 - nothing is bound
_IPV4 = 4
_REFRESH_INTERVAL = "600s"
"""So often, clients reload their certificates. Node.js fails without a value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlPlaneTarget:
    """How a client connects to the control plane. All files are on the client's machine."""

    servers: tuple[str, ...]
    """`HOST:PORT` of each balancer, the nearest first. A client uses the first one that it reaches."""
    has_tls: bool = False
    tls: ClientTls = field(default_factory=ClientTls)
    """For connections to the balancers."""
    service_tls: ClientTls = field(default_factory=ClientTls)
    cluster: str
    node: str = ""
    """The client's xDS node ID, which `quaestor xds` shows.

    In a target that all members of a host share, this is only a suffix such as `@a3`, and `build_bootstrap_variable`
    puts each member's name before it.
    """


def build_control_plane_target(
    spec: ClusterSpec,
    balancer: BalancerSpec,
    xds: XdsSpec,
    *,
    system_roots: Callable[[], str | None],
    own: ClientTls | None = None,
) -> ControlPlaneTarget:
    """Return the addresses and TLS settings with which clients on this host reach the xDS control plane.

    `system_roots` returns the file with the CAs that the system trusts. `own` are the files that the client has.
    Without them, it has only the CAs that the specification names.
    """
    own = ClientTls() if own is None else own
    named = own.ca_certificate_file or next(iter(list_service_ca_files(spec)), balancer.ca_certificate_file)
    if named is None and any(list_tls_agents(spec)):
        # gRPC needs the name of a file for services, though not for the control plane.
        named = system_roots()
    return ControlPlaneTarget(
        servers=list_balancer_addresses(spec, balancer, xds.port),
        has_tls=balancer.certificate is not None,
        tls=replace(own, ca_certificate_file=own.ca_certificate_file or balancer.ca_certificate_file),
        service_tls=replace(own, ca_certificate_file=named),
        cluster=spec.name,
    )


def list_tls_agents(spec: ClusterSpec) -> Iterable[AgentSpec]:
    """Return the agents whose services clients reach by TLS."""
    balanced = () if spec.balancer is None else spec.balancer.agents
    agents = (*spec.agents, *spec.static_agents, *balanced)
    return [agent for agent in agents if agent.use_tls and agent.agent_type != KEY_VALUE_STORE]


def list_service_ca_files(spec: ClusterSpec) -> list[str | None]:
    """Return the CA files of the services that use TLS, with None for the CAs that the system trusts."""
    return list(dict.fromkeys(agent.tls.ca_certificate_file for agent in list_tls_agents(spec)))


def list_balancer_addresses(spec: ClusterSpec, balancer: BalancerSpec, port: int) -> tuple[str, ...]:
    """Return the addresses of a cluster's balancers with this port, beginning with the one on this host."""
    name = balancer.host_name
    is_everywhere = name in _WILDCARD_ADDRESSES
    own = next((host for host in spec.hosts if host.name == spec.host), None)
    if own is None or not (is_everywhere or name == own.address):
        return (join_address("localhost" if is_everywhere else name, port),)
    with_balancer = next((agent.hosts for agent in spec.agents if agent.is_builtin_balancer), ())
    others = [host for host in spec.hosts if host is not own and (not with_balancer or host.name in with_balancer)]
    return tuple(join_address(host.address, port) for host in (own, *others))


def format_multi_address_target(plane: ControlPlaneTarget) -> str | None:
    """Return one gRPC target that lists the addresses of all balancers, or None if gRPC cannot express it.

    This lets a client fail over. A running gRPC client never switches to another server entry of its bootstrap
    configuration, but it does try all addresses within one entry.
    """
    if plane.has_tls:
        # The client would expect a certificate for the whole list.
        return None
    try:
        servers = [(ip_address(host), port) for host, port in map(split_address, plane.servers)]
    except ValueError:
        return None
    if all(address.version == _IPV4 for address, _ in servers):
        return f"ipv4:{','.join(plane.servers)}"
    mapped = ((f"::ffff:{address}" if address.version == _IPV4 else str(address), port) for address, port in servers)
    return f"ipv6:{','.join(join_address(*each) for each in mapped)}"


def build_grpc_bootstrap(plane: ControlPlaneTarget, *, joins_servers: bool = False) -> GrpcBootstrap:
    """Return the xDS bootstrap configuration of a gRPC client.

    The format is in https://github.com/grpc/grpc/blob/master/doc/grpc_xds_bootstrap_format.md.

    With `joins_servers`, the first entry is that of `format_multi_address_target`, which Java cannot read.
    """
    credentials: _ChannelCredentials = {"type": "insecure"}
    if plane.has_tls:
        credentials = {"type": "tls", "config": _list_files(plane.tls)}
    of_services = _list_files(plane.service_tls)
    provider: _CertificateProvider = {
        "plugin_name": "file_watcher",
        "config": {**of_services, "refresh_interval": _REFRESH_INTERVAL},
    }
    # Clients of before 2022 need the feature.
    servers: list[_Server] = [
        {"server_uri": server, "channel_creds": [credentials], "server_features": ["xds_v3"]}
        for server in plane.servers
    ]
    if joins_servers and len(servers) > 1 and (joined := format_multi_address_target(plane)) is not None:
        # Go cannot read the list either. But it alone ignores the case of keys, and takes the later one.
        servers[0] |= {"server_uri": joined, "SERVER_URI": plane.servers[0]}
    bootstrap: GrpcBootstrap = {
        "xds_servers": servers,
        # Node.js fails without a locality, and is content with an empty one.
        "node": {"id": plane.node, "cluster": plane.cluster, "locality": {}},
    }
    if of_services:
        bootstrap["certificate_providers"] = {CERTIFICATE_PROVIDER_NAME: provider}
    return bootstrap


def build_bootstrap_variable(plane: ControlPlaneTarget, member: str) -> dict[str, str]:
    """Return the environment variable with which a member's gRPC clients, in any language, find the control plane."""
    bootstrap = build_grpc_bootstrap(replace(plane, node=f"{member}{plane.node}"))
    return {BOOTSTRAP_VARIABLE: json.dumps(bootstrap, separators=(",", ":"))}


def _list_files(tls: ClientTls) -> dict[str, str]:
    files = {
        "ca_certificate_file": tls.ca_certificate_file,
        "certificate_file": tls.client_certificate,
        "private_key_file": tls.client_private_key_file,
    }
    return {name: file for name, file in files.items() if file is not None}
