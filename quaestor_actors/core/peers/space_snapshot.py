"""Converts the disk usage of the groups' etcd to JSON, for the daemon's snapshot and `quaestor peers`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.core.etcd.space import DatabaseSpace

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import EtcdSpaceSnapshot


def describe_database_space(space: DatabaseSpace | None) -> EtcdSpaceSnapshot | None:
    """Return the size, usage and quota of an etcd database as JSON data, or None if they are unknown."""
    if space is None:
        return None
    return {
        "size_bytes": space.size_bytes,
        "used_bytes": space.used_bytes,
        "quota_bytes": space.quota_bytes,
        "has_alarm": space.has_alarm,
    }
