"""`quaestor explain`: the state of a member or an agent, the reason, and the next step, on one screen."""

from __future__ import annotations

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.shell_completion import complete_all_selector_names
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.core.event import Event
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.explain import ExplainLayout, fetch_explain_listing, fetch_group_listing
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.queries.loads import fetch_status_with_loads
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing
from quaestor_actors.operations.views.status import list_problems


@click.command()
@click.argument("who", metavar="[MEMBER]", required=False, shell_complete=complete_all_selector_names)
@cluster_option
@add_output_options
def explain(who: str | None, name: str | None, output: OutputOptions) -> None:
    """Show a member's state, the reason, its last health check, the next step, its events and its last output.

    MEMBER is a member (Worker/2), an agent (Worker) or an actor (Thermometer). To name another host, write Worker/2@a3.
    Without MEMBER, the command shows the member with the most serious failure.

    For a service (Greeter), it shows the locations and the xDS clients. For a group (shop) or a member of a group
    (shop/server_a), it shows the leader and why it leads.

    Example: quaestor explain Worker/2
    """

    def build_listing() -> OutputListing[Event]:
        layout = ExplainLayout(width=output.measure_screen().width, is_wide=output.output_format is OutputFormat.WIDE)
        try:
            cluster = find_running_cluster(name)
        except (NotRunningError, OperationError) as error:
            if who is None or name is not None:
                raise
            return fetch_group_listing(who, error, layout)
        if who is not None:
            return fetch_explain_listing(cluster, who, layout, has_groups=name is None)
        if not (found := list_problems(fetch_status_with_loads(cluster))):
            raise click.UsageError("no member fails; name one, such as Worker/2: `quaestor status` lists them")
        return fetch_explain_listing(cluster, found[0].members[0], layout, other_problems=len(found) - 1)

    output.show(build_listing)
