"""Following a command until its members have reached their goals, or cannot reach them any more."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.cli.advice import quaestor
from quaestor_actors.cli.asking.hosts import THIS_HOST, ask_hosts, ask_status, running_cluster
from quaestor_actors.cli.drawing.changes import how_far, settling
from quaestor_actors.cli.drawing.progress import Progress
from quaestor_actors.cli.drawing.terminal import ColourChoice, screen_of
from quaestor_actors.cli.exit_codes import ExitCode
from quaestor_actors.cli.goals.goals import (
    Goal,
    GoalProgress,
    GoalState,
    after_verdict,
    blocker_line,
    blockers,
    check,
    count_line,
    report,
)
from quaestor_actors.core.operator.history import Result
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.system.network.running_clusters import members_left_by

POLL_S = 0.25
FIRST_POLL_S = 0.01
"""The pause after the first look: many goals are reached at once. Each further one is twice as long, up to `POLL_S`."""
TIMEOUT_S = 60.0
"""How long a command waits by default until its members have reached their goals."""
RETURN_S = 5.0
"""A service manager restarts a cluster that has ended within this time."""

FAILED = frozenset({Result.ROLLED_BACK, Result.PAUSED, Result.ABORTED})


@dataclass(frozen=True, slots=True, kw_only=True)
class Order:
    """A command that has been given to a cluster."""

    title: str
    """For people: `restart Worker`."""
    cluster: str
    goals: tuple[Goal, ...]
    timeout_s: float | None
    """None: no limit."""
    reached: Callable[[GoalState], None]
    """Called once for each goal that has been reached."""
    verdict_after: int | None = None
    """The number of the last configuration before the command, which brings another one; None: it brings none."""


def progress_on_stderr() -> Progress:
    """Return the place where a command reports progress while it waits."""
    return Progress(sys.stderr, is_drawn=screen_of(sys.stderr, ColourChoice.NEVER, os.environ).is_terminal)


def follow(order: Order) -> None:
    """Wait until all goals have been reached. Ctrl+C ends the waiting, and the cluster goes on.

    Raises:
        OperationError: the cluster will not reach some goals by itself.
        click.exceptions.Exit: the time is over, or Ctrl+C.
    """
    progress = progress_on_stderr()
    try:
        _follow(order, progress)
    except KeyboardInterrupt:
        progress.clear()
        click.echo(
            f"quaestor: no longer watching; the cluster continues with {order.title}: `{quaestor('status')}` shows "
            f"how far it is, `{quaestor('events', '-f')}` what happens",
            err=True,
        )
        raise click.exceptions.Exit(ExitCode.INTERRUPTED) from None
    finally:
        progress.clear()


def _follow(order: Order, progress: Progress) -> None:
    deadline = None if order.timeout_s is None else time.monotonic() + order.timeout_s
    answered_at = time.monotonic()
    reported: set[str] = set()
    pause_s, show_at = FIRST_POLL_S, 0.0
    while True:
        hosts = _ask(order, progress)
        if hosts is not None:
            answered_at = time.monotonic()
        elif time.monotonic() > answered_at + RETURN_S and members_left_by(os.environ, order.cluster) is not None:
            raise NotRunningError(f"the cluster {order.cluster!r} has stopped, and {order.title} with it")
        states = [] if hosts is None else check(hosts, _goals_now(order, hosts))
        for each in states:
            if each.progress is GoalProgress.REACHED and each.goal.name not in reported:
                reported.add(each.goal.name)
                progress.clear()
                order.reached(each)
        is_judged = hosts is not None and _is_judged(order, hosts)
        if is_judged and all(each.progress is not GoalProgress.OPEN for each in states):
            break
        left_s = None if deadline is None else deadline - time.monotonic()
        if left_s is not None and left_s <= 0:
            progress.clear()
            headline = f"quaestor: after {order.timeout_s:g} s {order.title} is not done, and continues:"
            click.echo(report(states, headline), err=True)
            raise click.exceptions.Exit(ExitCode.TIMED_OUT)
        if hosts is not None and time.monotonic() >= show_at:
            _show(hosts, states, left_s, progress)
            show_at = time.monotonic() + POLL_S
        time.sleep(pause_s if left_s is None else min(pause_s, left_s))
        pause_s = min(POLL_S, 2 * pause_s)
    if any(each.progress is GoalProgress.FAILED for each in states):
        raise OperationError(report(states, f"quaestor: {order.title} has failed:"))


def _goals_now(order: Order, hosts: Sequence[HostView]) -> tuple[Goal, ...]:
    tree = hosts[0].tree if hosts else None
    if order.verdict_after is None or tree is None:
        return order.goals
    return after_verdict(order.goals, tree.change, order.verdict_after + 1)


def _is_judged(order: Order, hosts: Sequence[HostView]) -> bool:
    """Return whether the cluster has judged the configuration that the command has brought, if it has brought one.

    Raises:
        OperationError: the configuration has failed.
    """
    tree = hosts[0].tree if hosts else None
    if order.verdict_after is None or tree is None or tree.change is None:
        return True
    if tree.change.number <= order.verdict_after:
        return bool(order.goals)
    if tree.change.result in FAILED:
        raise OperationError(f"{order.title} has failed: {tree.change.differs}")
    return tree.change.result != Result.TRIAL


def _ask(order: Order, progress: Progress) -> Sequence[HostView] | None:
    """Return the hosts that the goals are about; None: the cluster does not answer at the moment."""
    try:
        has_others = any(goal.host for goal in order.goals)
        return tuple(ask_about(running_cluster(order.cluster), has_others=has_others).values())
    except NotRunningError as error:
        # The members go on while their cluster's actors are replaced.
        progress.show(f"waiting for the cluster: {error}")
        return None


def ask_about(directory: Path, *, has_others: bool) -> dict[str, HostView]:
    """Return the hosts that a change is about, by name and with their present trees.

    Args:
        directory: the cluster's runtime directory.
        has_others: it is about hosts that have names, and not about this one alone.

    Raises:
        NotRunningError: the cluster does not answer at the moment.
    """
    if has_others:
        return ask_status(directory)
    hosts, _ = ask_hosts(directory, {THIS_HOST: StatusRequest(request_id="")})
    return hosts


def _show(hosts: Sequence[HostView], states: Sequence[GoalState], left_s: float | None, progress: Progress) -> None:
    now = time.time()
    if not (found := blockers(hosts, states, now)):
        # All that is left is the verdict on a configuration.
        agents = [agent for host in hosts if host.tree is not None for agent in host.tree.agents]
        progress.show(
            f"waiting for the verdict: {how_far(agents) or 'no member changes'}",
            left_s=left_s,
            next_step=settling(agents, now),
        )
        return
    count = count_line(states)
    change = f"{count} done, {blocker_line(found)}" if count else blocker_line(found)
    progress.show(change, left_s=left_s, next_step=found[0].next_step)
