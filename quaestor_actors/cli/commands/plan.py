"""`quaestor plan`: show what the configuration files would change in the running cluster."""

from __future__ import annotations

import time
from pathlib import Path

import click

from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest
from quaestor_actors.cli.commands.apply import build_rollout
from quaestor_actors.cli.options import (
    cluster_option,
    copy_config_to_hosts_option,
    host_option,
    hosts_option,
    running_config_directory_option,
)
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.core.changes.plan import PlanAction
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.actions.host_rollout import fetch_plans
from quaestor_actors.operations.queries.configuration import read_for_command
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.views.changes import describe_change
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.plan import build_plan_listing, list_unfinished


@click.command()
@running_config_directory_option
@host_option
@hosts_option
@copy_config_to_hosts_option
@cluster_option
@add_output_options
def plan(
    *,
    config_directory: Path | None,
    host: str | None,
    hosts: str | None,
    carry: bool,
    name: str | None,
    output: OutputOptions,
) -> None:
    """Show what the configuration files would change in the running cluster. Change nothing.

    The launcher makes these changes when its files change or when it gets SIGHUP. With --watch, the command reads the
    files again at each refresh. With --hosts, each host reads its own files, or with `all` its copy of this host's
    release. With --carry, each host reads the files of this host instead.

    The plan includes earlier changes that are still under way. More than three members with the same change share a
    line, and long values are shortened. `-o json` has each member and the whole values. With a table, the steps
    and the digest go to standard error.

    Example: quaestor plan -c conf
    """

    def build_listing() -> OutputListing[PlanAction]:
        if hosts is not None or carry:
            if config_directory is not None or host is not None:
                raise click.UsageError(
                    "--hosts reads the files of the running cluster: leave out --config-dir and --host"
                )
            cluster = find_running_cluster(name)
            rollout = build_rollout(cluster, hosts, carry=carry)
            remarks = tuple(f"left out: {each}" for each in rollout.skipped_hosts.values())
            return build_plan_listing(
                fetch_plans(rollout), cluster=cluster.name, remarks=remarks, width=output.measure_screen().width
            )
        reading = read_for_command(config_directory, host=host, cluster=name, allow_missing=True)
        cluster = find_running_cluster(reading.spec.name if name is None else name)
        cluster.require_recent_launcher(since=(0, 2))
        reply = cluster.ask(PlanRequest(request_id="", spec=reading.spec), PlanReply)
        if reply.plan.refusal is not None:
            raise reading.prerequisite_error or ConflictError(reply.plan.refusal)
        tree = cluster.fetch_tree()
        return build_plan_listing(
            {"": reply.plan},
            cluster=cluster.name,
            file=str(reading.watched_files[0]),
            remarks=(*reading.warnings, *describe_change(tree.change, tree.agents, time.time())),
            unfinished_actions=list_unfinished(tree),
            width=output.measure_screen().width,
        )

    output.show(build_listing)
