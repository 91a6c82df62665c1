"""Waits, showing progress, until the members that a command changes reach their desired states or fail."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Sequence

import click

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.cli.terminal.progress_line import ProgressReporter
from quaestor_actors.cli.terminal.screen import ColourChoice, inspect_screen
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.views.changes import (
    CONFIG_OUTCOMES_DURING_TRIAL,
    describe_settle_time,
    describe_trial_progress,
)
from quaestor_actors.operations.waiting.goals import (
    GoalCheckResult,
    GoalProgress,
    find_blockers,
    format_blocker_line,
    format_reached_goal_count,
)
from quaestor_actors.operations.waiting.outcome import (
    ChangeEvaluation,
    RequestedChange,
    describe_timeout,
    evaluate_requested_change,
)
from quaestor_actors.operations.waiting.polling import (
    INITIAL_HOST_POLL_INTERVAL_S,
    POLL_INTERVAL_S,
    fetch_status_of_affected_hosts,
)
from quaestor_actors.transport.running_clusters import find_orphans_of_cluster
from quaestor_actors.util.backoff import grow_delay

DEFAULT_WAIT_TIMEOUT_S = 60.0
"""The default number of seconds that a command waits for members to reach their desired states."""
CLUSTER_RESTART_GRACE_S = 5.0
"""The seconds to wait for a service manager to restart a cluster that has stopped."""


def create_stderr_progress() -> ProgressReporter:
    """Create the reporter that shows a waiting command's progress on standard error."""
    return ProgressReporter(
        sys.stderr, updates_in_place=inspect_screen(sys.stderr, ColourChoice.NEVER, os.environ).is_terminal
    )


def wait_for_change(
    change: RequestedChange,
    cluster: str,
    timeout_s: float | None,
    on_goal_reached: Callable[[GoalCheckResult], None] | None = None,
) -> None:
    """Wait until a requested change is complete, showing its progress.

    Ctrl+C stops the waiting, but the cluster continues the change.

    Args:
        change: the change that the cluster has accepted.
        cluster: its name.
        timeout_s: the seconds to wait, or None for no limit.
        on_goal_reached: called once for each goal that has been reached.

    Raises:
        OperationError: the cluster will not reach some goals by itself.
        click.exceptions.Exit: the time is over, or Ctrl+C.
    """
    progress = create_stderr_progress()
    try:
        _poll_until_change_is_complete(change, cluster, timeout_s, on_goal_reached, progress)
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


def _poll_until_change_is_complete(
    change: RequestedChange,
    cluster: str,
    timeout_s: float | None,
    on_goal_reached: Callable[[GoalCheckResult], None] | None,
    progress: ProgressReporter,
) -> None:
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    answered_at = time.monotonic()
    reported: set[str] = set()
    delay_s, show_at = INITIAL_HOST_POLL_INTERVAL_S, 0.0
    while True:
        if hosts := _try_fetch_hosts(change, cluster, progress):
            answered_at = time.monotonic()
        elif (
            time.monotonic() > answered_at + CLUSTER_RESTART_GRACE_S
            and find_orphans_of_cluster(os.environ, cluster) is not None
        ):
            raise NotRunningError(f"the cluster {cluster!r} has stopped, and {change.display_name} with it")
        outcome = evaluate_requested_change(change, hosts)
        for each in outcome.member_goal_results:
            if on_goal_reached is not None and each.progress is GoalProgress.REACHED and each.goal.name not in reported:
                reported.add(each.goal.name)
                progress.clear()
                on_goal_reached(each)
        if outcome.progress is GoalProgress.FAILED:
            # The command line puts its name only before a message of one line.
            raise OperationError(f"quaestor: {outcome.error}" if "\n" in outcome.error else outcome.error)
        if outcome.progress is GoalProgress.REACHED:
            return
        left_s = None if deadline is None else deadline - time.monotonic()
        if left_s is not None and left_s <= 0:
            progress.clear()
            click.echo(f"quaestor: {describe_timeout(outcome, timeout_s or 0.0)}", err=True)
            raise click.exceptions.Exit(ExitCode.TIMED_OUT)
        if hosts and time.monotonic() >= show_at:
            _show_what_change_waits_for(tuple(hosts.values()), outcome, left_s, progress)
            show_at = time.monotonic() + POLL_INTERVAL_S
        time.sleep(delay_s if left_s is None else min(delay_s, left_s))
        delay_s = grow_delay(delay_s, max_s=POLL_INTERVAL_S)


def _try_fetch_hosts(change: RequestedChange, cluster: str, progress: ProgressReporter) -> dict[str, HostView]:
    """Return the hosts that a change affects, or an empty dictionary if the cluster does not answer now."""
    try:
        return fetch_status_of_affected_hosts(find_running_cluster(cluster), has_others=change.targets_named_hosts)
    except NotRunningError as error:
        # The members keep running while their cluster's actors are replaced.
        progress.show(f"waiting for the cluster: {error}")
        return {}


def _show_what_change_waits_for(
    hosts: Sequence[HostView], outcome: ChangeEvaluation, left_s: float | None, progress: ProgressReporter
) -> None:
    now, host = time.time(), outcome.change.reconfigured_host
    if found := find_blockers(hosts, outcome.member_goal_results, now):
        count = format_reached_goal_count(outcome.member_goal_results)
        doing, next_step = (
            f"{count} done, {format_blocker_line(found)}" if count else format_blocker_line(found),
            found[0].next_step,
        )
    else:
        # All that is left is the verdict on a configuration, or its commit.
        agents = [agent for each in hosts if each.name == host and each.tree is not None for agent in each.tree.agents]
        is_judged = (
            outcome.configuration is not None and outcome.configuration.result not in CONFIG_OUTCOMES_DURING_TRIAL
        )
        doing = (
            "waiting for the actors"
            if is_judged
            else f"waiting for the verdict: {describe_trial_progress(agents) or 'no member changes'}"
        )
        next_step = describe_settle_time(agents, now)
    step = "" if outcome.configuration is None else outcome.configuration.step
    progress.show(": ".join(filter(None, (host, step, doing))), left_s=left_s, next_step=next_step)
