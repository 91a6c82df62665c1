"""`quaestor registry`: list, watch or remove the registered locations, with their owners and leases."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from datetime import datetime
from pathlib import Path
from typing import NoReturn

import click

from quaestor_actors.cli.options import cluster_option, declare_config_directory_option, pass_cluster_to_subcommand
from quaestor_actors.cli.server_options import parse_address
from quaestor_actors.cli.terminal.output_options import OutputFormatType, OutputOptions, add_output_options
from quaestor_actors.cli.terminal.watch_mode import print_with_time
from quaestor_actors.core.location import ClientTls, Location
from quaestor_actors.core.registry import store_keys
from quaestor_actors.core.spec import ClusterSpec, StoreSpec
from quaestor_actors.errors import ConfigError, ConflictError, NotRunningError
from quaestor_actors.operations.queries.configuration import ConfigurationReader, read_any_config
from quaestor_actors.operations.queries.hosts import RunningCluster, find_running_cluster
from quaestor_actors.operations.queries.registry import fetch_registry
from quaestor_actors.operations.queries.registry_store import (
    RemovalTarget,
    find_entries,
    query_store,
    read_lease_owners,
    read_registry,
    remove_entry,
    target_key,
    target_location,
)
from quaestor_actors.operations.queries.registry_watch import EtcdRegistryWatcher, poll_registry
from quaestor_actors.operations.queries.service_health import check_services, collect_tls_files, read_tls_files
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing
from quaestor_actors.operations.views.registry import (
    RegistryContents,
    RegistryEntryChange,
    RegistryRow,
    build_registry_listing,
    encode_change,
    format_change,
)
from quaestor_actors.operations.views.status import MEMORY_STORE, list_registry_warnings
from quaestor_actors.operations.views.text import escape_unprintable

etcd_config_dir_option = declare_config_directory_option(
    "config_directory",
    type=click.Path(path_type=Path),
    help="Directory of the configuration that names the etcd to ask. Default: ask the running cluster.",
)


RegistrySource = RunningCluster | tuple[StoreSpec, ...]
"""Of several stores, the first that answers is used."""


def _find_source(config_directory: Path | None, name: str | None) -> tuple[RegistrySource, ClusterSpec | None]:
    """Return what `-c` and `--cluster` select, and the configuration that `-c` names."""
    if config_directory is None:
        try:
            return find_running_cluster(name), None
        except NotRunningError as error:
            raise NotRunningError(f"{error}, or name the directory of a configuration with an etcd: -c DIR") from error
    if name is not None:
        raise click.UsageError("-c names an etcd, --cluster a running cluster: give only one of them")
    spec = ConfigurationReader(read_any_config, config_directory).wait_for_result().spec
    return spec.stores or find_running_cluster(spec.name), spec


@click.group
@cluster_option
def registry(name: str | None) -> None:
    """Show the registered services with their owners and leases, follow changes, or remove an entry.

    With -c, the command asks the etcd in that configuration, and needs no running cluster. Without -c, or if the
    configuration has no etcd, it asks the running cluster. The cluster shows the services that its balancers know. It
    does not show owners or leases for services that other clusters have registered in etcd.

    Example: quaestor registry list -c /etc/quaestor
    """
    pass_cluster_to_subcommand(name)


@registry.command("list", short_help="Show the registered services.")
@etcd_config_dir_option
@cluster_option
@add_output_options
def list_(config_directory: Path | None, name: str | None, output: OutputOptions) -> None:
    """Show the registered services, their owners, the time left on their leases, and whether they are serving.

    An entry disappears when its lease expires, soon after its owner stops. Entries of the C# original have no lease,
    and stay until someone removes them. For HEALTH, the command sends a gRPC health check to all services at once. Each
    server has 2 seconds to answer.

    Example: quaestor registry list -c conf -o json
    """
    output.show(_RegistryLister(*_find_source(config_directory, name)).build_listing)


class _RegistryLister:
    """Builds the output of `quaestor registry list`, reading the registry again at each refresh."""

    def __init__(self, source: RegistrySource, spec: ClusterSpec | None) -> None:
        self._source = source
        self._tls = None if spec is None else collect_tls_files(spec)

    def build_listing(self) -> OutputListing[RegistryRow]:
        source = self._source
        contents = asyncio.run(_read_stores(source)) if isinstance(source, tuple) else fetch_registry(source)
        locations = [entry.location for entry in contents.entries]
        if self._tls is None:
            # Only now: reading the configuration forks this process, and gRPC starts threads in it.
            has_tls = any(location.use_tls for location in locations)
            self._tls = _read_tls_or_warn(source.directory) if has_tls and isinstance(source, RunningCluster) else {}
        remarks = _describe_source(source) if isinstance(source, RunningCluster) else ()
        return build_registry_listing(contents, check_services(locations, self._tls), extra_remarks=remarks)


def _read_tls_or_warn(directory: Path) -> dict[str, ClientTls]:
    try:
        return read_tls_files(directory)
    except ConfigError as error:
        first = str(error).splitlines()[0]
        click.echo(f"quaestor: services are asked without the certificates of the configuration ({first})", err=True)
        return {}


async def _read_stores(specs: tuple[StoreSpec, ...]) -> RegistryContents:
    async with query_store(specs, read_registry) as (_, contents):
        return contents


def _describe_source(cluster: RunningCluster) -> tuple[str, ...]:
    registry_view = cluster.fetch_tree().registry
    if registry_view is None or registry_view.store == MEMORY_STORE:
        return ()
    return (
        *list_registry_warnings(registry_view, time.time()),
        f"the balancers here know these services; `-c DIR` asks {registry_view.store} itself, with owners and leases",
    )


@registry.command(short_help="Show the registered services, and every change.")
@etcd_config_dir_option
@cluster_option
@click.option(
    "-o",
    "--output",
    "form",
    type=OutputFormatType(OutputFormat.TABLE, OutputFormat.JSON),
    default=OutputFormat.TABLE.value,
    show_default=True,
    help="Print text, or one JSON object per line.",
)
def watch(config_directory: Path | None, name: str | None, form: OutputFormat) -> None:
    """Show the registered services, and then a line for every change, until Ctrl+C.

    + marks a new entry, - a removed entry, and ~ an entry with a new owner. After an outage, the command shows the
    missed changes and continues. If it asks a running cluster, it does so twice a second.

    Example: quaestor registry watch -c conf
    """
    source, _ = _find_source(config_directory, name)
    line = encode_change if form is OutputFormat.JSON else format_change

    def show(changes: Sequence[RegistryEntryChange]) -> None:
        for change in changes:
            click.echo(line(change, datetime.now().astimezone()))

    if isinstance(source, RunningCluster):
        poll_registry(lambda: fetch_registry(source), print_changes=show, report=print_with_time)
    asyncio.run(_watch_stores(source, show))


async def _watch_stores(
    specs: tuple[StoreSpec, ...], show: Callable[[Sequence[RegistryEntryChange]], None]
) -> NoReturn:
    async with query_store(specs, read_lease_owners) as (store, owners):
        await EtcdRegistryWatcher(store, print_changes=show, report=print_with_time).run(owners)
    raise AssertionError("only an error ends a watch")


@registry.command("remove", short_help="Remove one location from the registry.")
@click.argument("what", nargs=-1, required=True, metavar="SERVICE HOST:PORT | KEY")
@click.option("--scope", metavar="NAME", help="Scope of the entry. Default: none.")
@click.option(
    "--tls/--no-tls", "use_tls", default=None, help="Select the entry with or without TLS. Required if both exist."
)
@click.option(
    "--force", is_flag=True, help="Remove the entry even if its owner still runs. The owner may register it again."
)
@etcd_config_dir_option
@cluster_option
def remove_(
    *,
    what: tuple[str, ...],
    scope: str | None,
    use_tls: bool | None,
    force: bool,
    config_directory: Path | None,
    name: str | None,
) -> None:
    """Remove an entry whose owner is gone from the etcd in the configuration.

    Name the entry by SERVICE and HOST:PORT, as `list` shows them, or by its KEY, as `list -o json` shows it.

    Example: quaestor registry remove Worker 10.0.0.7:5161 -c conf
    """
    target = _parse_target(what, scope=scope, use_tls=use_tls)
    source, _ = _find_source(config_directory, name)
    if isinstance(source, RunningCluster):
        raise ConflictError(_explain_refusal(source))
    key = asyncio.run(_remove_from_stores(source, target, is_forced=force))
    click.echo(f"removed {escape_unprintable(key)}")


async def _remove_from_stores(specs: tuple[StoreSpec, ...], target: RemovalTarget, *, is_forced: bool) -> str:
    async with query_store(specs, lambda store: find_entries(store, target)) as (store, found):
        return await remove_entry(store, target, found, is_forced=is_forced)


def _explain_refusal(cluster: RunningCluster) -> str:
    registry_view = cluster.fetch_tree().registry
    if registry_view is None or registry_view.store == MEMORY_STORE:
        return (
            f"the registry of {cluster.name} is in the cluster's own memory, and has only members that serve: to "
            "remove one, stop the member or change the configuration"
        )
    return f"the registry of {cluster.name} is in {registry_view.store}: name its configuration directory with -c"


def _parse_target(what: tuple[str, ...], *, scope: str | None, use_tls: bool | None) -> RemovalTarget:
    match what:
        case (key,) if key.startswith(store_keys.LOCATION_KEY_PREFIX):
            if scope is not None or use_tls is not None:
                raise click.UsageError("a key needs no --scope, --tls or --no-tls")
            return target_key(key)
        case (service, address):
            return target_location(_parse_location(service, address, scope or ""), use_tls=use_tls)
        case _:
            raise click.UsageError(
                f"name SERVICE and HOST:PORT, or a key that begins with {store_keys.LOCATION_KEY_PREFIX}"
            )


def _parse_location(service: str, address: str, scope: str) -> Location:
    host, port = parse_address(address)
    return Location(scope=scope, service_name=service, host_name=host, port=port)
