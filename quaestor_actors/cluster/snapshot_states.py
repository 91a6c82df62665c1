"""The roles and states that the peers daemon's snapshot names. The SDK itself does not load this module."""

from enum import StrEnum


class PeerRole(StrEnum):
    """The role of a member in its group."""

    LEADS = "leads"
    FOLLOWS = "follows"
    STANDBY = "standby"
    MEMBER = "member"
    """The member takes no part in elections."""
    UNKNOWN = "unknown"
    """The member was the leader, and etcd does not answer. Only commands show this."""


class EtcdHostState(StrEnum):
    """The state of a host that runs etcd, as another host sees it."""

    SERVES = "serves"
    WAITS = "waits"
    """The host answers, but its etcd does not: there is no majority, or etcd does not run."""
    LOST = "lost"
