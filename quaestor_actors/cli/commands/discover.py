"""`quaestor discover`: ask a balancer where a service is, as its clients do."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.server_options import address_of, server_options
from quaestor_actors.cli.shell_completion import service_names
from quaestor_actors.cli.terminal.output_options import Output, output_options
from quaestor_actors.core.location import join_address
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.server_access import Access
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Column, ShownList, Tier

GRPC_SERVICE = "Quaestor.ServiceDiscovery.ServiceDiscoveryGrpc"

Place = tuple[str, str, str, int]
"""Scope, service, host and port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundLocation:
    """One location of a service."""

    service: str
    scope: str
    host: str
    port: int
    use_tls: bool | None
    """None: not known, as the balancer's answer does not have it."""

    @property
    def address(self) -> str:
        """`HOST:PORT`."""
        return join_address(self.host, self.port)


@dataclass(frozen=True, slots=True, kw_only=True)
class DiscoveryQuestion:
    """The question to the balancer."""

    service: str
    scope: str
    top: int | None
    """How many of the best locations; None: all locations, in no order."""


_TLS_WORDS = {True: "yes", False: "no", None: "-"}

_COLUMNS: tuple[Column[FoundLocation], ...] = (
    Column(title="SERVICE", text=lambda one: one.service),
    Column(title="ADDRESS", text=lambda one: one.address),
    Column(title="TLS", text=lambda one: _TLS_WORDS[one.use_tls], tier=Tier.CONDENSED),
    Column(
        title="SCOPE",
        text=lambda one: one.scope or "-",
        exact=lambda one: one.scope,
        tier=Tier.CONDENSED,
        is_telling=lambda one: bool(one.scope),
    ),
)


def discover_listing(
    found: Sequence[FoundLocation],
    *,
    balancer: str,
    question: DiscoveryQuestion,
    services: Collection[str] = (),
    unranked: int = 0,
) -> ShownList[FoundLocation]:
    """Return the locations: the best ones in the order of the answer, all of them by address.

    Args:
        found: the answer of the balancer.
        balancer: its address.
        question: to the balancer.
        services: that it knows, if the command can know them.
        unranked: the number of servers that it cannot rank, if it has returned none.
    """
    rows = sorted(found, key=lambda one: (one.host, one.port)) if question.top is None else list(found)
    locations = [
        {"service": one.service, "scope": one.scope, "host": one.host, "port": one.port, "use_tls": one.use_tls}
        for one in rows
    ]
    scope = f" in the scope {question.scope!r}" if question.scope else ""
    if unranked:
        nothing = (
            f"no server for {question.service!r}{scope} reports its load, so the balancer at {balancer} ranks none; "
            f"without --top the command lists {unranked}"
        )
    else:
        nothing = (
            f"the balancer at {balancer} knows no server for {question.service!r}{scope}; "
            f"{_instead_of(question.service, services)}"
        )
    return ShownList(
        columns=_COLUMNS,
        rows=rows,
        document={
            "schemaVersion": SCHEMA_VERSION,
            "balancer": balancer,
            "service": question.service,
            "scope": question.scope,
            "is_ranked": question.top is not None,
            "locations": locations,
        },
        notes=() if rows else (f"quaestor: {nothing}",),
    )


def _instead_of(service: str, services: Collection[str]) -> str:
    """Return what to do about a service without servers. Clients must spell it in the same case as its servers."""
    # Only a wrong name needs this.
    from quaestor_actors.core.hosts.near_names import nearest

    by_short_name = {name.rpartition(".")[2]: name for name in services}
    near = nearest(service, services) or by_short_name.get(nearest(service, by_short_name) or "")
    if near is not None and near != service:
        return f"did you mean {near}?"
    return f"see `{quaestor('status')}` and `{quaestor('registry', 'list')}`"


@click.command
@click.argument("service", shell_complete=service_names)
@click.option(
    "--top", type=click.IntRange(min=1), metavar="N", help="Show the N best locations, as a client would get them."
)
@click.option("--all", "wants_all", is_flag=True, help="Show all locations, sorted by address. This is the default.")
@click.option("--scope", default="", metavar="NAME", help="Scope of the service. Default: none.")
@click.option(
    "--address",
    callback=address_of,
    metavar="HOST:PORT",
    help="Address of the balancer. Default: the balancer of the running cluster.",
)
@cluster_option
@server_options
@output_options
def discover(
    *,
    service: str,
    top: int | None,
    wants_all: bool,
    scope: str,
    address: str | None,
    name: str | None,
    access: Access,
    output: Output,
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
    question = DiscoveryQuestion(service=service, scope=scope, top=top)

    def look() -> ShownList[FoundLocation]:
        balancer, with_tls = (address, {}) if address is not None else _of_running_cluster(name)
        found = ask_balancer(balancer, question, access, with_tls)
        unranked = [] if found or top is None else ask_balancer(balancer, replace(question, top=None), access, with_tls)
        return discover_listing(
            found,
            balancer=balancer,
            question=question,
            services={name for place_scope, name, _, _ in with_tls if place_scope == scope},
            unranked=len(unranked),
        )

    return ExitCode.OK if output.show(look).rows else ExitCode.CONFLICT


def _of_running_cluster(name: str | None) -> tuple[str, Mapping[Place, bool]]:
    """Return the address of a running cluster's balancer, and for each location whether it uses TLS."""
    # Not needed with --address.
    from quaestor_actors.operations.queries.hosts import fetch_here_in, running_cluster
    from quaestor_actors.operations.queries.registry import ask_contents
    from quaestor_actors.transport.running_clusters import balancer_beside

    try:
        directory = running_cluster(name)
    except NotRunningError as error:
        raise NotRunningError(f"{error}, or name a balancer with --address HOST:PORT") from error
    tree = fetch_here_in(directory).tree
    if tree.balancer_address is None and name is None and (alone := balancer_beside(directory)) is not None:
        directory, tree = alone, fetch_here_in(alone).tree
    if tree.balancer_address is None:
        raise OperationError(f"the cluster {tree.cluster!r} has no listening balancer; name one with --address")
    locations = [entry.location for entry in ask_contents(directory).entries]
    return tree.balancer_address, {
        (one.scope, one.service_name, one.host_name, one.port): one.use_tls for one in locations
    }


def ask_balancer(
    address: str, question: DiscoveryQuestion, access: Access, with_tls: Mapping[Place, bool]
) -> list[FoundLocation]:
    """Return the locations from a balancer's answer.

    Raises:
        OperationError: the balancer does not answer.
    """
    with access.channel(address) as channel:
        # After the channel, which sets gRPC's environment variables.
        import grpc

        from quaestor_actors.operations.queries.grpc_failure import failure
        from quaestor_actors.rpc.service_discovery_pb2 import DiscoverServicesRequest
        from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

        stub = ServiceDiscoveryGrpcStub(channel)
        request = DiscoverServicesRequest(
            scope=question.scope, service_name=question.service, max_count=question.top or 0
        )
        ask = stub.DiscoverServices if question.top is None else stub.DiscoverTopServices
        try:
            response = ask(request, timeout=access.timeout_s)
        except grpc.RpcError as error:
            raise OperationError(failure(error, address=address, access=access, service=GRPC_SERVICE)) from error
    return [
        FoundLocation(
            service=one.service_name,
            scope=one.scope,
            host=one.host_name,
            port=one.port,
            use_tls=with_tls.get((one.scope, one.service_name, one.host_name, one.port)),
        )
        for one in response.service_locations
    ]
