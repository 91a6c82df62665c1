"""`quaestor promote` and `quaestor abort`: accept or roll back a configuration that is on trial."""

from __future__ import annotations

import click

from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.cli.commands.apply import build_rollout, yes_option
from quaestor_actors.cli.commands.control import add_wait_options
from quaestor_actors.cli.commands.host_by_host import ChangeOptions, await_change, confirm, run_rollout
from quaestor_actors.cli.options import cluster_option, copy_config_to_hosts_option
from quaestor_actors.core.hosts.selector import format_member_list
from quaestor_actors.operations.actions.trial import prepare_abort, prepare_promotion, submit_decision
from quaestor_actors.operations.queries.hosts import find_running_cluster


@click.command()
@yes_option
@click.option("--hosts", type=click.Choice(["all"]), help="Then deploy the canary's release to all other hosts.")
@copy_config_to_hosts_option
@add_wait_options
@cluster_option
def promote(
    name: str | None, *, yes: bool, hosts: str | None, carry: bool, no_wait: bool, timeout_s: float | None
) -> None:
    """Give the canaries' configuration to all members, and wait until they are serving with it.

    Use `quaestor status` first to compare the canaries with the other members. The other members change one after
    another. By default, the cluster rolls back to the last good configuration if one fails. The command then exits with
    1.

    The default timeout is 300 seconds. Without --hosts, the command changes only this host. With --hosts all, the
    canary may run on any host.

    Example: quaestor promote --yes
    """
    cluster = find_running_cluster(name)
    decision = prepare_promotion(cluster, on_any_host=hosts is not None and not carry)
    change = decision.change
    whom = format_member_list(decision.affected_members) if decision.affected_members else "no further member"
    click.echo(f"configuration {change.number} replaces {change.former} for {whom}")
    for action, members in (("starts", decision.added_members), ("stops", decision.removed_members)):
        if members:
            click.echo(f"configuration {change.number} {action} {format_member_list(members)}")
    if hosts is not None or carry:
        if no_wait:
            raise click.UsageError("--hosts waits for each host before the next one: leave out --no-wait")
        options = ChangeOptions(command="promote", yes=yes, timeout_s=timeout_s)
        run_rollout(build_rollout(cluster, hosts, carry=carry, promotion=decision), options)
        return
    begun = submit_decision(cluster, decision, by=find_user_name(), confirm=None if yes else confirm)
    if not no_wait:
        await_change(begun, cluster, timeout_s)


@click.command()
@yes_option
@add_wait_options
@cluster_option
def abort(name: str | None, *, yes: bool, no_wait: bool, timeout_s: float | None) -> None:
    """Abort the trial of a configuration, and wait until the last good one is in force on all members.

    This works while a configuration is on trial, with or without canaries. It also works after a failure has paused the
    trial. The cluster replaces only the members that have the new configuration.

    The default timeout is 300 seconds. The command changes only this host.

    Example: quaestor abort --yes
    """
    cluster = find_running_cluster(name)
    decision = prepare_abort(cluster)
    change = decision.change
    whom = (
        format_member_list(decision.affected_members)
        if decision.affected_members
        else "no member, because none has received it yet"
    )
    click.echo(f"configuration {change.former} replaces {change.number} for {whom}")
    begun = submit_decision(cluster, decision, by=find_user_name(), confirm=None if yes else confirm)
    if not no_wait:
        await_change(begun, cluster, timeout_s)
