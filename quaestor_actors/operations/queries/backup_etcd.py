"""Finds the etcd for a backup or a restore: that of a running cluster, or one that the peers daemon uses."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import aclosing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import quote

from quaestor_actors.adapters.records import store_file
from quaestor_actors.cluster.control_socket import open_unix_socket_address
from quaestor_actors.core.etcd.agent import DEFAULT_QUOTA_BYTES, EtcdQuotaSettings
from quaestor_actors.core.etcd.space import DatabaseSpace
from quaestor_actors.core.location import UNIX_SOCKET_PREFIX, ClientTls, join_address, split_address
from quaestor_actors.core.peers import keys
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.operations.queries.peers import fetch_daemon_status, get_daemon_directory
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.adapters.etcd.store import EtcdStore
    from quaestor_actors.cluster.snapshot import DaemonEtcdSnapshot

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupEtcd:
    name: str
    spec: StoreSpec
    """A Unix socket in it is relative to the peers daemon's directory."""
    cluster: str = ""
    """The cluster whose records it holds, or an empty string if only groups use it."""
    is_local: bool = False
    """Whether this is the peers daemon's own etcd, for this machine alone."""
    group_names: frozenset[str] = frozenset()
    old_daemon_pid: int = 0
    """The pid of the peers daemon, if it uses this etcd and is too old to support restores."""

    def run(self, work: Callable[[EtcdStore], Awaitable[T]]) -> T:
        return asyncio.run(self._run(work))

    def read_space(self) -> DatabaseSpace | None:
        """Return that of the fullest server, or None if none reports it. The quota is 0 if it is not known."""
        return asyncio.run(self._read_space())

    async def _run(self, work: Callable[[EtcdStore], Awaitable[T]]) -> T:
        # The backup of a cluster without etcd needs no gRPC.
        from quaestor_actors.adapters.etcd.store import EtcdStore

        # The adapter logs its errors, and a command raises them.
        log = logging.getLogger("quaestor.backup")
        log.addHandler(logging.NullHandler())
        with self._open_spec() as spec:
            store = EtcdStore(spec, environ=os.environ, log=log, readable_key=keys.GROUP_KEYS_PREFIX)
            try:
                return await work(store)
            finally:
                await store.close()

    async def _read_space(self) -> DatabaseSpace | None:
        # This import needs gRPC, too.
        from quaestor_actors.adapters.etcd.space import DatabaseSizeReader

        rules = EtcdQuotaSettings(is_managed=True, quota_bytes=DEFAULT_QUOTA_BYTES if self.is_local else 0)
        with self._open_spec() as spec:
            async with aclosing(DatabaseSizeReader([spec], rules, environ=os.environ)) as reader:
                return await reader.read()

    @contextmanager
    def _open_spec(self) -> Iterator[StoreSpec]:
        host = self.spec.endpoints[0][0]
        if not host.startswith(UNIX_SOCKET_PREFIX):
            yield self.spec
            return
        with open_unix_socket_address(get_daemon_directory(), host.removeprefix(UNIX_SOCKET_PREFIX)) as path:
            yield replace(self.spec, endpoints=((UNIX_SOCKET_PREFIX + quote(os.fsencode(path), safe="/:"), 0),))


def find_cluster_etcd(directory: Path, daemon_etcds: Mapping[str, BackupEtcd]) -> BackupEtcd | None:
    """Return the etcd of the running cluster with this runtime directory, or None if it has none."""
    found = store_file.read_cluster_etcd_settings(directory)
    if found is None or not found.stores:
        return None
    spec = found.stores[0]
    name = ", ".join(join_address(*each) for each in spec.endpoints)
    return replace(daemon_etcds.get(name) or BackupEtcd(name=name, spec=spec), spec=spec, cluster=directory.name)


def list_daemon_etcds() -> dict[str, BackupEtcd]:
    """Return each etcd that this user's peers daemon uses, by name. There is none if no daemon runs."""
    if (daemon_status := fetch_daemon_status()) is None:
        return {}
    # Members with different leases have a store each, in the same etcd.
    return {
        store["etcd"]: BackupEtcd(
            name=store["etcd"],
            spec=build_store_spec(store),
            is_local=store["is_own"] and not store["hosts"],
            group_names=frozenset(each["group"] for each in store["groups"]),
            old_daemon_pid=0 if "offset" in store else daemon_status["pid"],
        )
        for store in daemon_status["stores"]
    }


def build_store_spec(store: DaemonEtcdSnapshot) -> StoreSpec:
    """Return how a command reaches an etcd that the peers daemon uses."""
    if store["is_own"]:
        # Only these etcds need the daemon's modules.
        from quaestor_actors.peers import own_etcd, stores

        here = [split_address(each["address"]) for each in store["hosts"] if each["is_here"]]
        return stores.build_multi_host_etcd_spec(here[0]) if here else own_etcd.STANDALONE_ETCD_SPEC
    files = store["tls"]
    return StoreSpec(
        endpoints=tuple(map(split_address, store["endpoints"])),
        use_tls=files is not None,
        tls=ClientTls()
        if files is None
        else ClientTls(
            ca_certificate_file=files["ca"], client_certificate=files["cert"], client_private_key_file=files["key"]
        ),
        user=store.get("user"),
        password_file=store.get("password_file"),
    )
