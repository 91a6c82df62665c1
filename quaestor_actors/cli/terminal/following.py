"""Waits, showing progress, until the members that a command changes reach their desired states or fail."""

from __future__ import annotations

import math
import os
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager

import click

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.cli.terminal.progress_line import ProgressReporter
from quaestor_actors.cli.terminal.screen import ColourChoice, inspect_screen
from quaestor_actors.core.states import CONFIG_OUTCOMES_DURING_TRIAL
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.exit_codes import ExitCode, TimedOutError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.retries import POLL_INTERVAL_S
from quaestor_actors.operations.views.changes import describe_progress, describe_settle_time
from quaestor_actors.operations.views.text import escape_unprintable
from quaestor_actors.operations.waiting.command_run import CommandRun
from quaestor_actors.operations.waiting.goals import (
    GoalCheckResult,
    GoalProgress,
    count_reached,
    find_blockers,
    format_blockers,
)
from quaestor_actors.operations.waiting.outcome import ChangeEvaluation, RequestedChange, describe_timeout
from quaestor_actors.operations.waiting.polling import follow_change
from quaestor_actors.transport.running_clusters import find_orphans_of_cluster

DEFAULT_WAIT_TIMEOUT_S = 60.0
RESTART_GRACE_S = 5.0
"""The seconds to wait for a service manager to restart a cluster that has stopped."""


def create_stderr_progress() -> ProgressReporter:
    return ProgressReporter(
        sys.stderr, updates_in_place=inspect_screen(sys.stderr, ColourChoice.NEVER, os.environ).is_terminal
    )


@contextmanager
def run_with_progress(timeout_s: float, *, reports_to_stderr: bool = False) -> Iterator[CommandRun]:
    """Yield a run that prints its steps, and shows what it waits for on standard error."""
    progress = create_stderr_progress()

    def report(line: str) -> None:
        progress.clear()
        click.echo(escape_unprintable(line), err=reports_to_stderr)

    try:
        yield CommandRun(timeout_s=timeout_s, report=report, show_progress=progress.show)
    except TimedOutError as error:
        raise TimedOutError(escape_unprintable(str(error))) from error
    finally:
        progress.clear()


def wait_for_change(
    change: RequestedChange,
    cluster: RunningCluster,
    timeout_s: float | None,
    on_goal_reached: Callable[[GoalCheckResult], None] | None = None,
) -> None:
    """Wait until a requested change is complete, showing its progress.

    Ctrl+C stops the waiting, but the cluster continues the change. `on_goal_reached` is called once for each goal.

    Raises:
        OperationError: the cluster will not reach some goals by itself.
        click.exceptions.Exit: the time is over, or Ctrl+C.
    """
    progress, reported = create_stderr_progress(), set()
    answered_at, show_at = time.monotonic(), 0.0
    deadline = math.inf if timeout_s is None else answered_at + timeout_s
    try:
        for outcome, look in follow_change(cluster.find_again, change, deadline):
            now = time.monotonic()
            if look.outage is None:
                answered_at = now
            else:
                progress.show(f"waiting for the cluster: {look.outage}")
            if now > answered_at + RESTART_GRACE_S and find_orphans_of_cluster(os.environ, cluster.name) is not None:
                raise NotRunningError(f"the cluster {cluster.name!r} has stopped, and {change.display_name} with it")
            for each in outcome.results:
                if on_goal_reached and each.progress is GoalProgress.REACHED and each.goal.name not in reported:
                    reported.add(each.goal.name)
                    progress.clear()
                    on_goal_reached(each)
            if look.hosts and outcome.progress is GoalProgress.OPEN and show_at <= now < deadline:
                _show_blockers(look.hosts.values(), outcome, None if timeout_s is None else deadline - now, progress)
                show_at = now + POLL_INTERVAL_S
    except KeyboardInterrupt:
        progress.clear()
        click.echo(
            f"quaestor: no longer watching; the cluster continues with {change.display_name}: "
            f"`{format_advised_command('status')}` shows "
            f"how far it is, `{format_advised_command('events', '-f')}` what happens",
            err=True,
        )
        raise click.exceptions.Exit(ExitCode.INTERRUPTED) from None
    finally:
        progress.clear()
    if outcome.progress is GoalProgress.FAILED:
        # The command line puts its name only before a message of one line.
        raise OperationError(f"quaestor: {outcome.error}" if "\n" in outcome.error else outcome.error)
    if outcome.progress is GoalProgress.OPEN:
        click.echo(f"quaestor: {describe_timeout(outcome, timeout_s or 0.0)}", err=True)
        raise click.exceptions.Exit(ExitCode.TIMED_OUT)


def _show_blockers(
    hosts: Collection[HostView], outcome: ChangeEvaluation, left_s: float | None, progress: ProgressReporter
) -> None:
    now, host = time.time(), outcome.change.reconfigured_host
    if found := find_blockers(hosts, outcome.results, now):
        count = count_reached(outcome.results)
        doing = f"{count} done, {format_blockers(found)}" if count else format_blockers(found)
        next_step = found[0].next_step
    else:
        # All that is left is the verdict on a configuration, or its commit.
        agents = [agent for each in hosts if each.name == host and each.tree is not None for agent in each.tree.agents]
        is_judged = (
            outcome.configuration is not None and outcome.configuration.result not in CONFIG_OUTCOMES_DURING_TRIAL
        )
        doing = (
            "waiting for the actors"
            if is_judged
            else f"waiting for the verdict: {describe_progress(agents) or 'no member changes'}"
        )
        next_step = describe_settle_time(agents, now)
    step = "" if outcome.configuration is None else outcome.configuration.step
    progress.show(": ".join(filter(None, (host, step, doing))), left_s=left_s, next_step=next_step)
