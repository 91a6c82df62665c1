"""`quaestor registry list`, `watch` and `remove`: the registered locations, their owners and leases."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from datetime import datetime
from pathlib import Path
from typing import NoReturn

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.server_options import parsed_address
from quaestor_actors.cli.terminal.output_options import FormType, Output, output_options
from quaestor_actors.core.location import ClientTls, Location
from quaestor_actors.core.registry import location_key
from quaestor_actors.core.spec import ClusterSpec, StoreSpec
from quaestor_actors.errors import ConfigError, ConflictError, NotRunningError
from quaestor_actors.operations.queries.configuration import Reader, read_leading
from quaestor_actors.operations.queries.hosts import running_cluster
from quaestor_actors.operations.queries.registry import ask_contents, ask_registry_state
from quaestor_actors.operations.queries.registry_store import (
    StoreTarget,
    find,
    first_answer,
    read_contents,
    read_owners,
    remove,
    target_of_key,
    target_of_location,
)
from quaestor_actors.operations.queries.registry_watch import StoreWatch, watch_cluster
from quaestor_actors.operations.queries.service_health import ask_health, tls_of_running_cluster, tls_of_services
from quaestor_actors.operations.views.listing import Form, ShownList
from quaestor_actors.operations.views.registry import (
    Contents,
    EntryChange,
    RegistryRow,
    change_json,
    change_text,
    contents_listing,
)
from quaestor_actors.operations.views.status import IN_MEMORY, registry_lines
from quaestor_actors.operations.views.text import printable

store_option = click.option(
    "-c",
    "--configDir",
    "--config-dir",
    "config_directory",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Directory of the configuration that names the etcd to ask. Default: ask the running cluster.",
)


Place = Path | tuple[StoreSpec, ...]
"""A registry: the directory of a running cluster, or stores, of which the first one that answers counts."""


def find_place(config_directory: Path | None, name: str | None) -> Place:
    """Return the registry that the options mean.

    Raises:
        ConfigError: the configuration cannot be used.
        NotRunningError: there is no store, and no such cluster runs.
        OperationError: there is no store, and several clusters run.
    """
    return _find_place(config_directory, name)[0]


def _find_place(config_directory: Path | None, name: str | None) -> tuple[Place, ClusterSpec | None]:
    """Return the registry that the options mean, and the configuration if they name one; see `find_place`."""
    if config_directory is None:
        try:
            return running_cluster(name), None
        except NotRunningError as error:
            raise NotRunningError(f"{error}, or name the directory of a configuration with an etcd: -c DIR") from error
    if name is not None:
        raise click.UsageError("-c names an etcd, --cluster a running cluster: give only one of them")
    spec = Reader(read_leading, config_directory).result().spec
    return spec.stores or running_cluster(spec.name), spec


@click.group
def registry() -> None:
    """Show the registered services with their owners and leases, follow changes, or remove an entry.

    With -c, the command asks the etcd in that configuration, and needs no running cluster. Without -c, or if the
    configuration has no etcd, it asks the running cluster. The cluster shows the services that its balancers know. It
    does not show owners or leases for services that other clusters have registered in etcd.

    Example: quaestor registry list -c /etc/quaestor
    """


@registry.command("list", short_help="Show the registered services.")
@store_option
@cluster_option
@output_options
def list_(config_directory: Path | None, name: str | None, output: Output) -> None:
    """Show the registered services, their owners, the time left on their leases, and whether they are serving.

    An entry disappears when its lease expires, soon after its owner stops. Entries of the C# original have no lease,
    and stay until someone removes them. For HEALTH, the command sends a gRPC health check to all services at once. Each
    server has 2 seconds to answer.

    Example: quaestor registry list -c conf -o json
    """
    output.show(_Listing(*_find_place(config_directory, name)).look)


class _Listing:
    """Lists a registry again and again."""

    def __init__(self, place: Place, spec: ClusterSpec | None) -> None:
        """Take the registry, and the configuration if the user has named one."""
        self._place = place
        self._tls = None if spec is None else tls_of_services(spec)

    def look(self) -> ShownList[RegistryRow]:
        """Return the registered services as they are now."""
        place = self._place
        contents = ask_contents(place) if isinstance(place, Path) else asyncio.run(_contents_of(place))
        locations = [entry.location for entry in contents.entries]
        if self._tls is None:
            # Only now: reading the configuration forks this process, and gRPC starts threads in it.
            has_tls = any(location.use_tls for location in locations)
            self._tls = _tls_of(place) if has_tls and isinstance(place, Path) else {}
        notes = _source_notes(place) if isinstance(place, Path) else ()
        return contents_listing(contents, ask_health(locations, self._tls), notes=notes)


def _tls_of(directory: Path) -> dict[str, ClientTls]:
    try:
        return tls_of_running_cluster(directory)
    except ConfigError as error:
        first = str(error).splitlines()[0]
        click.echo(f"quaestor: services are asked without the certificates of the configuration ({first})", err=True)
        return {}


async def _contents_of(specs: tuple[StoreSpec, ...]) -> Contents:
    async with first_answer(specs, read_contents) as (_, contents):
        return contents


def _source_notes(directory: Path) -> tuple[str, ...]:
    registry_view = ask_registry_state(directory)
    if registry_view is None or registry_view.store == IN_MEMORY:
        return ()
    return (
        *registry_lines(registry_view, time.time()),
        f"the balancers here know these services; `-c DIR` asks {registry_view.store} itself, with owners and leases",
    )


@registry.command(short_help="Show the registered services, and every change.")
@store_option
@cluster_option
@click.option(
    "-o",
    "--output",
    "form",
    type=FormType(Form.TABLE, Form.JSON),
    default=Form.TABLE.value,
    show_default=True,
    help="Print text, or one JSON object per line.",
)
def watch(config_directory: Path | None, name: str | None, form: Form) -> None:
    """Show the registered services, and then a line for every change, until Ctrl+C.

    + marks a new entry, - a removed entry, and ~ an entry with a new owner. After an outage, the command shows the
    missed changes and continues. If it asks a running cluster, it does so twice a second.

    Example: quaestor registry watch -c conf
    """
    place = find_place(config_directory, name)
    line = change_json if form is Form.JSON else change_text

    def show(changes: Sequence[EntryChange]) -> None:
        for change in changes:
            click.echo(line(change, datetime.now().astimezone()))

    if isinstance(place, Path):
        watch_cluster(lambda: ask_contents(place), show=show, say=_say)
    asyncio.run(_watch_stores(place, show))


async def _watch_stores(specs: tuple[StoreSpec, ...], show: Callable[[Sequence[EntryChange]], None]) -> NoReturn:
    async with first_answer(specs, read_owners) as (store, owners):
        await StoreWatch(store, show=show, say=_say).run(owners)
    raise AssertionError("only an error ends a watch")


def _say(text: str) -> None:
    click.echo(f"{datetime.now().astimezone():%H:%M:%S} {text}", err=True)


@registry.command("remove", short_help="Remove one entry.")
@click.argument("what", nargs=-1, required=True, metavar="SERVICE HOST:PORT | KEY")
@click.option("--scope", metavar="NAME", help="Scope of the entry. Default: none.")
@click.option(
    "--tls/--no-tls", "use_tls", default=None, help="Select the entry with or without TLS. Required if both exist."
)
@click.option(
    "--force", is_flag=True, help="Remove the entry even if its owner still runs. The owner may register it again."
)
@store_option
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
    target = _target(what, scope=scope, use_tls=use_tls)
    place = find_place(config_directory, name)
    if isinstance(place, Path):
        raise ConflictError(_no_store_to_change(place))
    key = asyncio.run(_remove_from(place, target, is_forced=force))
    click.echo(f"removed {printable(key)}")


async def _remove_from(specs: tuple[StoreSpec, ...], target: StoreTarget, *, is_forced: bool) -> str:
    async with first_answer(specs, lambda store: find(store, target)) as (store, found):
        return await remove(store, target, found, is_forced=is_forced)


def _no_store_to_change(directory: Path) -> str:
    registry_view = ask_registry_state(directory)
    if registry_view is None or registry_view.store == IN_MEMORY:
        return (
            f"the registry of {directory.name} is in the cluster's own memory, and has only members that serve: to "
            "remove one, stop the member or change the configuration"
        )
    return f"the registry of {directory.name} is in {registry_view.store}: name its configuration directory with -c"


def _target(what: tuple[str, ...], *, scope: str | None, use_tls: bool | None) -> StoreTarget:
    match what:
        case (key,) if key.startswith(location_key.PREFIX):
            if scope is not None or use_tls is not None:
                raise click.UsageError("a key needs no --scope, --tls or --no-tls")
            return target_of_key(key)
        case (service, address):
            return target_of_location(_location(service, address, scope or ""), use_tls=use_tls)
        case _:
            raise click.UsageError(f"name SERVICE and HOST:PORT, or a key that begins with {location_key.PREFIX}")


def _location(service: str, address: str, scope: str) -> Location:
    host, port = parsed_address(address)
    return Location(scope=scope, service_name=service, host_name=host, port=port)
