"""Reads the groups in a cluster's etcd, whichever users' peers daemons their members have joined through."""

from __future__ import annotations

import asyncio
from pathlib import Path

from quaestor_actors.adapters.records import store_file
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import GroupState, apply_group_events
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import KeyValue
from quaestor_actors.operations.queries.registry_store import query_first_available_store


def fetch_cluster_groups(directory: Path) -> dict[str, GroupState]:
    """Return the groups by name; none if the cluster has no etcd.

    Raises:
        OperationError: etcd does not answer, or refuses.
    """
    found = store_file.read_cluster_etcd_settings(directory)
    by_group: dict[str, list[KeyValue]] = {}
    for entry in asyncio.run(_read_keys(found.stores[0])) if found is not None and found.stores else ():
        if (key := keys.parse_group_key(entry.key)) is not None:
            by_group.setdefault(key.group, []).append(entry)
    return {name: apply_group_events(GroupState(), entries)[0] for name, entries in by_group.items()}


async def _read_keys(spec: StoreSpec) -> tuple[KeyValue, ...]:
    async with query_first_available_store([spec], lambda store: store.range(keys.GROUP_KEYS_PREFIX)) as (_, listing):
        return listing.entries
