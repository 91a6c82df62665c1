"""Reads the persistent data of groups and of a cluster from etcd for a backup, all at one revision."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing
from typing import ParamSpec, TypeVar

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.core.backup.elections import list_groups
from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.hosts.agreement import parse_agreement
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import GroupState
from quaestor_actors.core.peers.keys import GroupDataKey
from quaestor_actors.core.revision_offset import parse_revision_offset
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.store import (
    HasRevision,
    KeyValue,
    Put,
    StoreDeniedError,
    StoreFullError,
    StoreUnavailableError,
)
from quaestor_actors.util.data_classes import dataclass

P = ParamSpec("P")
T = TypeVar("T")

RETRY_TIMEOUT_S = 10.0
"""etcd may elect a leader, or restart."""
RETRY_DELAY_S = 0.2
PAGE_BYTES = 2_000_000


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdSnapshot:
    highest_revision: int
    """An upper bound of all fencing tokens and revisions that etcd has issued."""
    groups: Mapping[str, GroupState]
    values: Mapping[GroupDataKey, str]
    job_records: Mapping[str, str]
    """Those of floating jobs, by agent name."""
    steps: Mapping[str, str]
    """The stored records of one-off steps, by agent name."""
    running_one_off_steps: frozenset[str]
    floating_members_held_by_hosts: frozenset[Slot]
    hosts: frozenset[str]
    """The hosts that the cluster's agreement lists, or an empty set if there is no agreement."""
    data_set_ids_by_key: Mapping[str, str]
    """The random IDs that tell which data a backup was taken from, by `keys.build_backup_source_key`."""


async def retry(call: Callable[P, Awaitable[T]], *args: P.args, **kwargs: P.kwargs) -> T:
    """Call etcd until it answers. The call must do no harm if it takes effect twice.

    Raises:
        StoreError: etcd refuses it, or has not answered for `RETRY_TIMEOUT_S`.
    """
    give_up_at = None
    while True:
        try:
            return await call(*args, **kwargs)
        except StoreUnavailableError as error:
            give_up_at = give_up_at or time.monotonic() + RETRY_TIMEOUT_S
            if isinstance(error, StoreFullError) or time.monotonic() > give_up_at:
                raise
        await asyncio.sleep(RETRY_DELAY_S)


async def ensure_backup_source_id(etcd: EtcdStore, key: str) -> str:
    """Store a random identifier of this etcd's data for backups, unless the key already has one.

    Return why etcd refuses the write, or an empty text.

    Raises:
        StoreError: etcd does not answer.
    """
    if (await retry(etcd.get, key)).entries:
        return ""
    put, is_missing = Put(key=key, value=os.urandom(16).hex()), HasRevision(key=key, mod_revision=0)
    try:
        await retry(etcd.transact, [put], conditions=[is_missing])
    except (StoreFullError, StoreDeniedError) as error:
        return str(error)
    return ""


async def read_snapshot(etcd: EtcdStore, cluster: str) -> EtcdSnapshot:
    """Read the persistent data of all groups from etcd, and that of a cluster if one is named.

    Raises:
        StoreError: etcd refuses, or does not answer.
    """
    # If etcd forgets the revision meanwhile, everything is read again.
    return await retry(_read_once, etcd, cluster)


async def _read_once(etcd: EtcdStore, cluster: str) -> EtcdSnapshot:
    revision = (await etcd.get(keys.FENCING_TOKEN_OFFSET_KEY)).revision

    async def read(prefix: str) -> AsyncIterator[KeyValue]:
        async with aclosing(etcd.iter_pages(prefix, page_bytes=PAGE_BYTES, revision=revision)) as pages:
            async for page in pages:
                for entry in page.entries:
                    yield entry

    entries = {each.key: each async for each in read(keys.GROUP_KEYS_PREFIX)}
    if cluster:
        entries |= {each.key: each async for each in read(cluster_keys.build_cluster_prefix(cluster))}
    offsets = (
        parse_revision_offset(entries.get(key))
        for key in (keys.FENCING_TOKEN_OFFSET_KEY, cluster_keys.build_offset_key(cluster))
    )
    slots = {key: slot for key in entries if (slot := cluster_keys.parse_slot(key))}
    agreement = entries.get(cluster_keys.build_agreement_key(cluster))

    def select(build_key: Callable[[str, Slot], str]) -> dict[Slot, str]:
        return {slot: entries[key].value for key, slot in slots.items() if key == build_key(cluster, slot)}

    return EtcdSnapshot(
        highest_revision=revision + max(offsets),
        groups=list_groups(entries.values()),
        values={
            name: each.value
            async for each in read(keys.GROUP_DATA_PREFIX)
            if (name := keys.parse_group_data_key(each.key))
        },
        job_records={slot.agent: value for slot, value in select(cluster_keys.build_job_record_key).items()},
        steps={slot.agent: value for slot, value in select(cluster_keys.build_step_key).items()},
        running_one_off_steps=frozenset(s.agent for s in slots.values() if _is_step_running(entries, cluster, s)),
        floating_members_held_by_hosts=frozenset(select(cluster_keys.build_claim_key)),
        hosts=frozenset() if agreement is None else parse_agreement(agreement.value).hosts,
        data_set_ids_by_key={each.key: each.value async for each in read(keys.BACKUP_SOURCES_PREFIX)},
    )


def _is_step_running(entries: Mapping[str, KeyValue], cluster: str, step: Slot) -> bool:
    """Return whether a host has claimed a one-off step and has not stored its result yet.

    The step's record is then still as it was written together with the claim.
    """
    claim, record = (
        entries.get(key(cluster, step)) for key in (cluster_keys.build_claim_key, cluster_keys.build_step_key)
    )
    return claim is not None and record is not None and record.mod_revision == claim.create_revision
