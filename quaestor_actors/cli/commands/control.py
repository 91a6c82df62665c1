"""`quaestor start`, `stop`, `restart`, `drain` and `run-now`: control the members of a running cluster."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import click

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.cli.options import cluster_option, declare_timeout_option
from quaestor_actors.cli.shell_completion import complete_selectors
from quaestor_actors.cli.terminal.following import DEFAULT_WAIT_TIMEOUT_S, wait_for_change
from quaestor_actors.errors import ConflictError, NotRunningError
from quaestor_actors.operations.actions.members import name_command, run_member_command
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.views.text import escape_unprintable, format_state
from quaestor_actors.operations.waiting.goals import GoalCheckResult

selectors_argument = click.argument(
    "selectors", nargs=-1, required=True, metavar="SELECTOR...", shell_complete=complete_selectors
)


def add_wait_options(command: Callable[..., Any]) -> Callable[..., Any]:
    no_wait = click.option("--no-wait", is_flag=True, help="Exit as soon as the cluster has received the command.")
    timeout = declare_timeout_option(help="Exit with 124 after this many seconds. The cluster continues the change.")
    return no_wait(timeout(command))


def _add_member_options(command: Callable[..., Any]) -> Callable[..., Any]:
    return selectors_argument(add_wait_options(cluster_option(command)))


def _run_and_wait(
    command: MemberCommand, selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None
) -> None:
    cluster, verb, is_run = find_running_cluster(name), name_command(command), command is MemberCommand.RUN_NOW
    if timeout_s is None and command not in {MemberCommand.RESTART_ROLLING, MemberCommand.RUN_NOW}:
        timeout_s = DEFAULT_WAIT_TIMEOUT_S
    change = run_member_command(cluster, command, selectors)

    def print_reached(state: GoalCheckResult) -> None:
        result = escape_unprintable(state.reason) if is_run else format_state(state.state)
        click.echo(f"{verb} {state.goal.name}: {result}")

    if no_wait:
        for goal in change.goals:
            click.echo(f"{verb} {goal.name}: requested")
    elif change.goals:
        # A remark has reported the error already.
        wait_for_change(replace(change, error=""), cluster, timeout_s, print_reached)
    if change.error:
        raise click.exceptions.Exit(ExitCode.FAILED)


@click.command()
@_add_member_options
def start(selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None) -> None:
    """Start members that were stopped or given up, and put drained members back into discovery.

    Members that are already serving keep running. The command waits until all members are serving. The default timeout
    is 60 seconds.

    SELECTOR is a member (Worker/2), an agent (Worker) or `all`. It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor start Worker/2
    """
    try:
        _run_and_wait(MemberCommand.START, selectors, name, no_wait=no_wait, timeout_s=timeout_s)
    except (ConflictError, NotRunningError) as error:
        if not all(map(os.path.isfile, selectors)):
            raise
        # This is how pm2 starts a program.
        raise type(error)(f"{error}; to run a new program, use `quaestor init -- COMMAND`") from error


@click.command()
@_add_member_options
def stop(selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None) -> None:
    """Deregister members, let them finish their requests, and stop them.

    The members stay stopped until you start them. The command waits until they have stopped. The default timeout is 60
    seconds.

    SELECTOR is a member (Worker/2), an agent (Worker) or `all`. It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor stop Worker/2
    """
    _run_and_wait(MemberCommand.STOP, selectors, name, no_wait=no_wait, timeout_s=timeout_s)


@click.command()
@click.option(
    "--rolling", is_flag=True, help="Restart at most maxUnavailable members of an agent at a time on each host."
)
@_add_member_options
def restart(
    selectors: tuple[str, ...], name: str | None, *, rolling: bool, no_wait: bool, timeout_s: float | None
) -> None:
    """Stop members gracefully, and start them again. Stopped members start too.

    By default all members restart at once. With --rolling they restart one after another: each waits until the previous
    replacement is serving. If a replacement does not serve, the remaining members keep running unchanged. Each host
    does its own rolling restart. Several agents restart in the order of `dependsOn`.

    The command waits until all members are serving. The default timeout is 60 seconds. With --rolling there is no
    default timeout.

    SELECTOR is a member (Worker/2), an agent (Worker) or `all`. It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor restart Worker --rolling
    """
    command = MemberCommand.RESTART_ROLLING if rolling else MemberCommand.RESTART
    _run_and_wait(command, selectors, name, no_wait=no_wait, timeout_s=timeout_s)


@click.command()
@_add_member_options
def drain(selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None) -> None:
    """Take members out of discovery. They keep running, finish their requests and get no new ones.

    They stay drained across restarts, until `quaestor start` puts them back. The command waits until no request is
    running. The default timeout is 60 seconds.

    SELECTOR is a member (Worker/2), an agent (Worker) or `all`. It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor drain Worker/2
    """
    _run_and_wait(MemberCommand.DRAIN, selectors, name, no_wait=no_wait, timeout_s=timeout_s)


@click.command(name="run-now")
@_add_member_options
def run_now(selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None) -> None:
    """Run a job now, and wait for its result.

    The command exits with 0 if the run succeeds, and with 1 otherwise. If the job is already running, its
    overlappingRuns decides what happens. A paused job runs too.

    SELECTOR is a job (Backup). It covers all hosts that run the job unless you name one (Backup@a3).

    Example: quaestor run-now Backup
    """
    _run_and_wait(MemberCommand.RUN_NOW, selectors, name, no_wait=no_wait, timeout_s=timeout_s)
