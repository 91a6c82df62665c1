"""`quaestor peers`: show groups with their members and leaders, or hand over a group's leadership."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import click

from quaestor_actors.cli.shell_completion import complete_group_names, complete_peer_names
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries.peers import NO_GROUP_REMARK, fetch_peers_listing
from quaestor_actors.operations.queries.peers import hand_over as ask_hand_over
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing
from quaestor_actors.operations.views.peers import PeerRow
from quaestor_actors.operations.views.problems import wrap_text


@click.command("hand-over", short_help="Make another peer the leader of a group.")
@click.argument("group", shell_complete=complete_group_names)
@click.argument("member", required=False, shell_complete=complete_peer_names)
def hand_over(group: str, member: str | None) -> None:
    """Make the leader of GROUP end its work, and wait until MEMBER leads.

    Without MEMBER, the next member in line takes over. The command prints the new leader. If the leader's work has not
    ended after 10 seconds, the command exits with 124. The next member then leads as soon as the work ends.

    A member of the group must run on this machine. The leader can run on any machine.

    Example: quaestor peers hand-over shop server_b
    """
    leader = ask_hand_over(group, member)
    if leader is None:
        raise NotRunningError(f"{NO_GROUP_REMARK}: run this on a machine with a member of {group}")
    click.echo(f"{leader} leads {group}")


class CommandWithSubcommands(click.Command):
    """A click command whose first argument is either a subcommand or an ordinary argument."""

    commands = {"hand-over": hand_over}  # noqa: RUF012 - like `click.Group.commands`

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        if args and (subcommand := self.commands.get(args[0])) is not None:
            return subcommand.make_context(f"{info_name} {args[0]}", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_options(ctx, formatter)
        with formatter.section("Commands"):
            formatter.write_dl([(name, subcommand.get_short_help_str()) for name, subcommand in self.commands.items()])


def _complete_first(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    subcommands = [name for name in CommandWithSubcommands.commands if name.startswith(incomplete)]
    return [*complete_group_names(context, parameter, incomplete), *subcommands]


@click.command(cls=CommandWithSubcommands)
@click.argument("group", required=False, shell_complete=_complete_first)
@add_output_options
def peers(group: str | None, output: OutputOptions) -> None:
    """Show the groups that local services have joined: the members on all hosts, the leader, and the metadata.

    For the leader, SINCE is how long it has led. For other members, it is how long they have been in the group.

    Example: quaestor peers shop
    """
    output.show(lambda: _wrap_header(fetch_peers_listing(group), output))


def _wrap_header(listing: OutputListing[PeerRow], output: OutputOptions) -> OutputListing[PeerRow]:
    """The lines are wrapped and not cut, because their ends say what to do."""
    width = None if output.output_format is OutputFormat.WIDE else output.measure_screen().width
    return replace(
        listing, header_lines=tuple(line for text in listing.header_lines for line in wrap_text(text, width))
    )
