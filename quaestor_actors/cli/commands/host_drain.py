"""`quaestor hosts drain`, `undrain` and `rebalance`: empty a host for maintenance, and use it again."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from quaestor_actors.cli.options import cluster_option, declare_timeout_option
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.exit_codes import TimedOutError
from quaestor_actors.operations.queries.hosts import RunningCluster, find_running_cluster
from quaestor_actors.operations.views.listing import SCHEMA_VERSION

if TYPE_CHECKING:
    from quaestor_actors.operations.waiting.command_run import CommandRun
    from quaestor_actors.web.documents import MaintenanceResponseDocument


def _add_maintenance_options(command: Callable[..., Any]) -> Callable[..., Any]:
    timeout = declare_timeout_option(
        default=300.0, help="Exit with 124 after this many seconds; the same command then continues. Default: 300."
    )
    # The API runs these commands for its clients, and gets any outcome but a refusal as JSON.
    client = click.option("--api-client", "by", default="", hidden=True)
    return cluster_option(timeout(client(command)))


@click.command()
@click.argument("host")
@click.option(
    "--force",
    is_flag=True,
    help="Drain it even if etcd or a service needs it, or a moved member fails. Calls get at most drainSeconds.",
)
@_add_maintenance_options
def drain(host: str, name: str | None, *, force: bool, timeout_s: float, by: str) -> None:
    """Empty a host, and wait until it may be switched off.

    Its members leave discovery, and finish their calls and runs. Its floating members move, and other hosts take over
    its groups and etcd. The host stays drained until `quaestor hosts undrain`, also across a reboot.

    Example: quaestor hosts drain a3
    """
    from quaestor_actors.operations.actions.host_drain import drain_host

    _run_maintenance(partial(drain_host, name=host, force=force, by=by), name, timeout_s, is_for_api=bool(by))


@click.command()
@click.argument("host")
@_add_maintenance_options
def undrain(host: str, name: str | None, *, timeout_s: float, by: str) -> None:
    """Put a drained host back into use.

    No floating member moves back until `quaestor hosts rebalance`.

    Example: quaestor hosts undrain a3
    """
    from quaestor_actors.operations.actions.host_drain import undrain_host

    _run_maintenance(partial(undrain_host, name=host, by=by), name, timeout_s, is_for_api=bool(by))


@click.command()
@_add_maintenance_options
def rebalance(name: str | None, *, timeout_s: float, by: str) -> None:
    """Spread the floating members over the hosts again.

    They move one at a time, by `spread` and `prefer`. Each one stops before it starts on its new host.

    Example: quaestor hosts rebalance
    """
    from quaestor_actors.operations.actions.floating_moves import rebalance_hosts

    _run_maintenance(rebalance_hosts, name, timeout_s, is_for_api=bool(by))


def _run_maintenance(
    action: Callable[[RunningCluster, CommandRun], None], name: str | None, timeout_s: float, *, is_for_api: bool
) -> None:
    from quaestor_actors.cli.terminal.following import run_with_progress
    from quaestor_actors.operations.waiting.command_run import CommandRun
    from quaestor_actors.operations.waiting.goals import GoalProgress

    cluster = find_running_cluster(name)
    if not is_for_api:
        with run_with_progress(timeout_s) as run:
            action(cluster, run)
        return
    document: MaintenanceResponseDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": cluster.name,
        "progress": GoalProgress.REACHED.value,
        "steps": [],
    }
    try:
        action(cluster, CommandRun(timeout_s=timeout_s, report=document["steps"].append))
    except OperationError as error:
        outcome = GoalProgress.OPEN if isinstance(error, TimedOutError) else GoalProgress.FAILED
        document["progress"], document["error"] = outcome.value, str(error)
    click.echo(json.dumps(document))
