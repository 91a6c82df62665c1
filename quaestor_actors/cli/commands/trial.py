"""`quaestor promote` and `quaestor abort`: decide on a configuration that is on trial."""

from __future__ import annotations

import click

from quaestor_actors.adapters.machine.user_name import user_name
from quaestor_actors.cli.commands.apply import yes_option
from quaestor_actors.cli.commands.control import wait_options
from quaestor_actors.cli.commands.host_by_host import confirm, follow_change
from quaestor_actors.cli.options import cluster_option
from quaestor_actors.core.hosts.selector import named
from quaestor_actors.operations.actions.trial import decide, to_abort, to_promote
from quaestor_actors.operations.queries.hosts import running_cluster


@click.command()
@yes_option
@wait_options
@cluster_option
def promote(name: str | None, *, yes: bool, no_wait: bool, timeout_s: float | None) -> None:
    """Give the canaries' configuration to all members, and wait until they are serving with it.

    Use `quaestor status` first to compare the canaries with the other members. The other members change one after
    another. By default, the cluster rolls back to the last good configuration if one fails. The command then exits with
    1.

    The default timeout is 300 seconds. The command changes only this host.

    Example: quaestor promote --yes
    """
    directory = running_cluster(name)
    decision = to_promote(directory)
    change = decision.change
    whom = named(decision.concerned) if decision.concerned else "no further member"
    click.echo(f"configuration {change.number} replaces {change.former} for {whom}")
    for verb, members in (("starts", decision.added), ("stops", decision.removed)):
        if members:
            click.echo(f"configuration {change.number} {verb} {named(members)}")
    begun = decide(directory, decision, by=user_name(), confirm=None if yes else confirm)
    if not no_wait:
        follow_change(begun, directory.name, timeout_s)


@click.command()
@yes_option
@wait_options
@cluster_option
def abort(name: str | None, *, yes: bool, no_wait: bool, timeout_s: float | None) -> None:
    """Abort the trial of a configuration, and wait until the last good one is in force on all members.

    This works while a configuration is on trial, with or without canaries. It also works after a failure has paused the
    trial. The cluster replaces only the members that have the new configuration.

    The default timeout is 300 seconds. The command changes only this host.

    Example: quaestor abort --yes
    """
    directory = running_cluster(name)
    decision = to_abort(directory)
    change = decision.change
    whom = named(decision.concerned) if decision.concerned else "no member, as none has taken it on yet"
    click.echo(f"configuration {change.former} replaces {change.number} for {whom}")
    begun = decide(directory, decision, by=user_name(), confirm=None if yes else confirm)
    if not no_wait:
        follow_change(begun, directory.name, timeout_s)
