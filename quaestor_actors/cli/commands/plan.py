"""`quaestor plan`: show what the configuration files would change in the running cluster."""

from __future__ import annotations

import time
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest
from quaestor_actors.cli.commands.apply import round_of
from quaestor_actors.cli.options import carry_option, cluster_option, config_option, host_option, hosts_option
from quaestor_actors.cli.terminal.output_options import Output, output_options
from quaestor_actors.core.changes.plan import Action
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.actions.rounds import plans_of
from quaestor_actors.operations.queries.configuration import Reader, as_launched, read_leading
from quaestor_actors.operations.queries.hosts import ask_root, fetch_here_in, running_cluster
from quaestor_actors.operations.views.changes import change_lines
from quaestor_actors.operations.views.listing import ShownList
from quaestor_actors.operations.views.plan import listing_of_hosts, plan_listing, under_way


@click.command()
@config_option
@host_option
@hosts_option
@carry_option
@cluster_option
@output_options
def plan(
    *,
    config_directory: Path | None,
    host: str | None,
    hosts: str | None,
    carry: bool,
    name: str | None,
    output: Output,
) -> None:
    """Show what the configuration files would change in the running cluster. Change nothing.

    The launcher makes these changes when its files change or when it gets SIGHUP. With --watch, the command reads the
    files again at each refresh. With --hosts, each host reads its own files. With --carry, each host reads the files of
    this host instead.

    Example: quaestor plan -c conf
    """

    def look() -> ShownList[Action]:
        if hosts is not None or carry:
            if config_directory is not None or host is not None:
                raise click.UsageError(
                    "--hosts reads the files of the running cluster: leave out --configDir and --host"
                )
            directory = running_cluster(name)
            this = round_of(directory, hosts, carry=carry)
            found = listing_of_hosts(plans_of(this), cluster=directory.name, width=output.screen().width)
            return replace(found, notes=(*(f"left out: {each}" for each in this.left_out), *found.notes))
        read = partial(as_launched, partial(read_leading, host=host), cluster=name)
        reading = Reader(read, config_directory).result(may_lack=True)
        directory = running_cluster(reading.spec.name if name is None else name)
        reply = ask_root(directory, lambda request_id: PlanRequest(request_id=request_id, spec=reading.spec), PlanReply)
        if reply.plan.refusal is not None:
            raise reading.lacking or ConflictError(reply.plan.refusal)
        tree = fetch_here_in(directory).tree
        return plan_listing(
            reply.plan,
            cluster=directory.name,
            file=str(reading.files[0]),
            remarks=(*reading.remarks, *change_lines(tree.change, tree.agents, time.time())),
            doing=under_way(tree),
            width=output.screen().width,
        )

    output.show(look)
