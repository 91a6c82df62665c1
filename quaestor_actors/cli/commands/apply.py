"""`quaestor apply`: have the running cluster read its configuration again, and wait until it runs as configured."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click

from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest, ReloadReply, ReloadRequest
from quaestor_actors.adapters.machine.user_name import user_name
from quaestor_actors.adapters.records import kept_secrets, runtime_directory
from quaestor_actors.adapters.records.launchers import BALANCER_ALONE
from quaestor_actors.cli.acting.rounds import Round, begin
from quaestor_actors.cli.acting.trial import wait_for_launcher
from quaestor_actors.cli.asking.configuration import Reader, Reading, as_launched, read_cluster, read_load_balancer
from quaestor_actors.cli.asking.hosts import ask_root, fetch_here_in, running_cluster
from quaestor_actors.cli.commands.control import wait_options
from quaestor_actors.cli.commands.host_by_host import carry_out
from quaestor_actors.cli.commands.scale import print_change
from quaestor_actors.cli.drawing.changes import change_lines
from quaestor_actors.cli.drawing.plan import unchanged, under_way
from quaestor_actors.cli.exit_codes import ExitCode
from quaestor_actors.cli.goals.following import Order, follow
from quaestor_actors.cli.goals.goals import Goal, goals_of_plan
from quaestor_actors.cli.options import carry_option, cluster_option, hosts_option
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.operator.change import Canary, typed_canary
from quaestor_actors.core.operator.history import Result
from quaestor_actors.core.operator.plan import summed_up
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.system.network.running_clusters import launch_command

TIMEOUT_S = 300.0

yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation. Required without a terminal.")


def _canary(_context: click.Context, _parameter: click.Parameter, value: str | None) -> Canary | None:
    """Return the canary that the option names."""
    try:
        return None if value is None else typed_canary(value)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


@click.command()
@yes_option
@click.option(
    "--canary",
    metavar="N|N%",
    callback=_canary,
    help="Change only this many members of each agent, until `quaestor promote` or `quaestor abort`.",
)
@hosts_option
@carry_option
@wait_options
@cluster_option
def apply(
    name: str | None,
    *,
    yes: bool,
    canary: Canary | None,
    hosts: str | None,
    carry: bool,
    no_wait: bool,
    timeout_s: float | None,
) -> None:
    """Make the running cluster read its configuration files again, and wait until they are in force.

    If the files have errors, the command reports them and changes nothing. Otherwise it shows the changes, as `quaestor
    plan` does, and asks for confirmation. Then it waits until every changed member runs as configured. The default
    timeout is 300 seconds.

    By default, the cluster rolls back to the last good configuration if the first new process fails. The command then
    exits with 1.

    The command changes only this host. With --hosts it changes one host at a time, and stops at the first that fails.

    Example: quaestor apply --yes
    """
    directory = running_cluster(name)
    if hosts is not None or carry:
        if canary is not None or no_wait:
            raise click.UsageError("--hosts waits for each host before the next one: leave out --canary and --no-wait")
        this = round_of(directory, hosts, TIMEOUT_S if timeout_s is None else timeout_s, carry=carry)
        carry_out(this, None if yes else confirm)
        return
    change_to(
        read_for(directory),
        directory,
        lambda request_id: ReloadRequest(request_id=request_id, by=user_name(), canary=canary),
        Waiting(title="apply", yes=yes, no_wait=no_wait, timeout_s=timeout_s, canary=canary),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Waiting:
    """How a change is carried out."""

    title: str
    """The verb."""
    yes: bool
    """Do not ask."""
    no_wait: bool
    timeout_s: float | None
    canary: Canary | None = None
    """How many members of each agent change; None: all."""


def change_to(reading: Reading, directory: Path, request: Callable[[str], ReloadRequest], waiting: Waiting) -> None:
    """Show what a configuration will change in the running cluster, ask whether to go on, and wait until that is done.

    Args:
        reading: the configuration.
        directory: the cluster's runtime folder.
        request: makes the request to the launcher from its id.
        waiting: the options of the verb.

    Raises:
        ConflictError: the cluster cannot make this change while it runs.
        click.exceptions.Exit: the user does not want it.
    """
    for remark in reading.remarks:
        click.echo(remark, err=True)
    reply = ask_root(directory, lambda request_id: PlanRequest(request_id=request_id, spec=reading.spec), PlanReply)
    if reply.plan.refusal is not None:
        raise reading.lacking or ConflictError(reply.plan.refusal)
    before = fetch_here_in(directory).tree
    goals = goals_of_plan(reply.plan, reading.spec, before)
    for action in summed_up(reply.plan.actions):
        click.echo(str(action))
    if not reply.plan.actions:
        remark = unchanged(str(reading.files[0]), under_way(before))
        for line in (remark, *change_lines(before.change, before.agents, time.time())):
            click.echo(line, err=True)
    elif not waiting.yes:
        confirm()
    # Changes that concern only other hosts need no action here, but the files are still new.
    result = None if before.change is None else before.change.result
    is_new = bool(reply.plan.actions) or reading.spec.digest != before.configuration or result == Result.PAUSED
    # The cluster may have taken saved files already. Then their trial can still be limited.
    is_asked = is_new or (result == Result.TRIAL and waiting.canary is not None)
    if is_asked:
        ask_root(directory, request, ReloadReply)
        wait_for_launcher(directory, lambda tree: tree.reloads != before.reloads)
    if waiting.no_wait or not (goals or is_asked):
        return
    if waiting.canary is not None:
        # The agents choose the members. The verdict says that these serve.
        goals = ()
    # If the command brings no other configuration, the verdict on the present one counts.
    last = None if before.change is None else before.change.number if is_new else before.change.number - 1
    follow_change(waiting.title, directory, goals, waiting.timeout_s, verdict_after=last)


def follow_change(
    title: str, directory: Path, goals: tuple[Goal, ...], timeout_s: float | None, *, verdict_after: int | None = None
) -> None:
    """Wait until members have reached their goals, and the cluster has judged a configuration.

    Args:
        title: the verb.
        directory: the cluster's runtime folder.
        goals: of the members that change.
        timeout_s: None: the default of these verbs.
        verdict_after: as in `Order`.
    """
    follow(
        Order(
            title=title,
            cluster=directory.name,
            goals=goals,
            timeout_s=TIMEOUT_S if timeout_s is None else timeout_s,
            reached=print_change,
            verdict_after=verdict_after,
        )
    )


def read_for(directory: Path, *, former: Configuration | None = None) -> Reading:
    """Read the configuration of a running cluster as its launcher does.

    Args:
        directory: the cluster's runtime folder.
        former: read this one; None: the files as they are.

    Raises:
        ConfigError: the configuration cannot be used.
        OperationError: the launcher was killed.
        ConflictError: the cluster has no files.
    """
    record = runtime_directory.read_system_record(directory)
    if record is None:
        raise NotRunningError(f"the cluster {directory.name!r} has just stopped")
    if runtime_directory.launcher_of(directory) is None:
        raise OperationError(
            f"the launcher of {directory.name!r} was killed, and reads nothing; start it again with: "
            f"{launch_command(directory)}"
        )
    if record.configuration is None:
        raise ConflictError(f"the cluster {directory.name!r} was started from Python, and has no files to read again")
    file = Path(record.configuration)
    former = None if former is None else kept_secrets.restored(former, directory)
    # Both programs may run from a `quaestor.config.yml`.
    if BALANCER_ALONE.fullmatch(directory.name) and not file.name.lower().startswith("quaestor.cluster."):
        read: Callable[[Path | None], Reading] = partial(read_load_balancer, former=former)
    else:
        read = partial(read_cluster, host=record.configured_as or None, former=former)
    return Reader(partial(as_launched, read), file.parent).result(may_lack=True)


def round_of(directory: Path, hosts: str | None, timeout_s: float = TIMEOUT_S, *, carry: bool) -> Round:
    """Return a round of the hosts that an operator has named; with `carry` the files of this host go along."""
    if hosts is None:
        raise click.UsageError("--carry needs --hosts: say --hosts all, or name some")
    files = _carried(read_for(directory).configuration) if carry else ()
    return begin(directory, hosts, ConfigurationRequest(request_id="", by=user_name(), files=files), timeout_s)


def _carried(configuration: Configuration) -> tuple[tuple[str, bytes], ...]:
    """Return the files within the folder of a configuration, by their paths there. Its `envFile`s stay on this host."""
    within = ((name, path) for name, path in configuration.by_name.items() if name != path)
    return tuple((name, configuration.files[path]) for name, path in within)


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
