"""`quaestor wait`: wait until members serve, or have stopped, and show which ones do not yet."""

from __future__ import annotations

import os
import time
from functools import partial

import click

from quaestor_actors.cli.options import cluster_option, declare_timeout_option
from quaestor_actors.cli.shell_completion import complete_selectors
from quaestor_actors.cli.terminal.following import DEFAULT_WAIT_TIMEOUT_S, create_stderr_progress
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.queries.selection import refuse_unknown
from quaestor_actors.operations.waiting.blockers import find_wait_blockers, format_timeout
from quaestor_actors.operations.waiting.goals import WaitBlocker, WantedState, format_blockers
from quaestor_actors.operations.waiting.polling import watch_hosts
from quaestor_actors.transport.running_clusters import find_orphans_of_cluster


@click.command()
@click.argument("selectors", nargs=-1, metavar="[SELECTOR]...", shell_complete=complete_selectors)
@click.option(
    "--serving",
    "outcome",
    flag_value=WantedState.SERVING.value,
    default=True,
    help="Wait until they are serving. This is the default.",
)
@click.option(
    "--stopped", "outcome", flag_value=WantedState.STOPPED.value, help="Wait until they have stopped or are given up."
)
@declare_timeout_option(
    default=DEFAULT_WAIT_TIMEOUT_S, show_default=True, help="Exit with 124 after this many seconds."
)
@cluster_option
def wait(selectors: tuple[str, ...], outcome: str, timeout_s: float, name: str | None) -> None:
    """Wait until members of a running cluster are serving, or have stopped.

    SELECTOR is a member (Worker/2) or an agent (Worker, Worker/*). It covers all hosts unless you name one
    (Worker/2@a3). Without SELECTOR, the command waits for all members.

    The command also waits for hosts that do not answer. With --serving, it also waits for the cluster to start.

    Example: quaestor wait Worker --timeout 30
    """
    wanted, deadline, progress = WantedState(outcome), time.monotonic() + timeout_s, create_stderr_progress()
    cluster = ""
    """The cluster's name, once it has answered."""
    try:
        for hosts, outage in watch_hosts(partial(find_running_cluster, name), deadline):
            if outage is None:
                cluster = next(host.tree.cluster for host in hosts.values() if host.tree is not None)
                found = find_wait_blockers(hosts.values(), selectors, wanted, now=time.time())
                if found.unknown_selectors:
                    raise refuse_unknown(cluster, found.unknown_selectors, hosts)
                blockers = found.blockers
            else:
                blockers = _judge_outage(outage, cluster, wanted)
            if not blockers:
                return
            if (left_s := deadline - time.monotonic()) > 0:
                progress.show(format_blockers(blockers), left_s=left_s, next_step=blockers[0].next_step)
    finally:
        progress.clear()
    if outage is not None and not cluster:
        raise outage
    click.echo(format_timeout(blockers, wanted, timeout_s), err=True)
    raise click.exceptions.Exit(ExitCode.TIMED_OUT)


def _judge_outage(outage: NotRunningError, cluster: str, wanted: WantedState) -> tuple[WaitBlocker, ...]:
    """Return the cluster as the blocker while it does not answer, or nothing if it has stopped as wanted.

    A cluster that has just been launched answers in a moment. One that has answered before is waited for in any case,
    because its members keep running while its actors are replaced.
    """
    if wanted is WantedState.STOPPED:
        # The error names the members that keep running.
        if not cluster or (left := find_orphans_of_cluster(os.environ, cluster)):
            raise outage
        if left is not None:
            return ()
    return (WaitBlocker(name="the cluster", state="away", reason=str(outage)),)
