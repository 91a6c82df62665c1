"""Following a command until its members have reached their goals, or cannot reach them any more."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Sequence

import click

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.cli.terminal.progress_line import Progress
from quaestor_actors.cli.terminal.screen import ColourChoice, screen_of
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import running_cluster
from quaestor_actors.operations.views.changes import ON_TRIAL, how_far, settling
from quaestor_actors.operations.waiting.goals import GoalProgress, GoalState, blocker_line, blockers, count_line
from quaestor_actors.operations.waiting.outcome import Change, Outcome, outcome_of, report_delay
from quaestor_actors.operations.waiting.polling import FIRST_POLL_S, POLL_S, ask_about
from quaestor_actors.transport.running_clusters import members_left_by

TIMEOUT_S = 60.0
"""How long a command waits by default until its members have reached their goals."""
RETURN_S = 5.0
"""A service manager restarts a cluster that has ended within this time."""


def progress_on_stderr() -> Progress:
    """Return the place where a command reports progress while it waits."""
    return Progress(sys.stderr, is_drawn=screen_of(sys.stderr, ColourChoice.NEVER, os.environ).is_terminal)


def follow(
    change: Change, cluster: str, timeout_s: float | None, reached: Callable[[GoalState], None] | None = None
) -> None:
    """Wait until a change has come true. Ctrl+C ends the waiting, and the cluster goes on.

    Args:
        change: the one that the cluster has got.
        cluster: its name.
        timeout_s: None: no limit.
        reached: called once for each goal that has been reached.

    Raises:
        OperationError: the cluster will not reach some goals by itself.
        click.exceptions.Exit: the time is over, or Ctrl+C.
    """
    progress = progress_on_stderr()
    try:
        _follow(change, cluster, timeout_s, reached, progress)
    except KeyboardInterrupt:
        progress.clear()
        click.echo(
            f"quaestor: no longer watching; the cluster continues with {change.title}: `{quaestor('status')}` shows "
            f"how far it is, `{quaestor('events', '-f')}` what happens",
            err=True,
        )
        raise click.exceptions.Exit(ExitCode.INTERRUPTED) from None
    finally:
        progress.clear()


def _follow(
    change: Change,
    cluster: str,
    timeout_s: float | None,
    reached: Callable[[GoalState], None] | None,
    progress: Progress,
) -> None:
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    answered_at = time.monotonic()
    reported: set[str] = set()
    pause_s, show_at = FIRST_POLL_S, 0.0
    while True:
        if hosts := _ask(change, cluster, progress):
            answered_at = time.monotonic()
        elif time.monotonic() > answered_at + RETURN_S and members_left_by(os.environ, cluster) is not None:
            raise NotRunningError(f"the cluster {cluster!r} has stopped, and {change.title} with it")
        outcome = outcome_of(change, hosts)
        for each in outcome.states:
            if reached is not None and each.progress is GoalProgress.REACHED and each.goal.name not in reported:
                reported.add(each.goal.name)
                progress.clear()
                reached(each)
        if outcome.progress is GoalProgress.FAILED:
            # The command line puts its name only before a message of one line.
            raise OperationError(f"quaestor: {outcome.fault}" if "\n" in outcome.fault else outcome.fault)
        if outcome.progress is GoalProgress.REACHED:
            return
        left_s = None if deadline is None else deadline - time.monotonic()
        if left_s is not None and left_s <= 0:
            progress.clear()
            click.echo(f"quaestor: {report_delay(outcome, timeout_s or 0.0)}", err=True)
            raise click.exceptions.Exit(ExitCode.TIMED_OUT)
        if hosts and time.monotonic() >= show_at:
            _show(tuple(hosts.values()), outcome, left_s, progress)
            show_at = time.monotonic() + POLL_S
        time.sleep(pause_s if left_s is None else min(pause_s, left_s))
        pause_s = min(POLL_S, 2 * pause_s)


def _ask(change: Change, cluster: str, progress: Progress) -> dict[str, HostView]:
    """Return the hosts that a change is about; none: the cluster does not answer at the moment."""
    try:
        return ask_about(running_cluster(cluster), has_others=change.names_hosts)
    except NotRunningError as error:
        # The members go on while their cluster's actors are replaced.
        progress.show(f"waiting for the cluster: {error}")
        return {}


def _show(hosts: Sequence[HostView], outcome: Outcome, left_s: float | None, progress: Progress) -> None:
    now, host = time.time(), outcome.change.host
    if found := blockers(hosts, outcome.states, now):
        count = count_line(outcome.states)
        doing, next_step = f"{count} done, {blocker_line(found)}" if count else blocker_line(found), found[0].next_step
    else:
        # All that is left is the verdict on a configuration, or its commit.
        agents = [agent for each in hosts if each.name == host and each.tree is not None for agent in each.tree.agents]
        is_judged = outcome.configuration is not None and outcome.configuration.result not in ON_TRIAL
        doing = (
            "waiting for the actors"
            if is_judged
            else f"waiting for the verdict: {how_far(agents) or 'no member changes'}"
        )
        next_step = settling(agents, now)
    step = "" if outcome.configuration is None else outcome.configuration.step
    progress.show(": ".join(filter(None, (host, step, doing))), left_s=left_s, next_step=next_step)
