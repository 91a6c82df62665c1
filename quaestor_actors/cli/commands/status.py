"""`quaestor status` and `quaestor tree`: show the state of a running cluster."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.shell_completion import complete_selectors
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.errors import NotRunningError, QuaestorError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.queries.loads import fetch_status_with_loads
from quaestor_actors.operations.queries.peers import fetch_groups
from quaestor_actors.operations.queries.selection import narrow_status
from quaestor_actors.operations.queries.status import fetch_status_listing
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing
from quaestor_actors.operations.views.problems import format_problems, wrap_text
from quaestor_actors.operations.views.status import ClusterStatus, format_failures, list_problems


@click.command()
@click.argument("selectors", nargs=-1, metavar="[SELECTOR]...", shell_complete=complete_selectors)
@cluster_option
@add_output_options
def status(selectors: tuple[str, ...], name: str | None, output: OutputOptions) -> None:
    """Show the members of a running cluster: their state, since when, and why.

    SELECTOR is a member (Worker/2) or an agent (Worker). Without SELECTOR, the command shows all members. The groups
    that local services have joined appear above the members.

    Every host shows the members of all hosts. If a host does not answer, the command shows its last answer and the age
    of that answer.

    In a terminal, ! marks members that failed within the last hour. Current failures appear below the list, with their
    start time, reason and remedy.

    Example: quaestor status -o json
    """
    output.show(lambda: _build_listing(name, selectors, output))


def _build_listing(name: str | None, selectors: tuple[str, ...], output: OutputOptions) -> OutputListing[Any]:
    try:
        cluster = find_running_cluster(name)
        snapshot = narrow_status(fetch_status_with_loads(cluster), selectors)
    except NotRunningError as error:
        if name is None and (names := _list_group_names()):
            hint = f"services here are in groups ({', '.join(names)}), which `quaestor peers` shows"
            raise NotRunningError(f"{error}; {hint}") from error
        # Imported late: it is not needed while the cluster runs.
        from quaestor_actors.operations.queries.past_clusters import describe_last_end

        if ending := describe_last_end(name):
            raise NotRunningError(f"{error}. {ending}; see `{format_advised_command('events')}`") from error
        raise
    listing = fetch_status_listing(
        cluster, snapshot, width=None if output.output_format is OutputFormat.WIDE else output.measure_screen().width
    )
    # Programs that read the list expect the list alone, and each of its lines whole.
    return _fit_to_terminal(listing, snapshot, output) if output.measure_screen().width else listing


def _fit_to_terminal(listing: OutputListing[Any], snapshot: ClusterStatus, output: OutputOptions) -> OutputListing[Any]:
    """Return the listing with its header wrapped, and with advice on failing members below it."""
    screen = output.measure_screen()
    width = None if output.output_format is OutputFormat.WIDE else screen.width
    head = tuple(line for text in listing.header_lines for line in wrap_text(text, width))
    below = format_problems(list_problems(snapshot), width)
    # A terminal shows only the end of a long list. Above the members are an empty line and the column titles, and the
    # prompt follows.
    lines = len(head) + 2 + len(listing.rows) + len(below) + 1
    is_long = not output.is_watch_mode and lines > (screen.height or 0)
    recent_failures = format_failures(snapshot)
    repeated = ("", *head, *(wrap_text(recent_failures, width) if recent_failures else ())) if is_long else ()
    return replace(listing, header_lines=head, remarks=(*below, *repeated))


def _list_group_names() -> tuple[str, ...]:
    with suppress(QuaestorError):
        return tuple(dict.fromkeys(each.group for each in fetch_groups()))
    return ()


@click.command()
@cluster_option
@add_output_options
def tree(name: str | None, output: OutputOptions) -> None:
    """Show the actors of a running cluster as a tree, with the members below their agents.

    Example: quaestor tree
    """
    # `quaestor status` does not need this.
    from quaestor_actors.operations.views.tree import build_tree_listing

    output.show(lambda: build_tree_listing(fetch_status_with_loads(find_running_cluster(name))))
