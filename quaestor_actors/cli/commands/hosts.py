"""`quaestor hosts`: show the hosts of a running cluster, as this host knows them."""

from __future__ import annotations

from dataclasses import replace

import click

from quaestor_actors.cli.commands.host_drain import drain, rebalance, undrain
from quaestor_actors.cli.commands.joining import admit, remove
from quaestor_actors.cli.commands.rotate_cookie import rotate_cookie
from quaestor_actors.cli.options import cluster_option, pass_cluster_to_subcommand
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.reports.hosts import fetch_hosts_listing
from quaestor_actors.operations.views.hosts import HostRow
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.problems import wrap_text


@click.group(invoke_without_command=True, subcommand_metavar="[COMMAND]")
@cluster_option
@add_output_options
def hosts(name: str | None, output: OutputOptions) -> None:
    """Show the hosts of a running cluster: their state, since when, how many members serve, and the coordinator.

    A host is `here` (this host), `joined`, `awaited` or `lost`. An awaited host has been silent since this host started
    to listen.

    Example: quaestor hosts -w
    """
    pass_cluster_to_subcommand(name)
    if click.get_current_context().invoked_subcommand is None:
        output.print_or_watch_listing(lambda: _build_listing(name, output.measure_screen().width))


def _build_listing(name: str | None, width: int | None) -> OutputListing[HostRow]:
    listing = fetch_hosts_listing(find_running_cluster(name))
    return replace(
        listing, header_lines=tuple(line for each in listing.header_lines for line in wrap_text(each, width))
    )


hosts.add_command(drain)
hosts.add_command(undrain)
hosts.add_command(rebalance)
hosts.add_command(admit)
hosts.add_command(remove)
hosts.add_command(rotate_cookie)
