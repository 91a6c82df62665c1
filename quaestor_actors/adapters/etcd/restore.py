"""Writes a backup into etcd, while its groups and its cluster run.

First the restore becomes the leader of all groups (`core.backup.elections`). Then it creates `keys.RESTORING_KEY`, a
lock that keeps members from writing and other restores out. With it, the restore increases the offset that is added to
fencing tokens (`core.revision_offset`). Then it writes the values that differ from the backup, each on the condition
that it still holds the lock. If a restore is interrupted, running it again corrects everything.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

from quaestor_actors.adapters.etcd.backup import read_snapshot, retry
from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.core.backup import changes, elections
from quaestor_actors.core.backup.contents import Backup
from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.job.record import JobHistory, format_job_record
from quaestor_actors.core.peers import keys
from quaestor_actors.core.revision_offset import choose_revision_offset, parse_revision_offset
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.store import Condition, HasLease, HasRevision, Operation, Put, StoreError
from quaestor_actors.errors import OperationError

LEASE_TTL_S = 10.0
"""If a restore is killed, the groups continue after this time."""
RENEW_INTERVAL_S = 1.0
TAKEOVER_TIMEOUT_S = 30.0
POLL_INTERVAL_S = 0.05


class BackupRestorer:
    _etcd: EtcdStore

    def __init__(self, backup: Backup, *, by: str) -> None:
        """`by` names the user. The leaders are told that name when they are asked to step down."""
        self._backup = backup
        self._requester = by
        self._lease = 0
        self.has_begun_writing = False
        """Whether the restore has begun to write, so that etcd may hold a part of the backup."""

    async def run(self, etcd: EtcdStore, cluster: str, jobs: Mapping[str, JobHistory]) -> None:
        """Restore the groups, and the records of the cluster that coordinates in this etcd, if one is named.

        `jobs` are the records for its floating jobs, by agent.

        Raises:
            OperationError: a leader does not hand over, or another restore does not end.
            StoreError: etcd refuses, or does not answer.
        """
        self._etcd = etcd
        self._lease = (await retry(self._etcd.grant, LEASE_TTL_S)).lease
        renewing = asyncio.create_task(self._renew())
        try:
            await self._take_over()
            current = await read_snapshot(self._etcd, "")
            for batch in changes.split_into_batches(changes.list_restore_operations(self._backup, current.values)):
                await self._write(batch)
            if cluster:
                await self._write_records(cluster, jobs)
            if source := self._backup.source_id:
                # Only now may the next backup replace this one.
                await self._write(
                    [Put(key=keys.build_backup_source_key(self._backup.cluster, self._backup.only_group), value=source)]
                )
            await self._resign()
        finally:
            renewing.cancel()
            # Otherwise it ends by itself.
            with suppress(StoreError):
                await self._etcd.revoke(self._lease)

    async def _renew(self) -> None:
        while True:
            await asyncio.sleep(RENEW_INTERVAL_S)
            # If the lease ends, the next write fails.
            with suppress(StoreError):
                await self._etcd.keep_alive(self._lease)

    async def _take_over(self) -> None:
        """Become the leader of all groups, and then create the etcd key that locks out other writers.

        Until that key exists, the previous leaders can still save their work.
        """
        give_up_at = time.monotonic() + TAKEOVER_TIMEOUT_S
        while True:
            listing = await retry(self._etcd.range, keys.GROUP_KEYS_PREFIX)
            entries = {entry.key: entry for entry in listing.entries}
            restoring, groups = entries.get(keys.RESTORING_KEY), elections.list_groups(listing.entries)
            if restoring is not None and restoring.lease == self._lease:
                return
            leaders = elections.find_leaders_to_replace(groups, self._lease)
            if operations := list(elections.plan_takeover(groups, self._backup.groups, self._lease, self._requester)):
                for batch in changes.split_into_batches(operations):
                    await retry(self._etcd.transact, batch)
            elif restoring is None and not leaders:
                self.has_begun_writing = True
                own = Put(key=keys.RESTORING_KEY, value=self._requester, lease=self._lease)
                await self._write_with_offset(
                    [own], keys.FENCING_TOKEN_OFFSET_KEY, HasRevision(key=own.key, mod_revision=0)
                )
                continue
            if time.monotonic() > give_up_at:
                busy = ", ".join(f"{leader} still leads {group}" for group, leader in leaders.items())
                why = busy if restoring is None else f"the restore of {restoring.value} still runs"
                raise OperationError(f"{why or 'the leaders still change'} after {TAKEOVER_TIMEOUT_S:g} s")
            await asyncio.sleep(POLL_INTERVAL_S)

    async def _write_records(self, cluster: str, jobs: Mapping[str, JobHistory]) -> None:
        """Write the backup's records of floating jobs and one-off steps to etcd.

        Each batch also increases the fencing tokens, because a host reads a job's record again only when its token
        changes.
        """
        records = {
            cluster_keys.build_job_record_key(cluster, Slot(agent, 1)): format_job_record(each)
            for agent, each in jobs.items()
        }
        records |= {
            cluster_keys.build_step_key(cluster, Slot(agent, 1)): each for agent, each in self._backup.steps.items()
        }
        for batch in changes.split_into_batches(Put(key=key, value=value) for key, value in records.items()):
            while not await self._write_with_offset(batch, cluster_keys.build_offset_key(cluster), self._holds_lock):
                # The batch may have been written without an answer. This raises an error if the cause is another one.
                await self._write([])

    async def _write_with_offset(self, operations: Sequence[Operation], key: str, condition: Condition) -> bool:
        """Perform some operations, and increase the fencing-token offset stored at `key`, in one transaction.

        Return whether the transaction is known to have succeeded.
        """
        listing = await retry(self._etcd.get, key)
        entries = {entry.key: entry for entry in listing.entries}
        highest = max(self._backup.highest_revision, listing.revision + parse_revision_offset(entries.get(key)))
        put = Put(key=key, value=str(choose_revision_offset(time.time(), highest)))
        conditions = [condition, *cluster_keys.require_unchanged(entries, key)]
        return (await retry(self._etcd.transact, [*operations, put], conditions=conditions)).succeeded

    async def _write(self, operations: Sequence[Operation]) -> None:
        conditions = [self._holds_lock]
        if not (await retry(self._etcd.transact, operations, conditions=conditions)).succeeded:
            raise OperationError("the restore has lost its lease in etcd")

    @property
    def _holds_lock(self) -> Condition:
        return HasLease(key=keys.RESTORING_KEY, lease=self._lease)

    async def _resign(self) -> None:
        await retry(self._etcd.delete, keys.RESTORING_KEY)
        listing = await retry(self._etcd.range, keys.GROUP_KEYS_PREFIX)
        for name, group in elections.list_groups(listing.entries).items():
            if group.members and group.leader is not None and group.leader.lease == self._lease:
                await retry(self._etcd.transact, elections.plan_resignation(name, self._lease))
