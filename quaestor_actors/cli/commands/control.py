"""`quaestor start`, `stop`, `restart`, `drain` and `run-now`: command members of a running cluster."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any

import click

from quaestor_actors.actors.messages.agent import Command
from quaestor_actors.cli.options import Seconds, cluster_option
from quaestor_actors.cli.shell_completion import selector_names
from quaestor_actors.cli.terminal.following import TIMEOUT_S, follow
from quaestor_actors.errors import ConflictError, NotRunningError
from quaestor_actors.operations.actions.members import command_members
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import running_cluster
from quaestor_actors.operations.views.text import printable, words
from quaestor_actors.operations.waiting.goals import GoalState
from quaestor_actors.operations.waiting.outcome import Change

selectors_argument = click.argument(
    "selectors", nargs=-1, required=True, metavar="SELECTOR...", shell_complete=selector_names
)


def wait_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Give a verb the options for waiting until its members have reached their goals."""
    no_wait = click.option("--no-wait", is_flag=True, help="Exit as soon as the cluster has received the command.")
    timeout = click.option(
        "--timeout",
        "timeout_s",
        type=Seconds(min=0, max=86400),
        metavar="S",
        help="Exit with 124 after this many seconds. The cluster continues the change.",
    )
    return no_wait(timeout(command))


def _command(
    command: Command, selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None
) -> None:
    """Command members on their hosts. Unless every selector names a member, nothing is done."""
    directory = running_cluster(name)
    is_run = command is Command.RUN_NOW
    verb = "run-now" if is_run else command.value.partition("_")[0]
    commanded = command_members(directory, command, selectors)

    def reached(state: GoalState) -> None:
        click.echo(f"{verb} {state.goal.name}: {printable(state.reason) if is_run else words(state.state)}")

    if no_wait:
        for goal in commanded.goals:
            click.echo(f"{verb} {goal.name}: requested")
    elif commanded.goals:
        title = f"{verb} {' '.join(selectors)}"
        follow(Change(title=title, goals=commanded.goals), directory.name, timeout_s, reached)
    if commanded.has_failed:
        raise click.exceptions.Exit(ExitCode.FAILED)


def _or_default(timeout_s: float | None) -> float:
    return TIMEOUT_S if timeout_s is None else timeout_s


@click.command()
@selectors_argument
@wait_options
@cluster_option
def start(selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None) -> None:
    """Start members that were stopped or given up, and put drained members back into discovery.

    Members that are already serving keep running. The command waits until all members are serving. The default timeout
    is 60 seconds.

    SELECTOR is a member (Worker/2), an agent (Worker) or `all`. It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor start Worker/2
    """
    try:
        _command(Command.START, selectors, name, no_wait=no_wait, timeout_s=_or_default(timeout_s))
    except (ConflictError, NotRunningError) as error:
        if not all(map(os.path.isfile, selectors)):
            raise
        # pm2 starts a program so.
        raise type(error)(f"{error}; `quaestor init -- COMMAND` has a cluster run a program") from error


@click.command()
@selectors_argument
@wait_options
@cluster_option
def stop(selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None) -> None:
    """Deregister members, let them finish their requests, and stop them.

    The members stay stopped until you start them. The command waits until they have stopped. The default timeout is 60
    seconds.

    SELECTOR is a member (Worker/2), an agent (Worker) or `all`. It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor stop Worker/2
    """
    _command(Command.STOP, selectors, name, no_wait=no_wait, timeout_s=_or_default(timeout_s))


@click.command()
@selectors_argument
@click.option(
    "--rolling", is_flag=True, help="Restart at most maxUnavailable members of an agent at a time on each host."
)
@wait_options
@cluster_option
def restart(
    selectors: tuple[str, ...], name: str | None, *, rolling: bool, no_wait: bool, timeout_s: float | None
) -> None:
    """Stop members gracefully, and start them again. Stopped members start too.

    By default all members restart at once. With --rolling they restart one after another: each waits until the previous
    replacement is serving. If a replacement does not serve, the remaining members keep running unchanged. Each host
    does its own rolling restart.

    The command waits until all members are serving. The default timeout is 60 seconds. With --rolling there is no
    default timeout.

    SELECTOR is a member (Worker/2), an agent (Worker) or `all`. It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor restart Worker --rolling
    """
    command = Command.RESTART_ROLLING if rolling else Command.RESTART
    limit_s = timeout_s if rolling else _or_default(timeout_s)
    _command(command, selectors, name, no_wait=no_wait, timeout_s=limit_s)


@click.command()
@selectors_argument
@wait_options
@cluster_option
def drain(selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None) -> None:
    """Take members out of discovery. They keep running, finish their requests and get no new ones.

    They stay drained across restarts, until `quaestor start` puts them back. The command waits until no request is
    running. The default timeout is 60 seconds.

    SELECTOR is a member (Worker/2), an agent (Worker) or `all`. It covers all hosts unless you name one (Worker/2@a3).

    Example: quaestor drain Worker/2
    """
    _command(Command.DRAIN, selectors, name, no_wait=no_wait, timeout_s=_or_default(timeout_s))


@click.command(name="run-now")
@selectors_argument
@wait_options
@cluster_option
def run_now(selectors: tuple[str, ...], name: str | None, *, no_wait: bool, timeout_s: float | None) -> None:
    """Run a job now, and wait for its result.

    The command exits with 0 if the run succeeds, and with 1 otherwise. If the job is already running, its
    overlappingRuns decides what happens. A paused job runs too.

    SELECTOR is a job (Backup). It covers all hosts that run the job unless you name one (Backup@a3).

    Example: quaestor run-now Backup
    """
    _command(Command.RUN_NOW, selectors, name, no_wait=no_wait, timeout_s=timeout_s)
