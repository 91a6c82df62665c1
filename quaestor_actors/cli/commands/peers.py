"""`quaestor peers`: the groups of services, their members and leaders; `quaestor peers hand-over` changes a leader."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import click

from quaestor_actors.cli.shell_completion import group_names, peer_names
from quaestor_actors.cli.terminal.output_options import Output, output_options
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.peers import HandOverTimeoutError
from quaestor_actors.operations.queries.peers import hand_over as ask_hand_over
from quaestor_actors.operations.reports.peers import NO_MEMBER, peers_list
from quaestor_actors.operations.views.listing import Form, ShownList
from quaestor_actors.operations.views.peers import PeerRow
from quaestor_actors.operations.views.troubles import wrapped


@click.command("hand-over", short_help="Make another member the leader.")
@click.argument("group", shell_complete=group_names)
@click.argument("member", required=False, shell_complete=peer_names)
def hand_over(group: str, member: str | None) -> None:
    """Make the leader of GROUP end its work, and wait until MEMBER leads.

    Without MEMBER, the next member in line takes over. The command prints the new leader. If the leader's work has not
    ended after 10 seconds, the command exits with 124. The next member then leads as soon as the work ends.

    A member of the group must run on this machine. The leader can run on any machine.

    Example: quaestor peers hand-over shop server_b
    """
    try:
        leader = ask_hand_over(group, member)
    except HandOverTimeoutError as error:
        click.echo(f"quaestor: {error}", err=True)
        raise click.exceptions.Exit(ExitCode.TIMED_OUT) from error
    if leader is None:
        raise NotRunningError(f"{NO_MEMBER}: run this on a machine with a member of {group}")
    click.echo(f"{leader} leads {group}")


class TableWithVerbs(click.Command):
    """A command whose first word may also be a verb below it; any other word is an argument of its own."""

    commands = {"hand-over": hand_over}  # noqa: RUF012 - like `click.Group.commands`

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        """Return the context of this command, or that of the verb."""
        if args and (verb := self.commands.get(args[0])) is not None:
            return verb.make_context(f"{info_name} {args[0]}", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the options, and then the verbs."""
        super().format_options(ctx, formatter)
        with formatter.section("Commands"):
            formatter.write_dl([(name, verb.get_short_help_str()) for name, verb in self.commands.items()])


def _first_words(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the groups, and the verbs below `peers`."""
    verbs = [name for name in TableWithVerbs.commands if name.startswith(incomplete)]
    return [*group_names(context, parameter, incomplete), *verbs]


@click.command(cls=TableWithVerbs)
@click.argument("group", required=False, shell_complete=_first_words)
@output_options
def peers(group: str | None, output: Output) -> None:
    """Show the groups that local services have joined: the members on all hosts, the leader, and the metadata.

    For the leader, SINCE is how long it has led. For other members, it is how long they have been in the group.

    Example: quaestor peers shop
    """
    output.show(lambda: _in_terminal(peers_list(group), output))


def _in_terminal(listing: ShownList[PeerRow], output: Output) -> ShownList[PeerRow]:
    """Return the list with whole lines above it: their ends say what to do."""
    width = None if output.form is Form.WIDE else output.screen().width
    return replace(listing, head=tuple(line for text in listing.head for line in wrapped(text, width)))
