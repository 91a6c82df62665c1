"""`quaestor xds-bootstrap`: what gRPC's own clients, and Envoy, need to find the services."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable
from dataclasses import replace
from functools import partial, wraps
from pathlib import Path
from typing import Any

import click

from quaestor_actors.cli.options import cluster_option, config_option, host_option
from quaestor_actors.cli.server_options import parsed_address
from quaestor_actors.core.hosts.near_names import listed
from quaestor_actors.core.location import ClientTls, join_address
from quaestor_actors.core.spec import BalancerSpec, ClusterSpec, XdsSpec
from quaestor_actors.core.xds.bootstrap import (
    agents_with_tls,
    authorities_of_services,
    control_plane,
    grpc_bootstrap,
    join_servers,
)
from quaestor_actors.errors import ConfigError, ConfigFault
from quaestor_actors.operations.queries.configuration import Reader, Reading, as_launched, read_leading
from quaestor_actors.operations.views.envoy_bootstrap import envoy_bootstrap
from quaestor_actors.util.paths import absolute

XDS = "xds: {port: 18000}"


def _absolute(_context: click.Context, _parameter: click.Parameter, name: str | None) -> str | None:
    """Return the absolute path of a file, whose links may be pointed at a renewed one later."""
    return None if name is None else absolute(name)


def _client_files(command: Callable[..., Any]) -> Callable[..., Any]:
    """Give the verb the options for files on the client's machine; it gets them as the argument `tls`."""

    @wraps(command)
    def with_files(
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

    file = partial(click.option, callback=_absolute, type=click.Path(), metavar="FILE")
    authorities = file("--ca-certificate", help="PEM file with the CA certificates that the client trusts.")
    certificate = file("--client-certificate", help="PEM file with the client certificate.")
    key = file("--client-key", help="PEM file with the client's private key. Default: the certificate file.")
    return authorities(certificate(key(with_files)))


@click.command("xds-bootstrap")
@click.option(
    "--address",
    "addresses",
    multiple=True,
    metavar="HOST[:PORT]",
    help="Address at which the client reaches the balancer. Repeat it for several balancers, nearest first.",
)
@_client_files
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
    help="Print JSON for gRPC for Java, which cannot read the list that joins several balancers.",
)
@config_option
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
    read = partial(as_launched, partial(read_leading, host=host), cluster=name)
    reading = Reader(read, config_directory).result(may_lack=True)
    balancer, spec = _with_xds(reading)
    if balancer.enforce_mutual_tls and tls.client_certificate is None:
        raise click.UsageError("the balancer asks clients for a certificate: name it with --client-certificate")
    _say_what_services_need(reading.spec, tls)
    plane = control_plane(reading.spec, balancer, spec, system_roots=_system_roots, own=tls)
    servers = tuple(_server(each, spec.port) for each in addresses) or plane.servers
    plane = replace(plane, servers=servers, node=node or socket.gethostname())
    if is_for_envoy:
        # Only this form needs the library.
        import yaml

        click.echo(yaml.safe_dump(envoy_bootstrap(plane), sort_keys=False), nl=False)
        return
    if len(servers) > 1 and (is_for_java or join_servers(plane) is None):
        _say(
            "a running client stays with the balancer that it has reached first; to let it change, "
            "give all balancers one DNS name, and name that with --address"
        )
    click.echo(json.dumps(grpc_bootstrap(plane, joins_servers=not is_for_java), indent=2))


def _say_what_services_need(spec: ClusterSpec, own: ClientTls) -> None:
    """Name, on standard error, what clients of services with TLS lack."""
    asking = [agent.agent_type for agent in agents_with_tls(spec) if agent.tls.client_certificate is not None]
    if asking and own.client_certificate is None:
        _say(f"{listed(asking)} may ask clients for a certificate: name it with --client-certificate")
    files = [file or "the system's" for file in authorities_of_services(spec)]
    if len(files) > 1 and own.ca_certificate_file is None:
        _say(f"services have certificates of {listed(files)}: put all into one file, and name it with --ca-certificate")


def _say(text: str) -> None:
    click.echo(f"quaestor: {text}", err=True)


def _system_roots() -> str | None:
    # This module imports gRPC, which takes long.
    from quaestor_actors.adapters.connections.tls import system_roots

    return system_roots()


def _with_xds(reading: Reading) -> tuple[BalancerSpec, XdsSpec]:
    """Return the specifications of the balancer and of its control plane.

    Raises:
        ConfigError: the configuration lacks one of them.
    """
    balancer = reading.spec.balancer
    if balancer is not None and balancer.xds is not None:
        return balancer, balancer.xds
    if reading.lacking is not None:
        # This machine may lack the library for the key.
        raise reading.lacking
    path, what = "loadBalancerConfig.xds", f"missing; add `{XDS}` to loadBalancerConfig"
    if balancer is None:
        path, what = "agents", f"no LoadBalancer runs on this host; add it, and `{XDS}` to loadBalancerConfig"
    raise ConfigError((ConfigFault(file=str(reading.loaded[-1]), line=0, column=0, path=path, message=what),))


def _server(text: str, port: int) -> str:
    """Return the address of a control plane that somebody has typed, with its port if that is left out."""
    has_port = text.rpartition(":")[2].isdigit()
    return join_address(*parsed_address(text if has_port else f"{text}:{port}"))
