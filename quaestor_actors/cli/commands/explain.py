"""`quaestor explain`: the state of a member or an agent, the reason, and the next step, on one screen."""

from __future__ import annotations

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.shell_completion import subject_names
from quaestor_actors.cli.terminal.output_options import Output, output_options
from quaestor_actors.core.event import Event
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.hosts import running_cluster
from quaestor_actors.operations.queries.loads import fetch_with_loads
from quaestor_actors.operations.reports.explain import Width, explain_list, group_list
from quaestor_actors.operations.views.listing import Form, ShownList
from quaestor_actors.operations.views.status import troubles


@click.command()
@click.argument("who", metavar="[MEMBER]", required=False, shell_complete=subject_names)
@cluster_option
@output_options
def explain(who: str | None, name: str | None, output: Output) -> None:
    """Show a member's state, the reason, its last health check, the next step, its events and its last output.

    MEMBER is a member (Worker/2), an agent (Worker) or an actor (Thermometer). To name another host, write Worker/2@a3.
    Without MEMBER, the command shows the member with the most serious failure.

    For a service (Greeter), it shows the locations and the xDS clients. For a group (shop) or a member of a group
    (shop/server_a), it shows the leader and why it leads.

    Example: quaestor explain Worker/2
    """

    def look() -> ShownList[Event]:
        width = Width(cells=output.screen().width, is_wide=output.form is Form.WIDE)
        try:
            directory = running_cluster(name)
        except (NotRunningError, OperationError) as error:
            if who is None or name is not None:
                raise
            return group_list(who, error, width)
        if who is not None:
            return explain_list(directory, who, width, has_groups=name is None)
        if not (found := troubles(fetch_with_loads(directory))):
            raise click.UsageError("no member fails; name one, such as Worker/2: `quaestor status` lists them")
        return explain_list(directory, found[0].members[0], width, others=len(found) - 1)

    output.show(look)
