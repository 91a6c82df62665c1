"""The enums for member roles and etcd host states in the peers daemon's snapshot.

The SDK itself does not load this module.
"""

from enum import StrEnum


class PeerRole(StrEnum):
    """The role of a member in its group."""

    LEADS = "leads"
    FOLLOWS = "follows"
    STANDBY = "standby"
    MEMBER = "member"
    """The role of a member that takes no part in elections."""
    UNKNOWN = "unknown"
    """The role of the last known leader while etcd does not answer. Only commands show it."""


class EtcdHostState(StrEnum):
    """The state of a host that runs etcd, as another host sees it."""

    SERVES = "serves"
    WAITS = "waits"
    """The state of a host whose peers daemon answers, but whose etcd does not.

    Either etcd has no quorum, or its process does not run.
    """
    LOST = "lost"
