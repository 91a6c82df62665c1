"""Encodes the etcd record that says which cluster owns a lease.

The record is at `quaestor/owners/{lease}`, under that lease. The key of a location cannot name its owner, because its
value must be the service's name, for compatibility with the C# program quaestor-mini-cluster.

If etcd's user may only use `services/`, a cluster of one host still works, but `registry list` shows no owners.
"""

from __future__ import annotations

from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

LEASE_OWNER_KEY_PREFIX = "quaestor/owners/"


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseOwner:
    """The cluster that holds a lease."""

    cluster: str
    host: str
    """The name of the cluster's machine."""
    pid: int
    """The ID of the process that keeps the lease alive."""


def build_owner_key(lease: int) -> str:
    """Return the etcd key of the record that names a lease's owner."""
    return f"{LEASE_OWNER_KEY_PREFIX}{lease:x}"


def parse_owner_key(key: str) -> int | None:
    """Return the lease ID in the key of an owner record, or None if it is another kind of key."""
    digits = key.removeprefix(LEASE_OWNER_KEY_PREFIX)
    if not key.startswith(LEASE_OWNER_KEY_PREFIX) or not digits or set(digits) - set("0123456789abcdef"):
        return None
    return int(digits, 16)


def decode_owner(text: str) -> LeaseOwner | None:
    """Decode a lease's owner from JSON text, or return None if the text is no owner record."""
    try:
        return records.loads(LeaseOwner, text)
    except records.DAMAGED:
        return None
