"""`quaestor signal`: send a signal to members."""

from __future__ import annotations

import click

from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.cli.commands.control import selectors_argument
from quaestor_actors.cli.options import cluster_option, parse_with
from quaestor_actors.operations.actions.signals import send_signal
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.views.text import escape_unprintable
from quaestor_actors.util.signal_names import SIGNAL_NUMBERS, parse_signal_name


def _complete_signals(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    names = (name if incomplete.upper().startswith("SIG") else name.removeprefix("SIG") for name in SIGNAL_NUMBERS)
    return [name for name in names if name.startswith(incomplete.upper()) and "+" not in name]


@click.command()
@click.argument(
    "signal_name", metavar="SIGNAL", callback=parse_with(parse_signal_name), shell_complete=_complete_signals
)
@selectors_argument
@cluster_option
def signal(signal_name: str, selectors: tuple[str, ...], name: str | None) -> None:
    """Send a signal to the main process of members, for example to make a server read its files again.

    The command says for each member whether the signal was sent, and exits with 1 unless all got it. It does not wait
    for the effect. A member that dies of the signal has crashed, and is restarted as usual.

    SIGNAL is a name or a number: HUP, SIGHUP, hup or 1.

    SELECTOR is a member (Worker/2), an agent (Worker) or `all`. It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor signal HUP Web
    """
    report = send_signal(find_running_cluster(name), signal_name, selectors, by=find_user_name())
    for host, results in report.results_by_host.items():
        for result in results:
            click.echo(escape_unprintable(report.format_result(host, result)))
    if not report.is_complete:
        raise click.exceptions.Exit(ExitCode.FAILED)
