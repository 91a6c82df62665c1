"""The owner of a lease in the shared store: a record at `quaestor/owners/{lease}`, under that lease.

The locations themselves cannot name their owner, because the original stores the service's name as their value.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, TypedDict

PREFIX = "quaestor/owners/"


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseOwner:
    """The cluster that holds a lease."""

    cluster: str
    host: str
    """The name of the cluster's machine."""
    pid: int
    """The ID of the process that keeps the lease alive."""


def build_owner_key(lease: int) -> str:
    """Return the key of the record for a lease."""
    return f"{PREFIX}{lease:x}"


def parse_owner_key(key: str) -> int | None:
    """Return the lease of a record's key, or None if it is another key."""
    digits = key.removeprefix(PREFIX)
    if not key.startswith(PREFIX) or not digits or set(digits) - set("0123456789abcdef"):
        return None
    return int(digits, 16)


if TYPE_CHECKING:

    class _OwnerJson(TypedDict):
        cluster: str
        host: str
        pid: int


def encode_owner(owner: LeaseOwner) -> str:
    """Return the value of a record."""
    document: _OwnerJson = {"cluster": owner.cluster, "host": owner.host, "pid": owner.pid}
    return json.dumps(document)


def decode_owner(text: str) -> LeaseOwner | None:
    """Return the owner that a value names, or None if the value is no record."""
    try:
        document = json.loads(text)
    except ValueError:
        return None
    if not isinstance(document, dict):
        return None
    cluster, host, pid = (document.get(name) for name in ("cluster", "host", "pid"))
    if not isinstance(cluster, str) or not isinstance(host, str) or not isinstance(pid, int):
        return None
    return LeaseOwner(cluster=cluster, host=host, pid=pid)
