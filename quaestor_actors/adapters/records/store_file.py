"""Writes and reads `stores.json`, which tells the peers daemon how to reach a cluster's etcd.

The file itself contains neither etcd's password nor the cookie. A daemon that runs as the cluster's user reads the
cookie from another file.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, field, replace
from pathlib import Path
from typing import NamedTuple

from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_FILE_NAME
from quaestor_actors.core.environment import STORE_USER_VARIABLE
from quaestor_actors.core.etcd.agent import manages_etcd
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.port_numbers import derive_peers_port, parse_port_range
from quaestor_actors.core.spec import ClusterSpec, StoreSpec
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

STORES_FILE_NAME = "stores.json"
IDENTITY_FILE_NAME = "groups.identity"
"""The certificate and key that a peers daemon of another user gets in place of the cookie."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _StoresFile:
    """The content of `stores.json`. Earlier versions do not write the keys that have a default."""

    stores: tuple[StoreSpec, ...]
    has_other_hosts: bool
    keeps_etcd: bool = False
    services: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    host: tuple[str, str] | None = None
    """The name and the address of this host."""
    peers_port: int = 0
    member_ports: str | None = None


class ClusterHost(NamedTuple):
    """One of several hosts of a cluster."""

    name: str
    address: str
    cookie_file: str
    """The path of the cookie, or of the file with a certificate and key that replaces it."""
    peers_port: int = 0
    """The port of this host's peers daemon, or 0 if it has no fixed one."""
    member_ports: range = range(0)
    """The ports for a daemon that cannot have `peers_port`, or an empty range for any free port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEtcdSettings:
    """A cluster's etcd servers, with what the peers daemon must know about its hosts and services."""

    stores: tuple[StoreSpec, ...]
    has_other_hosts: bool
    has_managed_etcd: bool = False
    """Whether quaestor itself runs the cluster's etcd. Such an etcd can be relied on to keep its data."""
    services: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The services that each agent registers for its members."""
    this_host: ClusterHost | None = None
    """None on the cluster's only host, and if an earlier version has written the file."""


def format_stores(spec: ClusterSpec, environ: Mapping[str, str]) -> bytes:
    """Return the content of `stores.json`. `environ` has the user of a store that names none."""
    user = environ.get(STORE_USER_VARIABLE)
    services = {each.agent_type: each.service_names for each in spec.agents if not each.exclude_from_registry}
    own = next(((host.name, host.address) for host in spec.hosts if host.name == spec.host), None)
    stored = _StoresFile(
        stores=tuple(replace(each, user=each.user or user) for each in spec.stores),
        has_other_hosts=spec.has_other_hosts,
        keeps_etcd=manages_etcd(spec),
        services=services,
        host=own if spec.has_other_hosts else None,
        peers_port=derive_peers_port(spec, spec.host),
        member_ports=spec.member_ports,
    )
    return records.dumps(stored).encode()


def read_cluster_etcd_settings(
    directory: Path, *, cookie_name: str = COOKIE_COPY_FILE_NAME
) -> ClusterEtcdSettings | None:
    """Read a cluster's etcd settings from `stores.json`, or return None if that is missing.

    A file of another version counts as missing.

    Args:
        directory: the runtime directory, or a copy of its files. Relative paths begin there.
        cookie_name: the name of the file for messages between hosts.

    Raises:
        OSError: it cannot be read, for example because the directory belongs to another user.
    """
    try:
        stored = records.loads(_StoresFile, (directory / STORES_FILE_NAME).read_bytes())
        ports = stored.peers_port, parse_port_range(stored.member_ports)
    except (FileNotFoundError, NotADirectoryError, *records.DAMAGED):
        return None
    return ClusterEtcdSettings(
        stores=tuple(_resolve_paths(each, directory) for each in stored.stores),
        has_other_hosts=stored.has_other_hosts,
        has_managed_etcd=stored.keeps_etcd,
        services={agent: frozenset(names) for agent, names in stored.services.items()},
        this_host=None if stored.host is None else ClusterHost(*stored.host, str(directory / cookie_name), *ports),
    )


def _resolve_paths(store: StoreSpec, directory: Path) -> StoreSpec:
    def resolve(path: str | None) -> str | None:
        return None if path is None else str(directory / path)

    tls = ClientTls(**{name: resolve(path) for name, path in asdict(store.tls).items()})
    return replace(store, tls=tls, password_file=resolve(store.password_file))
