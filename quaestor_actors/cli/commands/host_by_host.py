"""Shows the plan of a new configuration, asks for confirmation, and changes one host after the other."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import click

from quaestor_actors.actors.messages.configuration import ConfigurationReply
from quaestor_actors.cli.commands.scale import print_member_change
from quaestor_actors.cli.terminal.following import wait_for_change
from quaestor_actors.core.changes.confirmation import is_same_configuration
from quaestor_actors.core.changes.plan import ChangePlan, summarize_actions
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.actions.host_rollout import (
    HostRollout,
    OutdatedPlanError,
    change_host,
    check_digest,
    claim_deploy,
    fetch_plans,
    finish_rollout,
    roll_out,
)
from quaestor_actors.operations.actions.release_rollout import take_back
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.views.changes import describe_change, describe_unrecorded
from quaestor_actors.operations.views.plan import (
    describe_empty_plan,
    format_plan_steps,
    list_unfinished,
    qualify_actions,
)
from quaestor_actors.operations.waiting.outcome import RequestedChange
from quaestor_actors.util.data_classes import dataclass

CHANGE_TIMEOUT_S = 300.0

_MAX_CONFIRMATIONS = 3
"""The number of times that `--yes` confirms a plan anew when it changes before it could be carried out."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeOptions:
    command: str
    yes: bool
    no_wait: bool = False
    timeout_s: float | None = None
    """For each host; None for the default."""
    digest: str = ""
    """That of a plan which the user has confirmed already, if any."""


def run_rollout(rollout: HostRollout, options: ChangeOptions, *, local: ConfigurationReply | None = None) -> None:
    """Show what will change on the hosts, ask for confirmation, and change one host after the other.

    `local` is the launcher's reply to the request for a plan, if the rollout is about this host alone.

    Raises:
        ConflictError: a host cannot use the configuration, or the plan has changed; nothing was done.
        OperationError: a host has failed, and the ones after it have not changed; or a host was left out.
        click.exceptions.Exit: the user declines, the time is over, or Ctrl+C.
    """
    for reason in rollout.skipped_hosts.values():
        click.echo(f"quaestor: left out: {reason}", err=True)
    plans = fetch_plans(rollout, None if local is None else {LOCAL_HOST_PLACEHOLDER: local})
    file = "" if local is None else local.main_file
    if options.digest:
        try:
            check_digest(rollout, plans, options.digest)
        except OutdatedPlanError as error:
            raise _refuse_outdated(error) from error
    _print_plans(rollout, plans, file)
    if rollout.release:
        click.echo(f"all hosts get release {rollout.release}", err=True)
    has_actions = rollout.promotion is not None or any(plan.actions for plan in plans.values())
    if has_actions and not (options.yes or options.digest):
        confirm()
    pending = [host for host in rollout.host_order if host != LOCAL_HOST_PLACEHOLDER]
    with claim_deploy(rollout):
        with _report_others(rollout, pending, options):
            for change in roll_out(rollout, lambda host: _begin_change(rollout, host, plans[host], options, file)):
                if not options.no_wait:
                    await_change(change, rollout.cluster, options.timeout_s)
                elif unrecorded := describe_unrecorded(rollout.cluster.fetch_tree().change):
                    raise OperationError(unrecorded)
                if (host := _find_current(rollout, pending)) and change.configuration is not None:
                    pending.remove(host)
                    click.echo(f"{host}: configuration {change.configuration.number} is in force")
        finish_rollout(rollout)


def _print_plans(rollout: HostRollout, plans: Mapping[str, ChangePlan], file: str) -> None:
    """Print each host's planned actions, and on standard error the plan's steps or that nothing changes."""
    remarks = []
    for host, plan in plans.items():
        for action in qualify_actions(summarize_actions(plan.actions), host):
            click.echo(str(action))
        remarks += format_plan_steps(plan, host)
    if LOCAL_HOST_PLACEHOLDER in plans and not plans[LOCAL_HOST_PLACEHOLDER].actions:
        tree = rollout.cluster.fetch_tree()
        remarks = [
            describe_empty_plan(file, list_unfinished(tree)),
            *describe_change(tree.change, tree.agents, time.time()),
        ]
    for line in remarks:
        click.echo(line, err=True)


def _begin_change(
    rollout: HostRollout, host: str, plan: ChangePlan, options: ChangeOptions, file: str
) -> RequestedChange:
    """Start the configuration change on one host, whose plan the user has confirmed.

    If the plan has changed since then, show the new one and ask the user to confirm it, which needs a terminal.
    """
    confirmations_left = _MAX_CONFIRMATIONS if options.yes else 0
    while True:
        try:
            return change_host(rollout, host, plan, options.command)
        except OutdatedPlanError as error:
            # The file watch may have begun these very files, or given them up, since the plan was made.
            confirmations_left = confirmations_left - 1 if is_same_configuration(plan, error.plans[host]) else -1
            if options.digest or (confirmations_left < 0 and not sys.stdin.isatty()):
                raise _refuse_outdated(error) from error
            click.echo(f"quaestor: {error}", err=True)
            plan = error.plans[host]
        _print_plans(rollout, {host: plan}, file)
        if confirmations_left < 0:
            confirm()


def _refuse_outdated(error: OutdatedPlanError) -> ConflictError:
    return ConflictError(f"{error}; it was not run, and `{format_advised_command('plan')}` shows the current one")


@contextmanager
def _report_others(rollout: HostRollout, pending: list[str], options: ChangeOptions) -> Iterator[None]:
    """Add the state of the other hosts to whatever ends a rollout at the first `pending` host that is not skipped.

    A deploy to all hosts that has failed is taken back first.
    """
    try:
        yield
    except click.exceptions.Exit, click.Abort, KeyboardInterrupt:
        if host := _find_current(rollout, pending):
            click.echo(f"quaestor: {_describe_others(rollout, host)}", err=True)
        raise
    except (ConflictError, NotRunningError, OperationError) as error:
        host, is_refused = _find_current(rollout, pending), isinstance(error, ConflictError)
        # Exit code 5 says that nothing has changed.
        is_unchanged = is_refused and host == rollout.host_order[0]
        if rollout.base_release and not is_unchanged and not isinstance(error, NotRunningError):
            rest = "\n".join(_take_back(rollout, options))
        elif host:
            rest = _describe_others(rollout, host)
        else:
            raise
        if not is_refused:
            raise type(error)(f"{error}\n{rest}".rstrip()) from error
        kind = ConflictError if is_unchanged else OperationError
        raise kind(f"{options.command} on {host} has failed: {error}\n{rest}".rstrip()) from error


def _find_current(rollout: HostRollout, pending: list[str]) -> str:
    return next((host for host in pending if host not in rollout.skipped_hosts), "")


def _take_back(rollout: HostRollout, options: ChangeOptions) -> Iterator[str]:
    """Wait for each host that goes back, and yield its result."""
    for change in take_back(rollout):
        try:
            await_change(change, rollout.cluster, options.timeout_s)
            yield f"{change.reconfigured_host}: back on release {rollout.base_release}"
        except OperationError as error:
            yield f"{error}; `{format_advised_command('rollback', '--hosts', 'all')}` tries again"


def _describe_others(rollout: HostRollout, current: str) -> str:
    order = [host for host in rollout.host_order if host not in rollout.skipped_hosts]
    changed, later = order[: order.index(current)], order[order.index(current) + 1 :]
    parts = [f"{', '.join(later)}: not changed"] if later else []
    if changed:
        back = format_advised_command("rollback", "--hosts", "all" if rollout.release else ",".join(changed))
        parts.append(f"{', '.join(changed)}: changed; `{back}` restores the previous configuration")
    return "; ".join(parts) or "there is no other host"


def await_change(change: RequestedChange, cluster: RunningCluster, timeout_s: float | None) -> None:
    """Wait for a change of one host's configuration. If it is about this host alone, print each member that is done."""
    limit_s = CHANGE_TIMEOUT_S if timeout_s is None else timeout_s
    wait_for_change(change, cluster, limit_s, None if change.reconfigured_host else print_member_change)


def confirm() -> None:
    """Ask the user whether to continue, and exit if not."""
    if not sys.stdin.isatty():
        raise click.UsageError("there is no terminal to ask for confirmation: add --yes")
    if not click.confirm("Go on?", err=True):
        click.echo("nothing was done", err=True)
        raise click.exceptions.Exit(ExitCode.FAILED)
