"""`quaestor silence`: hold back the alerts about agents or hosts for a time."""

from __future__ import annotations

import click

from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.cli.options import cluster_option, parse_with
from quaestor_actors.cli.shell_completion import complete_selectors
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_static_output_options
from quaestor_actors.operations.actions.silences import add_silences, end_silences
from quaestor_actors.operations.periods import parse_duration_with_unit
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.views.silences import build_silence_listing


def _complete_targets(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    return [each for each in complete_selectors(context, parameter, incomplete) if "/" not in each]


@click.command()
@click.argument("selectors", nargs=-1, metavar="[NAME]...", shell_complete=_complete_targets)
@click.option(
    "--for",
    "duration_s",
    metavar="DURATION",
    callback=parse_with(parse_duration_with_unit),
    help="How long: 30m, 2h, 1d.",
)
@click.option("--comment", default="", metavar="TEXT", help="Why, for other people.")
@click.option("--end", "is_end", is_flag=True, help="End these silences now; `all` ends every one.")
@cluster_option
@add_static_output_options
def silence(
    selectors: tuple[str, ...],
    duration_s: float | None,
    comment: str,
    name: str | None,
    output: OutputOptions,
    *,
    is_end: bool,
) -> None:
    """Hold back the alerts about agents or hosts for a time, and list the silences.

    NAME is an agent (Web), an agent on one host (Web@a3), a host (@a3), or `all`. The host need not be up. Without
    NAME, the command only lists the silences.

    A failure that outlasts its silence is reported then. The end of a reported failure is always reported.

    Example: quaestor silence Web --for 2h --comment "new database"
    """
    if is_end and (duration_s is not None or comment):
        raise click.UsageError("--end takes neither --for nor --comment")
    if not selectors and (is_end or duration_s is not None or comment):
        raise click.UsageError("name an agent (Web), a host (@a3), or `all`")
    if selectors and not is_end and duration_s is None:
        raise click.UsageError("say how long, such as --for 2h, or use --end")
    cluster = find_running_cluster(name)
    if is_end:
        for each in end_silences(cluster, selectors, by=find_user_name()):
            click.echo(f"the silence of {each.target} has ended", err=True)
    elif duration_s is not None:
        add_silences(cluster, selectors, duration_s=duration_s, comment=comment, by=find_user_name())
    status = cluster.fetch_status()
    output.show(lambda: build_silence_listing(status.tree.cluster, status.silences, status.now))
