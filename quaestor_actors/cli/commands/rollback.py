"""`quaestor rollback`: bring a former configuration back into force."""

from __future__ import annotations

import click

from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.adapters.machine.user_name import user_name
from quaestor_actors.cli.commands.apply import change_here, yes_option
from quaestor_actors.cli.commands.control import wait_options
from quaestor_actors.cli.commands.host_by_host import Options, carry_out
from quaestor_actors.cli.options import cluster_option, hosts_option
from quaestor_actors.operations.actions.rounds import begin
from quaestor_actors.operations.queries.history import changed_since, entry_before, entry_of, history_of
from quaestor_actors.operations.queries.hosts import running_cluster
from quaestor_actors.util import paths


@click.command()
@click.argument("number", type=click.IntRange(min=1), required=False)
@yes_option
@hosts_option
@wait_options
@cluster_option
def rollback(
    number: int | None, name: str | None, *, yes: bool, hosts: str | None, no_wait: bool, timeout_s: float | None
) -> None:
    """Roll back to a previous configuration, and wait until it is in force.

    NUMBER is a number from `quaestor history`. The default is the last good configuration before the current one. The
    command shows the changes and asks for confirmation. It does not change the files, but names those that differ.

    With --hosts, each host rolls back to its own last good configuration before the current one.

    Example: quaestor rollback 7
    """
    directory = running_cluster(name)
    options = Options(verb="rollback", yes=yes, no_wait=no_wait, timeout_s=timeout_s)
    if hosts is not None:
        if number is not None or no_wait:
            raise click.UsageError("--hosts takes one host after the other: leave out NUMBER and --no-wait")
        request = ConfigurationRequest(request_id="", by=user_name(), goes_back=True)
        carry_out(begin(directory, hosts, request), options)
        return
    _, past = history_of(directory.name)
    entry = entry_before(past) if number is None else entry_of(past, number)
    click.echo(f"configuration {entry.number}, {entry.how} by {entry.by}", err=True)
    for link, release in entry.configuration.links.items():
        if not paths.is_folder(release):
            click.echo(f"its release {release} is gone, so members start from where {link} leads now", err=True)
    request = ConfigurationRequest(request_id="", by=user_name(), entry=entry.number)
    change_here(directory, request, options, former=entry.configuration)
    if changed := changed_since(entry.configuration):
        click.echo(
            f"these files differ from it: {', '.join(changed)}; the next `apply` or change of a file reads them: "
            f"`quaestor history {entry.number} --files` prints what belongs there",
            err=True,
        )
