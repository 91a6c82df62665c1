"""Decides what a restore changes: which values it writes and deletes, and which record each job gets."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from quaestor_actors.core.backup.contents import Backup, JobHistoryKey
from quaestor_actors.core.etcd.space import DatabaseSpace
from quaestor_actors.core.job.record import JobHistory
from quaestor_actors.core.peers.keys import GroupDataKey
from quaestor_actors.core.store import MAX_OPERATIONS, Delete, Operation, Put

MAX_BATCH_BYTES: Final = 250_000
"""etcd accepts 1.5 MB, but a batch must be small enough to reach its disks within a second."""
_ENTRY_OVERHEAD_BYTES: Final = 64
"""Roughly what etcd stores for a change besides its key and its value."""
_PAGE_OVERHEAD: Final = 1.25
"""The pages of etcd's database are not full."""


def _iter_changes(backup: Backup, current: Mapping[GroupDataKey, str]) -> Iterator[tuple[GroupDataKey, str | None]]:
    """Yield the name and the new value of each group value that a restore changes.

    Deletions come first, with None as the value. Groups that are not in the backup keep their values.
    """
    yield from ((name, None) for name in current if name.group in backup.groups and name not in backup.values)
    yield from ((name, value) for name, value in backup.values.items() if current.get(name) != value)


def count_changes(backup: Backup, current: Mapping[GroupDataKey, str]) -> dict[tuple[str, str], Counter[str]]:
    """Count the keys that a restore would `add`, `replace` and `delete` in each group's shared states.

    The result is by group name and state name. States without changes are left out.
    """
    counts: defaultdict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    for name, value in _iter_changes(backup, current):
        counts[name.group, name.state]["delete" if value is None else "replace" if name in current else "add"] += 1
    return dict(counts)


def list_restore_operations(backup: Backup, current: Mapping[GroupDataKey, str]) -> Iterator[Operation]:
    for name, value in _iter_changes(backup, current):
        yield Delete(key=name.etcd_key) if value is None else Put(key=name.etcd_key, value=value)


def describe_shortage(backup: Backup, current: Mapping[GroupDataKey, str], space: DatabaseSpace) -> str:
    """Return why etcd has too little space for a restore, or "" if it is estimated to fit.

    Deletions free no space: previous values take space until the history is compacted.
    """
    sizes = (
        len(name.etcd_key.encode()) + len((value or "").encode()) for name, value in _iter_changes(backup, current)
    )
    needed = int(sum(size + _ENTRY_OVERHEAD_BYTES for size in sizes) * _PAGE_OVERHEAD)
    if not space.quota_bytes or space.used_bytes + needed <= space.quota_bytes:
        return ""
    return (
        f"the restore writes about {needed:,} bytes, and etcd has {space.used_bytes:,} in use, with a "
        f"quota of {space.quota_bytes:,}"
    )


def split_into_batches(operations: Iterable[Operation]) -> Iterator[list[Operation]]:
    """Split etcd operations into batches that each fit in one transaction.

    There is at least one batch, and each has space for one more operation.
    """
    batch: list[Operation] = []
    size = 0
    for each in operations:
        added = len(each.key.encode()) + (len(each.value.encode()) if isinstance(each, Put) else 0)
        if batch and (len(batch) == MAX_OPERATIONS - 1 or size + added > MAX_BATCH_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(each)
        size += added
    yield batch


def choose_histories(
    saved: Mapping[JobHistoryKey, JobHistory], jobs: Iterable[JobHistoryKey]
) -> dict[JobHistoryKey, JobHistory]:
    """Return the saved history to restore for each job whose agent is in the backup.

    A job gets the history that was saved for its own host. If the backup has none for that host, the job gets that of
    another host. A paused history is preferred then, because a pause is easier to undo than a run.
    """
    by_agent = {name.agent: record for name, record in sorted(saved.items(), key=lambda each: bool(each[1].paused))}
    return {job: saved.get(job, by_agent[job.agent]) for job in jobs if job.agent in by_agent}
