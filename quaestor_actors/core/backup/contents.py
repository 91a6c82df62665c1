"""The contents of a backup, independent of etcd's version, hosts and key layout."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from typing import Annotated, NamedTuple

from quaestor_actors.core.job.record import JobHistory
from quaestor_actors.core.peers.keys import GroupDataKey
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import NOT_STORED, Key


class JobHistoryKey(NamedTuple):
    agent: str
    host: str = ""
    """The job's host, or "" if the job floats or its cluster has only one host."""

    def __str__(self) -> str:
        return f"{self.agent}@{self.host}" if self.host else self.agent


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """The values of groups, and a cluster's records of jobs and one-off steps."""

    taken_at: float
    """When the backup was taken, in seconds since the epoch."""
    cluster: str = ""
    """The name of the cluster, or "" if the backup contains only groups."""
    only_group: str = ""
    """The one group that was backed up, or "" if the backup has all groups of its etcd."""
    source_id: Annotated[str, Key("source")] = ""
    """A random id that shows whether two backups come from the same etcd data.

    etcd stores one id for each thing that is backed up (a cluster, one group, or all groups). The id is lost with
    etcd's data, and restored with them. It is empty if there was no etcd, or if etcd refused to store it.
    """
    is_from_local_etcd: Annotated[bool, Key("is_local")] = False
    """Whether the groups were stored in the single-machine etcd that the peers daemon runs."""
    highest_revision: Annotated[int, Key("highest")] = 0
    """A number that no fencing token or etcd revision exceeded at the backup, or 0 without etcd."""
    groups: frozenset[str] = frozenset()
    """The names of all groups that had members or values."""
    values: Annotated[Mapping[GroupDataKey, str], NOT_STORED] = field(default_factory=dict)
    job_histories: Annotated[Mapping[JobHistoryKey, JobHistory], NOT_STORED] = field(default_factory=dict)
    steps: Annotated[Mapping[str, str], NOT_STORED] = field(default_factory=dict)
    """The records of floating one-off steps, by their agents."""


def select_group(backup: Backup, group: str) -> Backup:
    if backup.only_group == group:
        return backup
    values = {name: value for name, value in backup.values.items() if name.group == group}
    return replace(
        backup,
        cluster="",
        only_group=group,
        source_id="",
        groups=frozenset({group}),
        values=values,
        job_histories={},
        steps={},
    )


def describe_overwrite(previous: Backup, new: Backup) -> str:
    """Return why overwriting a previous backup with a new one may lose data, or "" if it is safe.

    The text is the rest of a sentence about the file.
    """
    if (scope := _describe_scope(previous)) != _describe_scope(new):
        return f"has a backup of {scope}, and the new one is of {_describe_scope(new)}"
    if previous.highest_revision and not (previous.source_id and previous.source_id == new.source_id):
        return "has a backup that may come from another or an earlier etcd, so overwriting it may lose data"
    if previous.highest_revision > new.highest_revision:
        return (
            f"has a backup up to revision {previous.highest_revision}, "
            f"and the new one only up to {new.highest_revision}, so overwriting it may lose data"
        )
    return ""


def _describe_scope(backup: Backup) -> str:
    if backup.cluster:
        return f"the cluster {backup.cluster!r}"
    return f"the group {backup.only_group!r}" if backup.only_group else "all groups"
