"""The enums for member roles and etcd host states in the peers daemon's snapshot.

The SDK itself does not load this module.
"""

from enum import StrEnum


class PeerRole(StrEnum):
    LEADS = "leads"
    FOLLOWS = "follows"
    STANDBY = "standby"
    MEMBER = "member"
    """It takes no part in elections."""
    UNKNOWN = "unknown"
    """The role of the last known leader while etcd does not answer. Only commands show it."""


class EtcdHostState(StrEnum):
    """The state of a host that runs etcd, as another host sees it."""

    SERVES = "serves"
    WAITS = "waits"
    """The host's peers daemon answers, but its etcd has no quorum or does not run."""
    LOST = "lost"
