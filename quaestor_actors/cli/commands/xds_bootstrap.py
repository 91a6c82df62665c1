"""`quaestor xds-bootstrap`: print the bootstrap file that gRPC clients and Envoy need to find services by xDS."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable
from dataclasses import replace
from functools import partial, wraps
from pathlib import Path
from typing import Any

import click

from quaestor_actors.cli.options import cluster_option, config_directory_option, host_option
from quaestor_actors.cli.server_options import parse_address
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.spec import BalancerSpec, ClusterSpec, XdsSpec
from quaestor_actors.core.xds.bootstrap import (
    build_control_plane_target,
    build_grpc_bootstrap,
    format_multi_address_target,
    list_service_ca_files,
    list_tls_agents,
)
from quaestor_actors.errors import ConfigError, ConfigFault
from quaestor_actors.operations.queries.configuration import ConfigurationReadResult, read_for_command
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.envoy_bootstrap import build_envoy_bootstrap
from quaestor_actors.util.paths import make_absolute

XDS_CONFIG_EXAMPLE = "xds: {port: 18000}"


def _parse_path(_context: click.Context, _parameter: click.Parameter, name: str | None) -> str | None:
    """Make a file option's path absolute without resolving links, which may later point at a renewed file."""
    return None if name is None else make_absolute(name)


def _add_tls_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options for TLS files on the client's machine; the command gets them as `tls`."""

    @wraps(command)
    def with_client_tls(
        *, ca_certificate: str | None, client_certificate: str | None, client_key: str | None, **others: Any
    ) -> Any:
        if client_key is not None and client_certificate is None:
            raise click.UsageError("--client-key needs a --client-certificate")
        tls = ClientTls(
            ca_certificate_file=ca_certificate,
            client_certificate=client_certificate,
            # gRPC needs both names, also for a file that holds both.
            client_private_key_file=client_key or client_certificate,
        )
        return command(tls=tls, **others)

    file = partial(click.option, callback=_parse_path, type=click.Path(), metavar="FILE")
    ca_option = file("--ca-certificate", help="PEM file with the CA certificates that the client trusts.")
    certificate = file("--client-certificate", help="PEM file with the client certificate.")
    key = file("--client-key", help="PEM file with the client's private key. Default: the certificate file.")
    return ca_option(certificate(key(with_client_tls)))


@click.command("xds-bootstrap")
@click.option(
    "--address",
    "addresses",
    multiple=True,
    metavar="HOST[:PORT]",
    help="Address at which the client reaches the balancer. Repeat it for several balancers, nearest first.",
)
@_add_tls_options
@click.option("--node", metavar="NAME", help="Name of the client in `quaestor xds`. Default: this machine's name.")
@click.option(
    "--envoy",
    "is_for_envoy",
    is_flag=True,
    help="Print YAML for Envoy. Envoy then gets its clusters from the balancer.",
)
@click.option(
    "--java",
    "is_for_java",
    is_flag=True,
    help="Print JSON for gRPC's Java client, which needs another format for several balancers.",
)
@config_directory_option
@host_option
@cluster_option
def xds_bootstrap(
    *,
    addresses: tuple[str, ...],
    tls: ClientTls,
    node: str | None,
    is_for_envoy: bool,
    is_for_java: bool,
    config_directory: Path | None,
    host: str | None,
    name: str | None,
) -> None:
    """Print the bootstrap that gRPC clients need to find services by xDS, as in `xds:///Greeter`.

    Put it in the client's GRPC_XDS_BOOTSTRAP_CONFIG variable, or in a file that GRPC_XDS_BOOTSTRAP names. The command
    reads the configuration, and needs no running cluster.

    Each FILE is a path on the client's machine. Without --ca-certificate, the client trusts the CA certificates in the
    configuration. If there are none, it trusts those of its system.

    Example: quaestor xds-bootstrap --address balancer.example.com > bootstrap.json
    """
    if is_for_envoy and is_for_java:
        raise click.UsageError("--envoy and --java exclude each other")
    reading = read_for_command(config_directory, host=host, cluster=name, allow_missing=True)
    balancer, spec = _require_xds(reading)
    if balancer.enforce_mutual_tls and tls.client_certificate is None:
        raise click.UsageError("the balancer asks clients for a certificate: name it with --client-certificate")
    _warn_of_tls(reading.spec, tls)
    plane = build_control_plane_target(reading.spec, balancer, spec, system_roots=_find_system_roots, own=tls)
    servers = tuple(_parse_server(each, spec.port) for each in addresses) or plane.servers
    plane = replace(plane, servers=servers, node=node or socket.gethostname())
    if is_for_envoy:
        # Only this form needs the library.
        import yaml

        click.echo(yaml.safe_dump(build_envoy_bootstrap(plane), sort_keys=False), nl=False)
        return
    if len(servers) > 1 and (is_for_java or format_multi_address_target(plane) is None):
        emit_remark(
            "a running client stays with the balancer that it has reached first; to let it change, "
            "give all balancers one DNS name, and name that with --address"
        )
    click.echo(json.dumps(build_grpc_bootstrap(plane, joins_servers=not is_for_java), indent=2))


def _warn_of_tls(spec: ClusterSpec, own: ClientTls) -> None:
    """Warn if the bootstrap has no client certificate or CA file that the services' clients will need."""
    mutual_tls_agents = [
        agent.agent_type for agent in list_tls_agents(spec) if agent.tls.client_certificate is not None
    ]
    if mutual_tls_agents and own.client_certificate is None:
        emit_remark(
            f"{format_name_list(mutual_tls_agents)} may ask clients for a certificate: "
            "name it with --client-certificate"
        )
    files = [file or "the system's" for file in list_service_ca_files(spec)]
    if len(files) > 1 and own.ca_certificate_file is None:
        emit_remark(
            f"services have certificates of {format_name_list(files)}: put all into one file, "
            "and name it with --ca-certificate"
        )


def _find_system_roots() -> str | None:
    # This module imports gRPC, which takes long.
    from quaestor_actors.adapters.connections.tls import find_system_roots

    return find_system_roots()


def _require_xds(reading: ConfigurationReadResult) -> tuple[BalancerSpec, XdsSpec]:
    balancer = reading.spec.balancer
    if balancer is not None and balancer.xds is not None:
        return balancer, balancer.xds
    if reading.prerequisite_error is not None:
        # This machine may lack the library for the key.
        raise reading.prerequisite_error
    path, what = "loadBalancerConfig.xds", f"missing; add `{XDS_CONFIG_EXAMPLE}` to loadBalancerConfig"
    if balancer is None:
        path, what = (
            "agents",
            f"no LoadBalancer runs on this host; add it, and `{XDS_CONFIG_EXAMPLE}` to loadBalancerConfig",
        )
    raise ConfigError(
        (ConfigFault(file=str(reading.loaded_file_paths[-1]), line=0, column=0, path=path, message=what),)
    )


def _parse_server(text: str, port: int) -> str:
    """Return the control plane's address as the user typed it, with the default port if it has none."""
    has_port = text.rpartition(":")[2].isdigit()
    return join_address(*parse_address(text if has_port else f"{text}:{port}"))
