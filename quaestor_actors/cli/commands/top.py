"""`quaestor top`: watch the members' CPU and memory use, with failing members first."""

from __future__ import annotations

import click

from quaestor_actors.cli.options import RenamedOption, SecondsParamType, cluster_option
from quaestor_actors.cli.shell_completion import complete_selectors
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_static_output_options
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.queries.top import fetch_top_listing


@click.command()
@click.argument("selectors", nargs=-1, metavar="[SELECTOR]...", shell_complete=complete_selectors)
@click.option(
    "--interval",
    "every_s",
    cls=RenamedOption,
    old_spellings=["-n"],
    type=SecondsParamType(min=0.1, max=86400),
    default=2.0,
    show_default=True,
    metavar="S",
    help="Seconds between refreshes.",
)
@click.option("--once", is_flag=True, help="Print the list once and exit.")
@cluster_option
@add_static_output_options
def top(selectors: tuple[str, ...], name: str | None, every_s: float, output: OutputOptions, *, once: bool) -> None:
    """Watch the members of a running cluster. Members that are not serving come first, then the others by CPU use.

    SELECTOR is a member (Worker/2) or an agent (Worker). Without SELECTOR, the command shows all members.

    CPU% is the share of one CPU that a member and its child processes use. CPU% and MEM are available only for this
    host. The balancer ranks members by LOAD: 0 is idle, 1 is full.

    In a terminal, the arrow keys select a member. Enter shows its log, and e explains its state. The keys r, s, a and d
    restart, stop, start and drain it after you confirm. The last line lists the keys, and ? explains them. q or Ctrl+C
    quits, and the cluster keeps running.

    The command prints the list once if you pass --once, choose json, yaml or tsv, or run it without a terminal.

    Example: quaestor top --interval 5
    """
    if once or not (output.output_format.is_human_readable and output.measure_screen().is_terminal):
        output.show(lambda: fetch_top_listing(find_running_cluster(name), selectors))
        return
    # Imported late: printing the list once does not need this.
    from quaestor_actors.cli.commands.top_terminal import TopTerminal

    TopTerminal(name, selectors, output, every_s).run()
