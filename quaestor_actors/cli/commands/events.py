"""`quaestor events`: show what has happened, from the files of all supervisors, also while no cluster runs."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

import click

from quaestor_actors.cli.options import cluster_option, period_options
from quaestor_actors.cli.shell_completion import subject_names
from quaestor_actors.cli.terminal.output_options import Output, output_options_of_constants
from quaestor_actors.core.event import Event
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.periods import Period
from quaestor_actors.operations.queries.events_of_hosts import EVENTS, EventsOfHosts
from quaestor_actors.operations.queries.group_events import GroupEvents
from quaestor_actors.operations.queries.host_records import HostRecords
from quaestor_actors.operations.queries.records import choice_among, log_directory_of, records_of
from quaestor_actors.operations.remarks import remark
from quaestor_actors.operations.views.events import HostEvent, event_line, host_events_listing
from quaestor_actors.operations.views.listing import Form, ShownList, drawn_line, rendered


@click.command()
@click.argument("selectors", nargs=-1, metavar="[SELECTOR]...", shell_complete=subject_names)
@click.option("-f", "--follow", "is_followed", is_flag=True, help="Keep showing new events until Ctrl+C.")
@period_options
@click.option(
    "-n",
    "--lines",
    "--tail",
    "count",
    type=click.IntRange(min=0),
    metavar="N",
    help=f"Show only the newest N events. Default: {EVENTS}, or all with --since or --until.",
)
@cluster_option
@output_options_of_constants
def events(
    selectors: tuple[str, ...],
    name: str | None,
    output: Output,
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
    logs = _logs(name, selectors)
    cluster = "" if logs is None else logs.name
    if count is None and not period:
        count = EVENTS
    try:
        source = EventsOfHosts(logs, records_of(cluster) if cluster else HostRecords(), selectors)
        found = source.newest(period, count)
    except NotRunningError as error:
        remark(f"these are the events of this host alone ({error})")
        source = EventsOfHosts(logs, HostRecords(), selectors)
        found = source.newest(period, count)
    if is_followed:
        _follow(source, found, cluster=cluster, output=output)
    output.show(lambda: host_events_listing(found, cluster=cluster, notes=source.notes))


def _logs(name: str | None, selectors: Sequence[str]) -> Path | None:
    """Return the log directory of the cluster; None: the events are those of groups alone."""
    try:
        directory = log_directory_of(name)
    except NotRunningError:
        if name is not None or not GroupEvents().exists:
            raise
        return None
    except OperationError:
        # Several clusters run here, which does not matter for groups.
        if not _are_groups(selectors):
            raise
        return None
    if name is None and (choice := choice_among(directory)) and not _are_groups(selectors):
        remark(choice)
    return directory


def _are_groups(selectors: Sequence[str]) -> bool:
    return bool(selectors) and all(GroupEvents().added([each], count=1) for each in selectors)


def _follow(source: EventsOfHosts, found: Sequence[HostEvent], *, cluster: str, output: Output) -> NoReturn:
    if output.form is Form.TSV:
        click.echo(rendered(host_events_listing((), cluster=cluster), Form.TSV))
    while True:
        for one in found:
            listing = host_events_listing([one], cluster=cluster)
            _show(listing.rows[0], listing, output)
        sys.stdout.flush()
        time.sleep(source.poll_s)
        found = source.added()


def _show(event: Event, listing: ShownList[Event], output: Output) -> None:
    """Show one event: as a line, as the row of a list, or as a document like that of the list."""
    screen = output.screen()
    match output.form:
        case Form.TABLE | Form.WIDE:
            width = screen.width if output.form is Form.TABLE else None
            text = drawn_line(event_line(event), width=width, has_colours=screen.has_colours)
        case Form.TSV:
            text = rendered(listing, Form.TSV).partition("\n")[2]
        case _:
            text = rendered(listing, output.form, is_compact=True)
    click.echo(text, color=screen.has_colours)
