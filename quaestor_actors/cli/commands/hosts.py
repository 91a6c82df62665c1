"""`quaestor hosts`: show the hosts of a running cluster, drain them for maintenance, and change their cookie."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.cli.commands.joining import admit, remove
from quaestor_actors.cli.options import cluster_option, declare_timeout_option, pass_cluster_to_subcommand
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.errors import OperationError
from quaestor_actors.operations.exit_codes import TimedOutError
from quaestor_actors.operations.queries.hosts import RunningCluster, fetch_hosts_listing, find_running_cluster
from quaestor_actors.operations.views.hosts import HostRow
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, OutputListing
from quaestor_actors.operations.views.problems import wrap_text

if TYPE_CHECKING:
    from quaestor_actors.operations.waiting.command_run import CommandRun
    from quaestor_actors.web.documents import MaintenanceResponseDocument


@click.group(invoke_without_command=True, subcommand_metavar="[COMMAND]")
@cluster_option
@add_output_options
def hosts(name: str | None, output: OutputOptions) -> None:
    """Show the hosts of a running cluster: their state, since when, how many members serve, and the coordinator.

    A host is `here` (this host), `joined`, `awaited` or `lost`. An awaited host has been silent since this host started
    to listen.

    Example: quaestor hosts -w
    """
    pass_cluster_to_subcommand(name)
    if click.get_current_context().invoked_subcommand is None:
        output.show(lambda: _build_listing(name, output.measure_screen().width))


def _build_listing(name: str | None, width: int | None) -> OutputListing[HostRow]:
    listing = fetch_hosts_listing(find_running_cluster(name))
    return replace(
        listing, header_lines=tuple(line for each in listing.header_lines for line in wrap_text(each, width))
    )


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
    """Move all work off a host, and wait until it may be switched off.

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


@click.command("rotate-cookie")
@click.option(
    "--from-file",
    "file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Private file with the 32 bytes of the new cookie. Default: a random cookie.",
)
@declare_timeout_option(
    default=600, show_default=True, help="Exit with 124 after this many seconds. The same command resumes the change."
)
@cluster_option
def rotate_cookie(file: Path | None, timeout_s: float, name: str | None) -> None:
    """Change the cookie on all hosts, while the cluster runs.

    Each host's cookie file gets the new cookie, and the old one is refused afterwards. The members of the cluster's
    etcd restart, one at a time. After an interruption, run the same command again, on any host.

    Example: quaestor hosts rotate-cookie
    """
    from quaestor_actors.operations.actions import cookie_rotation

    remedy = "write one with (umask 077; head -c 32 /dev/urandom > FILE)"
    supplied = None if file is None else read_cookie(file, remedy=remedy)
    cookie_rotation.rotate_cookie(find_running_cluster(name), supplied, timeout_s=timeout_s, report=click.echo)


hosts.add_command(drain)
hosts.add_command(undrain)
hosts.add_command(rebalance)
hosts.add_command(admit)
hosts.add_command(remove)
hosts.add_command(rotate_cookie)
