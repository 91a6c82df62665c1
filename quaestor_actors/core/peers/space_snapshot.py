"""The space of an etcd of groups as JSON, for the daemon's snapshot and for `quaestor peers`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.core.etcd.space import DatabaseSpace

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import SpaceSnapshot


def describe_database_space(space: DatabaseSpace | None) -> SpaceSnapshot | None:
    """Return the space of a database as plain data; None: it is not known."""
    if space is None:
        return None
    return {
        "size_bytes": space.size_bytes,
        "used_bytes": space.used_bytes,
        "quota_bytes": space.quota_bytes,
        "has_alarm": space.has_alarm,
    }
