"""`quaestor events`: show a cluster's events from the supervisors' files, even if it is not running."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NoReturn

import click

from quaestor_actors.cli.options import add_period_options, cluster_option, declare_lines_option
from quaestor_actors.cli.shell_completion import complete_all_selector_names
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_static_output_options
from quaestor_actors.core.event import Event
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.periods import Period
from quaestor_actors.operations.queries.events_of_hosts import DEFAULT_EVENT_COUNT, AllHostsEventReader
from quaestor_actors.operations.queries.group_events import GroupEventReader
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.records import explain_choice, find_log_directory, read_on_all_hosts
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.events import (
    HostEvent,
    build_host_events_listing,
    format_event_line,
    render_host_events,
)
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing, render_line, render_listing


@click.command()
@click.argument("selectors", nargs=-1, metavar="[SELECTOR]...", shell_complete=complete_all_selector_names)
@click.option("-f", "--follow", "is_followed", is_flag=True, help="Keep showing new events until Ctrl+C.")
@add_period_options
@declare_lines_option(
    help=f"Show only the newest N events. Default: {DEFAULT_EVENT_COUNT}, or all with --since or --until.",
)
@cluster_option
@add_static_output_options
def events(
    selectors: tuple[str, ...],
    name: str | None,
    output: OutputOptions,
    *,
    period: Period,
    is_followed: bool,
    count: int | None,
) -> None:
    """Show the events of members, agents, actors, the registry, locations, the cluster and groups.

    SELECTOR is a member (Worker/2), an agent with its members and actors (Worker, Worker/*), an actor, a group (shop)
    or a member of a group (shop/server_a). It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor events Worker/2 --since 10m
    """
    logs = _find_logs(name, selectors)
    cluster = "" if logs is None else logs.name
    if count is None and not period:
        count = DEFAULT_EVENT_COUNT

    def read(others: RemoteLogFetcher) -> tuple[AllHostsEventReader, Iterable[HostEvent]]:
        source = AllHostsEventReader(logs, others, selectors)
        return source, source.select_newest(period, count)

    source, found = read_on_all_hosts(cluster, read, fallback="these are the events of this host alone")
    if is_followed:
        _follow_events(source, found, cluster=cluster, output=output)
    form, screen, is_empty = output.output_format, output.measure_screen(), True
    for text in render_host_events(found, form, cluster=cluster, width=screen.width, has_colours=screen.has_colours):
        click.echo(text, color=screen.has_colours)
        is_empty = False
    if form.is_human_readable:
        for remark in (*(("no events",) if is_empty else ()), *source.warnings):
            click.echo(remark, err=True)
    for remark in source.take_gaps():
        emit_remark(remark)


def _find_logs(name: str | None, selectors: Sequence[str]) -> Path | None:
    """Return the cluster's log directory, or None if only the events of groups are to be shown."""
    try:
        directory = find_log_directory(name)
    except NotRunningError:
        if name is not None or not GroupEventReader().has_file:
            raise
        return None
    except OperationError:
        # Several clusters run here, which does not matter for groups.
        if not _are_groups(selectors):
            raise
        return None
    if name is None and (choice := explain_choice(directory)) and not _are_groups(selectors):
        emit_remark(choice)
    return directory


def _are_groups(selectors: Sequence[str]) -> bool:
    return bool(selectors) and all(GroupEventReader().read_new_events([each], count=1) for each in selectors)


def _follow_events(
    source: AllHostsEventReader, found: Iterable[HostEvent], *, cluster: str, output: OutputOptions
) -> NoReturn:
    if output.output_format is OutputFormat.TSV:
        click.echo(render_listing(build_host_events_listing((), cluster=cluster), OutputFormat.TSV))
    while True:
        for one in found:
            listing = build_host_events_listing([one], cluster=cluster)
            _print_event(listing.rows[0], listing, output)
        sys.stdout.flush()
        for remark in source.take_gaps():
            emit_remark(remark)
        time.sleep(source.poll_interval_s)
        found = source.read_new_events()


def _print_event(event: Event, listing: OutputListing[Event], output: OutputOptions) -> None:
    screen = output.measure_screen()
    match output.output_format:
        case OutputFormat.TABLE | OutputFormat.WIDE:
            width = screen.width if output.output_format is OutputFormat.TABLE else None
            text = render_line(format_event_line(event), width=width, has_colours=screen.has_colours)
        case OutputFormat.TSV:
            text = render_listing(listing, OutputFormat.TSV).partition("\n")[2]
        case _:
            text = render_listing(listing, output.output_format, is_compact=True)
    click.echo(text, color=screen.has_colours)
