"""The files of a running cluster for the peers daemon of this user: its etcd, without a password, and its cookie."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import NamedTuple

from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_NAME
from quaestor_actors.core.environment import STORE_USER_VARIABLE
from quaestor_actors.core.etcd.agent import keeps_etcd
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.spec import ClusterSpec, StoreSpec

NAME = "stores.json"
IDENTITY_NAME = "groups.identity"
"""In the copy that another user gets, a certificate with its key takes the place of the cookie."""


class ClusterHost(NamedTuple):
    """One of several hosts of a cluster."""

    name: str
    address: str
    cookie_file: str
    """The cookie, or the identity that takes its place."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStores:
    """The etcd of a cluster, and its extent."""

    stores: tuple[StoreSpec, ...]
    """Empty: the cluster has no etcd."""
    has_other_hosts: bool
    keeps_etcd: bool = False
    """Whether the cluster has started its etcd itself, so that it loses no data."""
    services: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The services that each agent registers for its members."""
    host: ClusterHost | None = None
    """This host; None: it is the only one, or an earlier version has written the file."""


def text_of(spec: ClusterSpec, environ: Mapping[str, str]) -> bytes:
    """Return the content of the file.

    Args:
        spec: the cluster.
        environ: has the user of a store that names none.
    """
    user = environ.get(STORE_USER_VARIABLE)
    stores = [{**asdict(each), "user": each.user or user} for each in spec.stores]
    services = {each.agent_type: each.service_names for each in spec.agents if not each.exclude_from_registry}
    own = next(((host.name, host.address) for host in spec.hosts if host.name == spec.host), None)
    document = {
        "stores": stores,
        "has_other_hosts": spec.has_other_hosts,
        "keeps_etcd": keeps_etcd(spec),
        "services": services,
        "host": own if spec.has_other_hosts else None,
    }
    return json.dumps(document).encode()


def read(directory: Path, *, cookie_name: str = COOKIE_COPY_NAME) -> ClusterStores | None:
    """Return what the file in a cluster's runtime directory says; None: there is none, or it is of another version.

    Args:
        directory: the runtime directory, or a copy of its files. Relative paths begin there.
        cookie_name: the name of the file for messages between hosts.

    Raises:
        OSError: it cannot be read, for example because the directory belongs to another user.
    """

    def locate(path: str | None) -> str | None:
        return None if path is None else str(directory / path)

    try:
        document = json.loads((directory / NAME).read_text(encoding="utf-8"))
        stores = tuple(
            StoreSpec(
                endpoints=tuple((str(host), int(port)) for host, port in each["endpoints"]),
                use_tls=bool(each["use_tls"]),
                tls=ClientTls(**{name: locate(path) for name, path in each["tls"].items()}),
                user=each["user"],
                password_file=locate(each["password_file"]),
            )
            for each in document["stores"]
        )
        services = {str(agent): frozenset(map(str, names)) for agent, names in document.get("services", {}).items()}
        own = document.get("host")
        return ClusterStores(
            stores=stores,
            has_other_hosts=bool(document["has_other_hosts"]),
            keeps_etcd=bool(document.get("keeps_etcd")),
            services=services,
            host=None if own is None else ClusterHost(str(own[0]), str(own[1]), str(directory / cookie_name)),
        )
    except (FileNotFoundError, NotADirectoryError, ValueError, KeyError, TypeError, AttributeError):
        return None
