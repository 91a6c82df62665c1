"""`quaestor rollback`: bring a previous configuration back into force."""

from __future__ import annotations

from pathlib import Path

import click

from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.cli.commands.apply import change_own_host, yes_option
from quaestor_actors.cli.commands.control import add_wait_options
from quaestor_actors.cli.commands.host_by_host import ChangeOptions, run_rollout
from quaestor_actors.cli.options import cluster_option, hosts_option
from quaestor_actors.core.changes.history import HistoryEntry
from quaestor_actors.operations.actions.release_rollout import plan_rollout
from quaestor_actors.operations.queries.history import (
    list_changed_files,
    load_history,
    require_entry,
    require_rollback_entry,
)
from quaestor_actors.operations.queries.hosts import find_running_cluster


@click.command()
@click.argument("number", type=click.IntRange(min=1), required=False)
@yes_option
@hosts_option
@add_wait_options
@cluster_option
def rollback(
    number: int | None, name: str | None, *, yes: bool, hosts: str | None, no_wait: bool, timeout_s: float | None
) -> None:
    """Roll back to a previous configuration, and wait until it is in force.

    NUMBER is a number from `quaestor history`. The default is the last good configuration before the current one, so
    after a rollback only a NUMBER goes further. The command shows the changes and asks for confirmation. It does not
    change the files, but names those that differ.

    With --hosts all, every host returns to the same release: the one before the last deploy, or that of NUMBER. Hosts
    that you name each roll back to their own last good configuration before the current one.

    Example: quaestor rollback 7
    """
    cluster = find_running_cluster(name)
    options = ChangeOptions(command="rollback", yes=yes, no_wait=no_wait, timeout_s=timeout_s)
    if hosts is not None:
        if no_wait or (number is not None and hosts != "all"):
            raise click.UsageError("--hosts takes no --no-wait, and a NUMBER only with `all`")
        request = ConfigurationRequest(request_id="", by=find_user_name(), goes_back=True, entry=number or 0)
        run_rollout(plan_rollout(cluster, hosts, request), options)
        return
    _, past = load_history(cluster.name)
    entry = require_rollback_entry(past) if number is None else require_entry(past, number)
    if number is not None or not past.has_rolled_back:
        click.echo(f"the rollback returns to configuration {entry.number} ({entry.how} by {entry.by})", err=True)
    request = ConfigurationRequest(request_id="", by=find_user_name(), entry=entry.number)
    change_own_host(cluster, request, options, previous=entry.configuration)
    for line in _describe_changed_files(entry):
        click.echo(line, err=True)


def _describe_changed_files(entry: HistoryEntry) -> list[str]:
    """Return the lines that say which files and links would undo the rollback to an entry, and how to restore them."""
    changed, links = list_changed_files(entry.configuration), entry.configuration.links
    if not changed:
        return []
    moved = [name for name in changed if name in links]
    lines = [f"to keep the rollback, point the link {link} at {links[link]}" for link in moved]
    if files := [name for name in changed if not any(map(Path(name).is_relative_to, moved))]:
        lines.append(f"to keep the rollback, restore {', '.join(files)} from `quaestor history {entry.number} --files`")
    return ["a rollback changes no files, so the next `quaestor apply` or edit of a file can undo it", *lines]
