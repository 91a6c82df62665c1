"""`quaestor backup` and `quaestor restore`: save and restore shared states, job records and fencing tokens."""

from __future__ import annotations

import os
import time
from pathlib import Path

import click

from quaestor_actors.adapters.machine.interruption import treat_sigterm_as_ctrl_c
from quaestor_actors.adapters.records.backup_file import read_backup, write_backup
from quaestor_actors.cli.commands.apply import yes_option
from quaestor_actors.cli.commands.host_by_host import confirm
from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.shell_completion import complete_group_names
from quaestor_actors.cli.terminal.following import DEFAULT_WAIT_TIMEOUT_S
from quaestor_actors.core.backup.contents import Backup, select_group
from quaestor_actors.core.backup.file_format import UnusableBackupError
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.actions.backup_restore import (
    RESTORE_INCOMPLETE,
    await_restore,
    open_restore_target,
    plan_restore,
    restore_backup,
)
from quaestor_actors.operations.exit_codes import ExitCode, TimedOutError
from quaestor_actors.operations.queries.backup import collect_backup
from quaestor_actors.operations.queries.hosts import RunningCluster, find_running_cluster
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.backup import RestorePlan, describe_backup, describe_restore_plan

CLOCK_TOLERANCE_S = 60.0
"""The seconds by which the clocks of two machines may differ without a warning."""


def _parse_path(_context: click.Context, _parameter: click.Parameter, text: str) -> Path:
    if text == "-":
        raise click.BadParameter("a backup does not go through standard input or output: name a file")
    # `Path` would drop this last component.
    if os.path.basename(text) in {"", ".", ".."}:  # noqa: PTH119
        raise click.BadParameter(f"{text!r} names a directory: name a file, such as shop.backup")
    return Path(text)


file_argument = click.argument("file", type=click.Path(readable=False), callback=_parse_path)
group_option = click.option(
    "--group",
    metavar="NAME",
    shell_complete=complete_group_names,
    help="Only this group, in the etcd that it uses here.",
)


@click.command()
@file_argument
@click.option(
    "--force", is_flag=True, help="Replace FILE even if it is not a backup, or has newer data or data of another etcd."
)
@group_option
@cluster_option
def backup(file: Path, name: str | None, group: str | None, *, force: bool) -> None:
    """Write shared states, the records of jobs and the highest fencing token to FILE.

    The backup covers the running cluster and all groups in its etcd. Without a cluster, it covers the groups of this
    machine. Everything keeps running. Only you can read the file. It replaces an earlier backup only after a check.

    Example: quaestor backup /var/backups/shop.backup
    """
    _refuse_both(name, group)
    found = collect_backup(name, group)
    write_backup(file, found, is_forced=force)
    click.echo(f"{file}: {describe_backup(found)}")


@click.command()
@file_argument
@yes_option
@group_option
@cluster_option
def restore(file: Path, name: str | None, group: str | None, *, yes: bool) -> None:
    """Replace shared states and the records of jobs with those in FILE, and raise all fencing tokens.

    The command checks the file, shows the changes and asks for confirmation. Leaders end their terms, and floating
    members restart. If it is interrupted, run it again.

    The backup goes to the cluster that it came from, or to the one that you name. A backup of groups goes to the etcd
    that their members use here.

    Example: quaestor restore /var/backups/shop.backup
    """
    _refuse_both(name, group)
    found = _read_file(file, group)
    cluster = _find_cluster(found, name)
    with treat_sigterm_as_ctrl_c(), open_restore_target(found, cluster) as target:
        plan = plan_restore(found, target)
        _print_plan(file, found, plan)
        if not yes:
            confirm()
        try:
            restore_backup(found, target, plan)
        except KeyboardInterrupt:
            emit_remark(RESTORE_INCOMPLETE)
            raise
    if cluster is not None and (late := await_restore(cluster, plan, DEFAULT_WAIT_TIMEOUT_S)):
        raise TimedOutError(
            f"the backup is written, but {', '.join(late)} has not followed within {DEFAULT_WAIT_TIMEOUT_S:g} s"
        )
    if plan.silent_hosts and any(job.host for job in found.job_histories):
        raise OperationError(
            "everything is restored but the job records of the hosts that were left out. When they are back, pause or "
            "resume their jobs by hand. A second restore would discard all changes to states and records since this "
            "one"
        )
    click.echo(f"restored {describe_backup(found)}")


def _refuse_both(cluster: str | None, group: str | None) -> None:
    if cluster is not None and group is not None:
        raise click.UsageError("--cluster includes the groups in its etcd: give only one of --cluster and --group")


def _read_file(file: Path, group: str | None) -> Backup:
    try:
        found = read_backup(file)
    except UnusableBackupError as error:
        emit_remark(f"{file} {error}; nothing was restored")
        raise click.exceptions.Exit(ExitCode.USAGE) from error
    if group is not None and group not in found.groups:
        raise ConflictError(f"{file} has no group {group!r}; it has: {', '.join(sorted(found.groups)) or 'none'}")
    return found if group is None else select_group(found, group)


def _find_cluster(found: Backup, name: str | None) -> RunningCluster | None:
    if name is not None:
        return find_running_cluster(name)
    try:
        return find_running_cluster(found.cluster) if found.cluster else None
    except NotRunningError as error:
        choices = "--cluster restores it into another one, and --group restores one group"
        raise NotRunningError(f"this is a backup of the cluster {found.cluster}; {choices}: {error}") from error


def _print_plan(file: Path, found: Backup, plan: RestorePlan) -> None:
    click.echo(f"{file}: {describe_backup(found)}", err=True)
    for line in describe_restore_plan(plan):
        click.echo(line)
    for agent in plan.unknown_jobs:
        emit_remark(f"left out: the cluster has no job {agent}")
    for reason in plan.silent_hosts:
        emit_remark(f"left out: {reason}")
    if plan.etcd_name and found.taken_at > time.time() + CLOCK_TOLERANCE_S:
        emit_remark("this machine's clock is behind the backup's time: set it first, or tokens may fall")
