"""`quaestor apply`: have the running cluster read its configuration again, and wait until it runs as configured."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

import click

from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.adapters.machine.user_name import user_name
from quaestor_actors.adapters.records import kept_secrets, runtime_directory
from quaestor_actors.adapters.records.launchers import BALANCER_ALONE
from quaestor_actors.cli.commands.control import wait_options
from quaestor_actors.cli.commands.host_by_host import Options, carry_out
from quaestor_actors.cli.options import carry_option, cluster_option, hosts_option
from quaestor_actors.core.changes.verdict import Canary, typed_canary
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.actions.rounds import RefusedError, Round, begin
from quaestor_actors.operations.queries.configuration import (
    Reader,
    Reading,
    as_launched,
    read_cluster,
    read_load_balancer,
)
from quaestor_actors.operations.queries.hosts import fetch_here_in, running_cluster
from quaestor_actors.transport.running_clusters import launch_command

yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation. Required without a terminal.")


def _canary(_context: click.Context, _parameter: click.Parameter, value: str | None) -> Canary | None:
    """Return the canary that the option names."""
    try:
        return None if value is None else typed_canary(value)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


def _digest(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str:
    """Return the digest that the option names. An empty variable in a script must not confirm every plan."""
    if value == "":
        raise click.BadParameter("it is empty; `quaestor plan -o json` has the digest of a plan")
    return value or ""


@click.command()
@yes_option
@click.option(
    "--digest",
    metavar="D",
    callback=_digest,
    help="Confirm the plan with this digest, from `quaestor plan`. Exit with 5 if the plan has changed since.",
)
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
    digest: str,
    canary: Canary | None,
    hosts: str | None,
    carry: bool,
    no_wait: bool,
    timeout_s: float | None,
) -> None:
    """Make the running cluster read its configuration files again, and wait until they are in force.

    If the files have errors, the command reports them and changes nothing. Otherwise it shows the changes, as `quaestor
    plan` does, and asks for confirmation. If the plan changes meanwhile, it asks again. Then it waits until the change
    is complete and the members serve. The default timeout is 300 seconds.

    By default, the cluster rolls back to the last good configuration if the first new process fails. The command then
    exits with 1.

    The command changes only this host. With --hosts it changes one host at a time, and stops at the first that fails.

    Example: quaestor apply --yes
    """
    directory = running_cluster(name)
    options = Options(verb="apply", yes=yes, no_wait=no_wait, timeout_s=timeout_s, digest=digest)
    if hosts is not None or carry:
        if canary is not None or no_wait:
            raise click.UsageError("--hosts waits for each host before the next one: leave out --canary and --no-wait")
        carry_out(round_of(directory, hosts, carry=carry), options)
        return
    change_here(directory, ConfigurationRequest(request_id="", by=user_name(), canary=str(canary or "")), options)


def change_here(
    directory: Path, request: ConfigurationRequest, options: Options, *, former: Configuration | None = None
) -> None:
    """Change the configuration of this host alone.

    The launcher reads the configuration, and answers with a text. So the command reads it too, for its warnings, and
    for errors with their own exit code.

    Args:
        directory: the cluster's runtime folder.
        request: to the launcher.
        options: of the command.
        former: the configuration of the history that the request names; None: it is about the files.
    """
    read = partial(read_for, directory, former=former)
    reading = read()
    for remark in reading.remarks:
        click.echo(remark, err=True)
    has_history = fetch_here_in(directory).tree.change is not None
    this = Round(directory=directory, request=request, read=None if has_history else lambda: read().spec)
    try:
        carry_out(this, options, file=str(reading.files[0]))
    except RefusedError as error:
        raise read().lacking or error from None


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


def round_of(directory: Path, hosts: str | None, *, carry: bool) -> Round:
    """Return a round of the hosts that an operator has named; with `carry` the files of this host go along."""
    if hosts is None:
        raise click.UsageError("--carry needs --hosts: say --hosts all, or name some")
    files = _carried(read_for(directory).configuration) if carry else ()
    return begin(directory, hosts, ConfigurationRequest(request_id="", by=user_name(), files=files))


def _carried(configuration: Configuration) -> tuple[tuple[str, bytes], ...]:
    """Return the files within the folder of a configuration, by their paths there. Its `envFile`s stay on this host."""
    within = ((name, path) for name, path in configuration.by_name.items() if name != path)
    return tuple((name, configuration.files[path]) for name, path in within)
