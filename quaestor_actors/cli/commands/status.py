"""`quaestor status` and `quaestor tree`: show what a running cluster is."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.shell_completion import selector_names
from quaestor_actors.cli.terminal.output_options import Output, output_options
from quaestor_actors.errors import NotRunningError, QuaestorError
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.queries.hosts import running_cluster
from quaestor_actors.operations.queries.loads import fetch_with_loads
from quaestor_actors.operations.queries.peers import ask_groups
from quaestor_actors.operations.queries.selection import only
from quaestor_actors.operations.reports.status import status_list
from quaestor_actors.operations.views.listing import Form, ShownList
from quaestor_actors.operations.views.status import ClusterStatus, lately_line, troubles
from quaestor_actors.operations.views.troubles import trouble_lines, wrapped


@click.command()
@click.argument("selectors", nargs=-1, metavar="[SELECTOR]...", shell_complete=selector_names)
@cluster_option
@output_options
def status(selectors: tuple[str, ...], name: str | None, output: Output) -> None:
    """Show the members of a running cluster: their state, since when, and why.

    SELECTOR is a member (Worker/2) or an agent (Worker). Without SELECTOR, the command shows all members. The groups
    that local services have joined appear above the members.

    Every host shows the members of all hosts. If a host does not answer, the command shows its last answer and the age
    of that answer.

    In a terminal, ! marks members that failed within the last hour. Current failures appear below the list, with their
    start time, reason and remedy.

    Example: quaestor status -o json
    """
    output.show(lambda: _look(name, selectors, output))


def _look(name: str | None, selectors: tuple[str, ...], output: Output) -> ShownList[Any]:
    try:
        directory = running_cluster(name)
        shown = only(fetch_with_loads(directory), selectors)
    except NotRunningError as error:
        if name is None and (names := _names_of_groups()):
            hint = f"services here are in groups ({', '.join(names)}), which `quaestor peers` shows"
            raise NotRunningError(f"{error}; {hint}") from error
        # A cluster that runs does not need this.
        from quaestor_actors.operations.queries.past_clusters import how_it_ended

        if ending := how_it_ended(name):
            raise NotRunningError(f"{error}. {ending}; {quaestor('events')} shows more") from error
        raise
    listing = status_list(directory, shown, width=None if output.form is Form.WIDE else output.screen().width)
    # Programs that read the list expect the list alone, and each of its lines whole.
    return _in_terminal(listing, shown, output) if output.screen().width else listing


def _in_terminal(listing: ShownList[Any], shown: ClusterStatus, output: Output) -> ShownList[Any]:
    """Return a list with wrapped lines above it, and below it what to do about members that fail."""
    screen = output.screen()
    width = None if output.form is Form.WIDE else screen.width
    head = tuple(line for text in listing.head for line in wrapped(text, width))
    below = trouble_lines(troubles(shown), width)
    # Of a long list, a terminal shows the end. Above the members are an empty line and their titles, and the prompt
    # follows.
    lines = len(head) + 2 + len(listing.rows) + len(below) + 1
    is_long = not output.is_watched and lines > (screen.height or 0)
    marked = lately_line(shown)
    repeated = ("", *head, *(wrapped(marked, width) if marked else ())) if is_long else ()
    return replace(listing, head=head, notes=(*below, *repeated))


def _names_of_groups() -> tuple[str, ...]:
    with suppress(QuaestorError):
        return tuple(dict.fromkeys(each.group for each in ask_groups()))
    return ()


@click.command()
@cluster_option
@output_options
def tree(name: str | None, output: Output) -> None:
    """Show the actors of a running cluster as a tree, with the members below their agents.

    Example: quaestor tree
    """
    # `quaestor status` does not need this.
    from quaestor_actors.operations.views.tree import tree_listing

    output.show(lambda: tree_listing(fetch_with_loads(running_cluster(name))))
