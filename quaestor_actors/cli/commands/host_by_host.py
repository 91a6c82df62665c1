"""Showing the plan of a new configuration, asking for confirmation, and changing one host after the other."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass

import click

from quaestor_actors.cli.commands.scale import print_change
from quaestor_actors.cli.terminal.following import follow
from quaestor_actors.core.changes.confirmation import is_same_configuration
from quaestor_actors.core.changes.plan import Plan, summed_up
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.actions.rounds import OutdatedPlanError, Round, change_host, check_digest, plans_of
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import THIS_HOST, fetch_here_in
from quaestor_actors.operations.views.changes import change_lines
from quaestor_actors.operations.views.plan import list_steps, located, unchanged, under_way
from quaestor_actors.operations.waiting.outcome import Change

TIMEOUT_S = 300.0

_UNASKED_PLANS = 3
"""How many further plans for the same configuration `--yes` confirms."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """What the user has said about a change."""

    verb: str
    yes: bool
    """Do not ask."""
    no_wait: bool = False
    timeout_s: float | None = None
    """For each host; None: the default."""
    digest: str = ""
    """That of an earlier plan, which takes the place of the question; empty: there is none."""


def carry_out(this: Round, options: Options, *, file: str = "") -> None:
    """Show what will change on the hosts, ask whether to go on, and change one after the other.

    Args:
        this: the round.
        options: of the command.
        file: the leading file of the configuration, if the round is about this host alone.

    Raises:
        ConflictError: a host cannot use the configuration, or the plan has changed; nothing was done.
        OperationError: a host has failed, and the ones after it have not changed; or a host was left out.
        click.exceptions.Exit: the user does not want it, the time is over, or Ctrl+C.
    """
    for reason in this.left_out:
        click.echo(f"quaestor: left out: {reason}", err=True)
    plans = plans_of(this)
    if options.digest:
        try:
            check_digest(this, plans, options.digest)
        except OutdatedPlanError as error:
            raise _refuse(error) from error
    _show(this, plans, file)
    if not (options.yes or options.digest) and any(plan.actions for plan in plans.values()):
        confirm()
    if this.order == (THIS_HOST,):
        change = _begin(this, THIS_HOST, plans[THIS_HOST], options, file)
        if not options.no_wait:
            follow_change(change, this.directory.name, options.timeout_s)
        return
    changes = [_change_among_others(this, host, plans[host], options) for host in this.order]
    # A later host may be the coordinator, and have placed new floating members on an earlier one.
    for change in changes[:-1]:
        follow(change, this.directory.name, TIMEOUT_S if options.timeout_s is None else options.timeout_s)
    if this.left_out:
        raise OperationError("not all hosts have the configuration; name those that were left out when they are back")


def _show(this: Round, plans: Mapping[str, Plan], file: str) -> None:
    """Print the actions, and beside them their steps, or that there are none."""
    notes = []
    for host, plan in plans.items():
        for action in located(summed_up(plan.actions), host):
            click.echo(str(action))
        notes += list_steps(plan, host)
    if THIS_HOST in plans and not plans[THIS_HOST].actions:
        tree = fetch_here_in(this.directory).tree
        notes = [unchanged(file, under_way(tree)), *change_lines(tree.change, tree.agents, time.time())]
    for line in notes:
        click.echo(line, err=True)


def _begin(this: Round, host: str, plan: Plan, options: Options, file: str = "") -> Change:
    """Have one host begin the confirmed change. On a terminal, a changed plan is shown and confirmed anew."""
    unasked = _UNASKED_PLANS if options.yes else 0
    while True:
        try:
            return change_host(this, host, plan, options.verb)
        except OutdatedPlanError as error:
            # The file watch may have begun these very files, or given them up, since the plan was made.
            unasked = unasked - 1 if is_same_configuration(plan, error.plans[host]) else -1
            if options.digest or (unasked < 0 and not sys.stdin.isatty()):
                raise _refuse(error) from error
            click.echo(f"quaestor: {error}", err=True)
            plan = error.plans[host]
        _show(this, {host: plan}, file)
        if unasked < 0:
            confirm()


def _refuse(error: OutdatedPlanError) -> ConflictError:
    return ConflictError(f"{error}; it was not run, and `{quaestor('plan')}` shows the current one")


def _change_among_others(this: Round, host: str, plan: Plan, options: Options) -> Change:
    """Change one of several hosts, and wait for the result. Unless that is good, say where the others stand."""
    rest = _describe_others(this.order, host)
    try:
        change = _begin(this, host, plan, options)
        follow(change, this.directory.name, TIMEOUT_S if options.timeout_s is None else options.timeout_s)
    except (click.exceptions.Exit, click.Abort, KeyboardInterrupt):
        click.echo(f"quaestor: {rest}", err=True)
        raise
    except ConflictError as error:
        # Exit code 5 says that nothing has changed.
        kind = ConflictError if host == this.order[0] else OperationError
        raise kind(f"{options.verb} on {host} has failed: {error}\n{rest}") from error
    except (NotRunningError, OperationError) as error:
        raise type(error)(f"{error}\n{rest}") from error
    if change.configuration is not None:
        click.echo(f"{host}: configuration {change.configuration.number} is in force")
    return change


def _describe_others(order: tuple[str, ...], current: str) -> str:
    """Return, for people, the configurations of the hosts before and after the present one."""
    changed, later = order[: order.index(current)], order[order.index(current) + 1 :]
    parts = [f"{', '.join(later)}: not changed"] if later else []
    if changed:
        back = quaestor("rollback", "--hosts", ",".join(changed))
        parts.append(f"{', '.join(changed)}: changed; `{back}` restores the previous configuration")
    return "; ".join(parts) or "there is no other host"


def follow_change(change: Change, cluster: str, timeout_s: float | None) -> None:
    """Wait for a change of this host's configuration, and print each member that is done; None: the default time."""
    follow(change, cluster, TIMEOUT_S if timeout_s is None else timeout_s, print_change)


def confirm() -> None:
    """Ask whether to go on.

    Raises:
        UsageError: there is no terminal to ask on.
        click.exceptions.Exit: the user does not want it.
    """
    if not sys.stdin.isatty():
        raise click.UsageError("there is no terminal to ask for confirmation: add --yes")
    if not click.confirm("Go on?", err=True):
        click.echo("nothing was done", err=True)
        raise click.exceptions.Exit(ExitCode.FAILED)
