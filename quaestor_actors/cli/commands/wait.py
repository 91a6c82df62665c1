"""`quaestor wait`: wait until members serve, or have stopped, and show which ones do not yet."""

from __future__ import annotations

import os
import time
from pathlib import Path

import click

from quaestor_actors.cli.options import SecondsParamType, cluster_option
from quaestor_actors.cli.shell_completion import complete_selectors
from quaestor_actors.cli.terminal.following import DEFAULT_WAIT_TIMEOUT_S, create_stderr_progress
from quaestor_actors.cli.terminal.progress_line import ProgressReporter
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import fetch_host_views, find_running_cluster
from quaestor_actors.operations.queries.selection import build_unknown_member_error
from quaestor_actors.operations.waiting.goals import WaitBlocker, WantedState, format_blocker_line
from quaestor_actors.operations.waiting.polling import POLL_INTERVAL_S
from quaestor_actors.operations.waiting.waiting import find_wait_blockers, format_timeout_report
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
@click.option(
    "--timeout",
    "timeout_s",
    type=SecondsParamType(min=0, max=86400),
    default=DEFAULT_WAIT_TIMEOUT_S,
    show_default=True,
    metavar="S",
    help="Exit with 124 after this many seconds.",
)
@cluster_option
def wait(selectors: tuple[str, ...], outcome: str, timeout_s: float, name: str | None) -> None:
    """Wait until members of a running cluster are serving, or have stopped.

    SELECTOR is a member (Worker/2) or an agent (Worker, Worker/*). It covers all hosts unless you name one
    (Worker/2@a3). Without SELECTOR, the command waits for all members.

    The command also waits for hosts that do not answer. With --serving, it also waits for the cluster to start.

    Example: quaestor wait Worker --timeout 30
    """
    progress = create_stderr_progress()
    try:
        _wait_for_members(selectors, WantedState(outcome), name, timeout_s, progress)
    finally:
        progress.clear()


def _wait_for_members(
    selectors: tuple[str, ...], outcome: WantedState, name: str | None, timeout_s: float, progress: ProgressReporter
) -> None:
    deadline = time.monotonic() + timeout_s
    cluster: str | None = None
    """The cluster's name, or None while the cluster has never answered."""
    while True:
        left_s = deadline - time.monotonic()
        try:
            directory = find_running_cluster(name)
            blockers = _poll_blockers(directory, selectors, outcome)
            cluster = directory.name
        except NotRunningError as error:
            # A cluster that has just been launched answers in a moment. One that has answered before is waited for in
            # any case, because its members keep running while its actors are replaced.
            if cluster is None and (outcome is WantedState.STOPPED or left_s <= 0):
                raise
            left = (
                find_orphans_of_cluster(os.environ, cluster)
                if cluster is not None and outcome is WantedState.STOPPED
                else None
            )
            if left:
                # The error names the members that keep running.
                raise
            if left is not None:
                return
            blockers = (WaitBlocker(name="the cluster", state="away", reason=str(error)),)
        if not blockers:
            return
        if left_s <= 0:
            progress.clear()
            click.echo(format_timeout_report(blockers, outcome, timeout_s), err=True)
            raise click.exceptions.Exit(ExitCode.TIMED_OUT)
        progress.show(format_blocker_line(blockers), left_s=left_s, next_step=blockers[0].next_step)
        time.sleep(min(POLL_INTERVAL_S, left_s))


def _poll_blockers(directory: Path, selectors: tuple[str, ...], outcome: WantedState) -> tuple[WaitBlocker, ...]:
    """Return the members and hosts for which the command still waits.

    Raises:
        ConflictError: a selector names no member.
        NotRunningError: the cluster does not answer.
    """
    hosts = fetch_host_views(directory)
    result = find_wait_blockers(hosts.values(), selectors, outcome, now=time.time())
    if result.unknown_selectors:
        raise build_unknown_member_error(directory.name, result.unknown_selectors, hosts)
    return result.blockers
