"""`quaestor calls`: show single calls of the services that have a queue."""

from __future__ import annotations

import math
import os
import time
from dataclasses import replace
from typing import Any, NoReturn

import click

from quaestor_actors.cli.options import SecondsParamType, add_period_options, cluster_option, declare_lines_option
from quaestor_actors.cli.shell_completion import complete_service_names
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_static_output_options
from quaestor_actors.core.call_query import RESULT_WORDS, CallQuery
from quaestor_actors.operations.periods import Period
from quaestor_actors.operations.queries.calls import DEFAULT_CALL_COUNT, MAX_CALLS, AllHostsCallReader
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.records import HOSTS_POLL_INTERVAL_S, explain_choice, find_log_directory
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.calls import HostCall, build_calls_listing
from quaestor_actors.operations.views.listing import OutputFormat, render_listing
from quaestor_actors.transport.running_clusters import find_cluster_if_running


@click.command()
@click.argument("services", nargs=-1, metavar="[SERVICE]...", shell_complete=complete_service_names)
@click.option("--id", default="", metavar="ID", help="Show only the calls with this id.")
@click.option("--caller", default="", metavar="TEXT", help="Show only the calls whose caller contains this text.")
@click.option(
    "--result",
    "results",
    multiple=True,
    type=click.Choice(RESULT_WORDS),
    metavar="WORD",
    help=f"Show only the calls with this state or result: {', '.join(RESULT_WORDS)}. Can be repeated.",
)
@click.option(
    "--min-duration",
    "min_duration_s",
    type=SecondsParamType(min=0),
    default=0.0,
    metavar="S",
    help="Show only the calls whose wait and work add up to at least S seconds.",
)
@click.option("--slowest", "wants_slowest", is_flag=True, help="Show the slowest ended calls instead of the newest.")
@click.option("-f", "--follow", "is_followed", is_flag=True, help="Keep showing calls as they end, until Ctrl+C.")
@add_period_options
@declare_lines_option(
    help=f"Show at most N ended calls, and N others. Default: {DEFAULT_CALL_COUNT}, or {MAX_CALLS} with --since or "
    "--until.",
)
@cluster_option
@click.option("--json", "is_json", is_flag=True, help="The same as -o json.")
@add_static_output_options
def calls(
    name: str | None,
    output: OutputOptions,
    *,
    period: Period,
    count: int | None,
    is_followed: bool,
    is_json: bool,
    **filters: Any,
) -> None:
    """Show the ended, running and waiting calls of all hosts.

    Only the calls of a service with a queue are recorded. WAIT and WORK are in seconds.

    Example: quaestor calls Tiles --result failed --since 10m
    """
    if is_json:
        output = replace(output, output_format=OutputFormat.JSON)
    if count is None:
        count = MAX_CALLS if period else DEFAULT_CALL_COUNT
    query = CallQuery(count=count, since=period.since or 0.0, until=period.until or math.inf, **filters)
    running = find_cluster_if_running(os.environ, name)
    directory = running or find_log_directory(name)
    if running is None and name is None and (choice := explain_choice(directory)):
        emit_remark(choice)
    reader = AllHostsCallReader(directory.name, None if running is None else RunningCluster(running), query)
    if is_followed:
        _follow_calls(reader, directory.name, output)
    output.show(lambda: build_calls_listing(reader.read(), cluster=directory.name, is_by_id=bool(query.id)))


def _follow_calls(reader: AllHostsCallReader, cluster: str, output: OutputOptions) -> NoReturn:
    form, shown = output.output_format, list[HostCall]()
    while True:
        found, screen = reader.read(), output.measure_screen()
        if form in {OutputFormat.JSON, OutputFormat.YAML}:
            for each in found:
                click.echo(render_listing(build_calls_listing([each], cluster=cluster), form, is_compact=True))
        elif found:
            # The last rows are laid out again, so that the new ones get the same columns.
            listing = build_calls_listing([*shown, *found], cluster=cluster)
            lines = render_listing(listing, form, width=screen.width, has_colours=screen.has_colours).split("\n")
            click.echo("\n".join(lines[-len(found) :] if shown else lines), color=screen.has_colours)
            shown = [*shown, *found][-DEFAULT_CALL_COUNT:]
        time.sleep(HOSTS_POLL_INTERVAL_S)
