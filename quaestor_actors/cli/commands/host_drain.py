"""`quaestor hosts drain`, `undrain` and `rebalance`: empty a host for maintenance, and use it again."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from quaestor_actors.cli.options import SecondsParamType, cluster_option
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.queries.hosts import find_running_cluster
from quaestor_actors.operations.views.listing import SCHEMA_VERSION
from quaestor_actors.operations.views.text import escape_unprintable

if TYPE_CHECKING:
    from quaestor_actors.operations.actions.host_maintenance import HostMaintenance
    from quaestor_actors.web.documents import MaintenanceResponseDocument


def _add_maintenance_options(command: Callable[..., Any]) -> Callable[..., Any]:
    timeout = click.option(
        "--timeout",
        "timeout_s",
        type=SecondsParamType(min=0, max=86400),
        default=300.0,
        metavar="S",
        help="Exit with 124 after this many seconds; the same command then continues. Default: 300.",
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

    _run_maintenance(lambda run: drain_host(run, host, force=force, by=by), name, timeout_s, is_for_api=bool(by))


@click.command()
@click.argument("host")
@_add_maintenance_options
def undrain(host: str, name: str | None, *, timeout_s: float, by: str) -> None:
    """Put a drained host back into use.

    No floating member moves back until `quaestor hosts rebalance`.

    Example: quaestor hosts undrain a3
    """
    from quaestor_actors.operations.actions.host_drain import undrain_host

    _run_maintenance(lambda run: undrain_host(run, host, by=by), name, timeout_s, is_for_api=bool(by))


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
    action: Callable[[HostMaintenance], None], name: str | None, timeout_s: float, *, is_for_api: bool
) -> None:
    from quaestor_actors.cli.terminal.following import create_stderr_progress
    from quaestor_actors.operations.actions.host_maintenance import HostMaintenance, MaintenanceTimeoutError
    from quaestor_actors.operations.waiting.goals import GoalProgress

    directory, progress = find_running_cluster(name), create_stderr_progress()
    if is_for_api:
        document: MaintenanceResponseDocument = {
            "schemaVersion": SCHEMA_VERSION,
            "cluster": directory.name,
            "progress": GoalProgress.REACHED.value,
            "steps": [],
        }
        try:
            action(HostMaintenance(directory=directory, timeout_s=timeout_s, report=document["steps"].append))
        except OperationError as error:
            outcome = GoalProgress.OPEN if isinstance(error, MaintenanceTimeoutError) else GoalProgress.FAILED
            document["progress"], document["error"] = outcome.value, str(error)
        click.echo(json.dumps(document))
        return

    def report(line: str, *, is_error: bool = False) -> None:
        progress.clear()
        click.echo(escape_unprintable(line), err=is_error)

    try:
        action(HostMaintenance(directory=directory, timeout_s=timeout_s, report=report, show_blockers=progress.show))
    except MaintenanceTimeoutError as error:
        report(f"quaestor: {error}", is_error=True)
        raise click.exceptions.Exit(ExitCode.TIMED_OUT) from error
    finally:
        progress.clear()
