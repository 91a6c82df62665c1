"""Decides whether the database of an etcd is about to be full, and builds the warning.

The quota limits the file. The file grows only when it has no free space, and shrinks only by defragmentation.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

WARNING_FRACTION: Final = 0.8

DATABASE_FULL_MESSAGE: Final = "refuses all changes, because its database is full"
MANAGED_ETCD_REMEDY: Final = "delete data, or raise its --quota-backend-bytes"
"""quaestor itself compacts and defragments such an etcd, and clears its alarm."""
BUILT_IN_ETCD_REMEDY: Final = "delete data of its shared states"
"""Users cannot pass arguments to the peers daemon's etcd, so they cannot raise its quota."""
EXTERNAL_ETCD_REMEDY: Final = "compact and defragment it, or raise its --quota-backend-bytes"
NO_DELETES_REMEDY: Final = "if it refuses to delete, use `etcdctl del` (docs/reference/etcd.md#a-full-etcd)"
"""While the file is above the quota, etcd 3.5.1 refuses all transactions, even those that only delete.

quaestor deletes only in transactions, because an unconditional deletion that arrives late could remove a newer value.
"""
ALARM_REMEDY: Final = "run `etcdctl alarm disarm`"

SPACE_METRIC_DESCRIPTIONS: Final = {
    "size_bytes": "Size of etcd's database file.",
    "used_bytes": "Bytes of etcd's database file that hold data or history.",
    "quota_bytes": "Database size at which etcd refuses all changes, or 0 for no quota.",
}
"""The fields of `DatabaseSpace` that are metrics, with their descriptions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseSpace:
    size_bytes: int
    """The size of one server's database file."""
    used_bytes: int
    """The bytes of the database file that hold data or their history."""
    quota_bytes: int
    """The file size at which etcd refuses all changes, or 0 if there is no quota."""
    has_alarm: bool
    """Whether etcd refuses all changes, because the file of one of its servers has reached the quota."""


def is_database_full_error(error: str) -> bool:
    """A full etcd still answers, and renews leases."""
    return DATABASE_FULL_MESSAGE in error


def parse_database_space(received: Mapping[str, object] | None) -> DatabaseSpace | None:
    """Parse an answer of the peers daemon. That of a later version may have more fields."""
    return None if received is None else records.decode(DatabaseSpace, received)


def quota_usage(space: DatabaseSpace, *, is_managed: bool) -> float:
    """Return the fraction of etcd's quota that counts as used.

    Free space in the file does not count if quaestor defragments it, or if most of the file is free.
    """
    is_file_growing = not is_managed and 2 * space.used_bytes >= space.size_bytes
    return (space.size_bytes if is_file_growing else space.used_bytes) / space.quota_bytes if space.quota_bytes else 0.0


def describe_space_warning(space: DatabaseSpace, *, is_managed: bool) -> tuple[str, str] | None:
    """Return a warning and its remedy if etcd's database is nearly full, else None."""
    if not space.has_alarm and quota_usage(space, is_managed=is_managed) < WARNING_FRACTION:
        return None
    state = "is full, and it refuses all changes" if space.has_alarm else "is nearly full"
    sizes = f"{_format_size(space.used_bytes)} in use, in a file of {_format_size(space.size_bytes)}"
    quota = f", with a quota of {_format_size(space.quota_bytes)}" if space.quota_bytes else ""
    remedy = (
        MANAGED_ETCD_REMEDY
        if is_managed
        else EXTERNAL_ETCD_REMEDY + (f"; then {ALARM_REMEDY}" if space.has_alarm else "")
    )
    return f"etcd's database {state}: {sizes}{quota}", remedy


def describe_built_in_space_warning(space: DatabaseSpace | None) -> tuple[str, str] | None:
    """Return a warning and its remedy if the peers daemon's etcd is nearly full, else None."""
    shortage = None if space is None else describe_space_warning(space, is_managed=True)
    return None if shortage is None else (shortage[0], BUILT_IN_ETCD_REMEDY)


def _format_size(count: int) -> str:
    return f"{count / (1 << 20):,.1f} MiB"
