"""`quaestor apply`: have the running cluster read its configuration again, and wait until it runs as configured."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.adapters.records.launchers import BALANCER_ONLY_CLUSTER_NAME_PATTERN
from quaestor_actors.cli.commands.control import add_wait_options
from quaestor_actors.cli.commands.host_by_host import ChangeOptions, run_rollout
from quaestor_actors.cli.options import cluster_option, copy_config_to_hosts_option, hosts_option, parse_with
from quaestor_actors.core.changes.verdict import Canary, parse_canary
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.errors import ConfigError, ConfigFaultKind, ConflictError
from quaestor_actors.operations.actions.host_rollout import ConfigurationRefusedError, HostRollout, ask_for_plans
from quaestor_actors.operations.actions.release_rollout import plan_rollout
from quaestor_actors.operations.actions.trial import Decision
from quaestor_actors.operations.queries.configuration import (
    ConfigurationReader,
    ConfigurationReadResult,
    read_cluster_config,
    read_load_balancer_config,
    read_with_launcher_environment,
)
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster, find_running_cluster

yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation. Required without a terminal.")


def _parse_digest(_context: click.Context, _parameter: click.Parameter, value: str | None) -> str:
    """An empty variable in a script must not confirm every plan."""
    if value == "":
        raise click.BadParameter("it is empty; `quaestor plan -o json` has the digest of a plan")
    return value or ""


@click.command()
@yes_option
@click.option(
    "--digest",
    metavar="D",
    callback=_parse_digest,
    help="Confirm the plan with this digest, from `quaestor plan`. Exit with 5 if the plan has changed since.",
)
@click.option(
    "--canary",
    metavar="N|N%",
    callback=parse_with(parse_canary),
    help="Change only this many members of each agent, until `quaestor promote` or `quaestor abort`.",
)
@hosts_option
@copy_config_to_hosts_option
@add_wait_options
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

    By default, the cluster rolls back to the last good configuration if a new process fails. The command then
    exits with 1.

    The command changes only this host. With --hosts it changes one host at a time, and stops at the first that fails.
    With --hosts all, each host gets this host's release, and all go back if one fails.

    If the cluster has already begun this change, the command follows it. If the change has failed, it is tried again.
    A member that has failed twice in a row counts as serving when it has served for stableSeconds (30).

    Example: quaestor apply --yes
    """
    cluster = find_running_cluster(name)
    options = ChangeOptions(command="apply", yes=yes, no_wait=no_wait, timeout_s=timeout_s, digest=digest)
    if hosts is not None or carry:
        if canary is not None or no_wait:
            raise click.UsageError("--hosts waits for each host before the next one: leave out --canary and --no-wait")
        run_rollout(build_rollout(cluster, hosts, carry=carry), options)
        return
    change_own_host(
        cluster, ConfigurationRequest(request_id="", by=find_user_name(), canary=str(canary or "")), options
    )


def change_own_host(
    cluster: RunningCluster,
    request: ConfigurationRequest,
    options: ChangeOptions,
    *,
    previous: Configuration | None = None,
) -> None:
    """Change the configuration of this host alone. `previous` is that of the history, if the request names one.

    Usually only the launcher reads the files. But it reports errors only as text, and one of 0.3.0 reports no warnings.
    Then this command reads them too, to print the warnings, and to exit with the right code for each kind of error.
    """
    read = partial(_read_as_launcher, cluster, previous=previous)
    rollout = HostRollout(cluster=cluster, request=request)
    cluster.require_recent_launcher(since=(0, 2))
    # A plan may take long, so a root that hangs would be noticed late.
    cluster.fetch_tree()
    reply = ask_for_plans(rollout)[LOCAL_HOST_PLACEHOLDER]
    # For an earlier configuration, the launcher overlooks what this machine lacks.
    if reply.warnings is None or previous is not None:
        reading = read()
        reply = replace(reply, warnings=reading.warnings, main_file=str(reading.watched_files[0]))
    for remark in reply.warnings or ():
        click.echo(remark, err=True)
    try:
        run_rollout(rollout, options, local=reply)
    except ConfigurationRefusedError as error:
        raise read().prerequisite_error or error from None


def _read_as_launcher(cluster: RunningCluster, *, previous: Configuration | None = None) -> ConfigurationReadResult:
    """Read the current files of a running cluster, or a previous configuration, as its launcher does."""
    record = cluster.record
    cluster.require_launcher()
    if record.configuration is None:
        raise ConflictError(f"the cluster {cluster.name!r} was started from Python, and has no files to read again")
    file = Path(record.configuration)
    previous = None if previous is None else kept_secrets.fill_in_saved_secrets(previous, cluster.directory)
    # Both programs may run from a `quaestor.config.yml`.
    if BALANCER_ONLY_CLUSTER_NAME_PATTERN.fullmatch(cluster.name) and not file.name.lower().startswith(
        "quaestor.cluster."
    ):
        read: Callable[[Path | None], ConfigurationReadResult] = partial(read_load_balancer_config, previous=previous)
    else:
        read = partial(read_cluster_config, host=record.configured_as or None, previous=previous)
    try:
        return ConfigurationReader(
            partial(read_with_launcher_environment, read, file=file), file.parent
        ).wait_for_result(allow_missing=True)
    except ConfigError as error:
        if previous is None or not error.has_fault(ConfigFaultKind.NO_HOSTS):
            raise
        raise ConflictError(
            f"that configuration has no hosts, and this machine is now the host {record.configured_as}; copy "
            "what you need from `quaestor history NUMBER --files` into the files, and apply them"
        ) from error


def build_rollout(
    cluster: RunningCluster, hosts: str | None, *, carry: bool, promotion: Decision | None = None
) -> HostRollout:
    """Return the rollout for `--hosts`. With `--carry`, this host's configuration files are copied to those hosts."""
    if hosts is None:
        raise click.UsageError("--carry needs --hosts: say --hosts all, or name some")
    files = _list_carried(_read_as_launcher(cluster).configuration) if carry else ()
    return plan_rollout(
        cluster, hosts, ConfigurationRequest(request_id="", by=find_user_name(), files=files), promotion
    )


def _list_carried(configuration: Configuration) -> tuple[tuple[str, bytes], ...]:
    """Return the files in the configuration's directory, by relative path. Its `envFile`s stay on this host."""
    within = ((name, path) for name, path in configuration.paths_by_name.items() if name != path)
    return tuple((name, configuration.files[path]) for name, path in within)
