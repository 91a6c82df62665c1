"""Writes and reads `stores.json`, which tells the peers daemon how to reach a cluster's etcd.

The file itself contains neither etcd's password nor the cookie. A daemon that runs as the cluster's user reads the
cookie from another file.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, field
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, NotRequired, TypedDict

from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_FILE_NAME
from quaestor_actors.core.environment import STORE_USER_VARIABLE
from quaestor_actors.core.etcd.agent import manages_etcd
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.port_numbers import derive_peers_port, parse_port_range
from quaestor_actors.core.spec import ClusterSpec, StoreSpec
from quaestor_actors.util.data_classes import dataclass

STORES_FILE_NAME = "stores.json"
IDENTITY_FILE_NAME = "groups.identity"
"""The name of the file with the certificate and key for a peers daemon that runs as another user.

That daemon does not get the cookie, and uses this file in its place.
"""


if TYPE_CHECKING:

    class _StoresFileJson(TypedDict):
        """The content of `stores.json`. Earlier versions do not write the optional keys."""

        stores: list[_StoreJson]
        has_other_hosts: bool
        keeps_etcd: NotRequired[bool]
        services: NotRequired[Mapping[str, Sequence[str]]]
        host: NotRequired[tuple[str, str] | None]
        """The name and the address of this host."""
        peers_port: NotRequired[int]
        member_ports: NotRequired[str | None]

    class _StoreJson(TypedDict):
        endpoints: Sequence[tuple[str, int]]
        use_tls: bool
        tls: dict[str, str | None]
        """The paths of the TLS files, keyed by the field names of `ClientTls`."""
        user: str | None
        password_file: str | None
        lease_ttl_s: float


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
    """The connection settings of the cluster's etcds, or an empty tuple if it has none."""
    has_other_hosts: bool
    has_managed_etcd: bool = False
    """Whether quaestor itself runs the cluster's etcd. Such an etcd can be relied on to keep its data."""
    services: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The services that each agent registers for its members."""
    this_host: ClusterHost | None = None
    """The name, address and cookie file of this host, or None if it is the cluster's only host.

    It is also None if an earlier version has written the file.
    """


def serialize_cluster_etcd_settings(spec: ClusterSpec, environ: Mapping[str, str]) -> bytes:
    """Return the content of `stores.json`, which tells the peers daemon about a cluster's etcd.

    Args:
        spec: the cluster.
        environ: has the user of a store that names none.
    """
    user = environ.get(STORE_USER_VARIABLE)
    services = {each.agent_type: each.service_names for each in spec.agents if not each.exclude_from_registry}
    own = next(((host.name, host.address) for host in spec.hosts if host.name == spec.host), None)
    document: _StoresFileJson = {
        "stores": [_serialize_store(each, default_user=user) for each in spec.stores],
        "has_other_hosts": spec.has_other_hosts,
        "keeps_etcd": manages_etcd(spec),
        "services": services,
        "host": own if spec.has_other_hosts else None,
        "peers_port": derive_peers_port(spec, spec.host),
        "member_ports": spec.member_ports,
    }
    return json.dumps(document).encode()


def _serialize_store(store: StoreSpec, *, default_user: str | None) -> _StoreJson:
    return {
        "endpoints": store.endpoints,
        "use_tls": store.use_tls,
        "tls": asdict(store.tls),
        "user": store.user or default_user,
        "password_file": store.password_file,
        "lease_ttl_s": store.lease_ttl_s,
    }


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

    def resolve_path(path: str | None) -> str | None:
        return None if path is None else str(directory / path)

    try:
        document: _StoresFileJson = json.loads((directory / STORES_FILE_NAME).read_text(encoding="utf-8"))
        stores = tuple(
            StoreSpec(
                endpoints=tuple((str(host), int(port)) for host, port in each["endpoints"]),
                use_tls=bool(each["use_tls"]),
                tls=ClientTls(**{name: resolve_path(path) for name, path in each["tls"].items()}),
                user=each["user"],
                password_file=resolve_path(each["password_file"]),
            )
            for each in document["stores"]
        )
        services = {str(agent): frozenset(map(str, names)) for agent, names in document.get("services", {}).items()}
        own = document.get("host")
        ports = int(document.get("peers_port", 0)), parse_port_range(document.get("member_ports"))
        return ClusterEtcdSettings(
            stores=stores,
            has_other_hosts=bool(document["has_other_hosts"]),
            has_managed_etcd=bool(document.get("keeps_etcd")),
            services=services,
            this_host=None
            if own is None
            else ClusterHost(str(own[0]), str(own[1]), str(directory / cookie_name), *ports),
        )
    except (FileNotFoundError, NotADirectoryError, ValueError, KeyError, TypeError, AttributeError):
        return None
