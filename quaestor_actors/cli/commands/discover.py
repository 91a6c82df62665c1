"""`quaestor discover`: ask a balancer where a service is, as its clients do."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.server_options import add_server_options, normalize_address
from quaestor_actors.cli.shell_completion import complete_service_names
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.core.location import join_address
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.server_access import GrpcConnectionOptions
from quaestor_actors.operations.views.command_documents import DiscoverCommandDocument
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.listing import Column, OutputListing, Tier
from quaestor_actors.util.data_classes import dataclass

DISCOVERY_GRPC_SERVICE = "Quaestor.ServiceDiscovery.ServiceDiscoveryGrpc"

LocationKey = tuple[str, str, str, int]
"""Scope, service name, host and port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundLocation:
    service: str
    scope: str
    host: str
    port: int
    use_tls: bool | None
    """None if unknown. The balancer's answer does not say, but the registry of a local cluster does."""

    @property
    def address(self) -> str:
        return join_address(self.host, self.port)


@dataclass(frozen=True, slots=True, kw_only=True)
class DiscoveryQuery:
    service: str
    scope: str
    top: int | None
    """The number of best locations to return, or None for all locations in no particular order."""


_TLS_WORDS = {True: "yes", False: "no", None: "-"}

_COLUMNS: tuple[Column[FoundLocation], ...] = (
    Column(title="SERVICE", text=lambda one: one.service),
    Column(title="ADDRESS", text=lambda one: one.address),
    Column(title="TLS", text=lambda one: _TLS_WORDS[one.use_tls], tier=Tier.CONDENSED),
    Column(
        title="SCOPE",
        text=lambda one: one.scope or "-",
        tsv=lambda one: one.scope,
        tier=Tier.CONDENSED,
        has_content=lambda one: bool(one.scope),
    ),
)


def build_discover_listing(
    found: Sequence[FoundLocation],
    *,
    balancer: str,
    query: DiscoveryQuery,
    services: Collection[str] = (),
    unranked: int = 0,
) -> OutputListing[FoundLocation]:
    """The best locations keep the order of the answer. A list of all locations is sorted by address.

    `services` are those that the balancer knows, if the command can know them. `unranked` is the number of servers
    that it cannot rank, if it has returned none.
    """
    rows = sorted(found, key=lambda one: (one.host, one.port)) if query.top is None else list(found)
    scope = f" in the scope {query.scope!r}" if query.scope else ""
    if unranked:
        nothing = (
            f"no server for {query.service!r}{scope} reports its load, so the balancer at {balancer} ranks none; "
            f"without --top the command lists {unranked}"
        )
    else:
        nothing = (
            f"the balancer at {balancer} knows no server for {query.service!r}{scope}; "
            f"{_suggest_service(query.service, services)}"
        )
    document = build_document(
        DiscoverCommandDocument, query, balancer=balancer, is_ranked=query.top is not None, locations=rows
    )
    remarks = () if rows else (f"quaestor: {nothing}",)
    return OutputListing(columns=_COLUMNS, rows=rows, document=document, remarks=remarks)


def _suggest_service(service: str, services: Collection[str]) -> str:
    """Clients must spell the name in the same case as its servers."""
    # Only a wrong name needs this.
    from quaestor_actors.core.hosts.near_names import find_nearest_name

    by_short_name = {name.rpartition(".")[2]: name for name in services}
    near = find_nearest_name(service, services) or by_short_name.get(find_nearest_name(service, by_short_name) or "")
    if near is not None and near != service:
        return f"did you mean {near}?"
    return f"see `{format_advised_command('status')}` and `{format_advised_command('registry', 'list')}`"


@click.command
@click.argument("service", shell_complete=complete_service_names)
@click.option(
    "--top", type=click.IntRange(min=1), metavar="N", help="Show the N best locations, as a client would get them."
)
@click.option("--all", "wants_all", is_flag=True, help="Show all locations, sorted by address. This is the default.")
@click.option("--scope", default="", metavar="NAME", help="Scope of the service. Default: none.")
@click.option(
    "--address",
    callback=normalize_address,
    metavar="HOST:PORT",
    help="Address of the balancer. Default: the balancer of the running cluster.",
)
@cluster_option
@add_server_options
@add_output_options
def discover(
    *,
    service: str,
    top: int | None,
    wants_all: bool,
    scope: str,
    address: str | None,
    name: str | None,
    access: GrpcConnectionOptions,
    output: OutputOptions,
) -> int:
    """Ask the balancer where SERVICE is, and show the locations that clients get now.

    With --top the balancer ranks the locations and expects requests to them, as it does for any client. Without --top
    the command does not affect the balancer. The command exits with 5 if there is no location.

    Example: quaestor discover Worker --top 1
    """
    if top is not None and wants_all:
        raise click.UsageError("--top and --all exclude each other")
    if address is not None and name is not None:
        raise click.UsageError("--address names a balancer, and --cluster a running cluster: give only one of them")
    query = DiscoveryQuery(service=service, scope=scope, top=top)

    def build_listing() -> OutputListing[FoundLocation]:
        balancer, tls = (address, {}) if address is not None else _find_balancer(name)
        found = _fetch_locations(balancer, query, access, tls)
        unranked = [] if found or top is None else _fetch_locations(balancer, replace(query, top=None), access, tls)
        return build_discover_listing(
            found,
            balancer=balancer,
            query=query,
            services={name for place_scope, name, _, _ in tls if place_scope == scope},
            unranked=len(unranked),
        )

    return ExitCode.OK if output.show(build_listing).rows else ExitCode.CONFLICT


def _find_balancer(name: str | None) -> tuple[str, Mapping[LocationKey, bool]]:
    """Return the address of a running cluster's balancer, and for each location whether it uses TLS."""
    # Not needed with --address.
    from quaestor_actors.operations.queries.hosts import RunningCluster, find_running_cluster
    from quaestor_actors.operations.queries.registry import fetch_registry
    from quaestor_actors.transport.running_clusters import find_standalone_balancer

    try:
        cluster = find_running_cluster(name)
    except NotRunningError as error:
        raise NotRunningError(f"{error}, or name a balancer with --address HOST:PORT") from error
    tree = cluster.fetch_tree()
    if tree.balancer_address is None and name is None and (alone := find_standalone_balancer(cluster.directory)):
        cluster = RunningCluster(alone)
        tree = cluster.fetch_tree()
    if tree.balancer_address is None:
        raise OperationError(f"the cluster {tree.cluster!r} has no listening balancer; name one with --address")
    locations = [entry.location for entry in fetch_registry(cluster).entries]
    return tree.balancer_address, {
        (one.scope, one.service_name, one.host_name, one.port): one.use_tls for one in locations
    }


def _fetch_locations(
    address: str, query: DiscoveryQuery, access: GrpcConnectionOptions, tls: Mapping[LocationKey, bool]
) -> list[FoundLocation]:
    with access.open_channel(address) as channel:
        # This import comes after the channel is opened, which sets gRPC's environment variables.
        import grpc

        from quaestor_actors.operations.queries.grpc_failure import explain_rpc_error
        from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest
        from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

        stub = ServiceDiscoveryGrpcStub(channel)
        request = DiscoverServicesRequest(scope=query.scope, service_name=query.service, max_count=query.top or 0)
        ask = stub.DiscoverServices if query.top is None else stub.DiscoverTopServices
        try:
            response = ask(request, timeout=access.timeout_s)
        except grpc.RpcError as error:
            raise OperationError(
                explain_rpc_error(error, address=address, access=access, service=DISCOVERY_GRPC_SERVICE)
            ) from error
    return [
        FoundLocation(
            service=one.service_name,
            scope=one.scope,
            host=one.host_name,
            port=one.port,
            use_tls=tls.get((one.scope, one.service_name, one.host_name, one.port)),
        )
        for one in response.service_locations
    ]
