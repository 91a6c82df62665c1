"""Builds and parses the etcd keys of groups, which docs/internals/peers-protocol.md lists."""

from __future__ import annotations

from enum import StrEnum
from sys import intern
from typing import NamedTuple

from quaestor_actors.core.registry.store_keys import escape_key_part, unescape_key_part
from quaestor_actors.core.store import KeyValue

GROUP_KEYS_PREFIX = "quaestor/peers/"
"""The prefix of the etcd keys for the membership and elections of groups. Each peers daemon watches it."""
FENCING_TOKEN_OFFSET_KEY = f"{GROUP_KEYS_PREFIX}/offset"
"""The etcd key of the offset that is added to all groups' fencing tokens and state revisions.

See `core.revision_offset`.
"""
RESTORING_KEY = f"{GROUP_KEYS_PREFIX}/restoring"
"""The etcd key that exists while `quaestor restore` writes a backup into etcd.

While it exists, members cannot write to their groups' shared states. It is under the command's lease.
"""
GROUP_DATA_PREFIX = "quaestor/values/"
"""The prefix of the etcd keys for the data that applications store in a group or in its shared states."""
BACKUP_SOURCES_PREFIX = f"{GROUP_DATA_PREFIX}//sources/"
"""The prefix of the etcd keys that hold random IDs, by which a backup names the data set it came from."""


class GroupKeyKind(StrEnum):
    """The kinds of keys of a group."""

    MEMBERS = "members"
    LEADER = "leader"
    """The keys of the leader election, one for each candidate.

    The oldest key is the leader's, as in etcd's own election.
    """
    HAND_OVER = "hand-over"
    WHY = "why"


_KEY_KINDS_BY_NAME = {str(each): each for each in GroupKeyKind}


class GroupKey(NamedTuple):
    """An etcd key of a group, parsed into group, kind and name."""

    group: str
    kind: GroupKeyKind
    name: str
    """The part of the key after its kind, such as a member's identifier."""


class GroupDataKey(NamedTuple):
    """The parsed etcd key of one value that an application stores in a group, or in a group's shared state."""

    group: str
    state: str
    """The name of the shared state, or empty if the value belongs to the group itself."""
    key: str

    @property
    def etcd_key(self) -> str:
        """The value's key in the store."""
        return (
            build_shared_state_prefix(self.group, self.state) + self.key
            if self.state
            else build_group_data_key(self.group, self.key)
        )


def build_member_key(group: str, identifier: str) -> str:
    """Return the key of a member."""
    return f"{GROUP_KEYS_PREFIX}{escape_key_part(group)}/{GroupKeyKind.MEMBERS}/{escape_key_part(identifier)}"


def build_candidate_key(group: str, lease: int, identifier: str) -> str:
    """Return the key with which a member takes part in the election."""
    return f"{GROUP_KEYS_PREFIX}{escape_key_part(group)}/{GroupKeyKind.LEADER}/{lease:x}-{escape_key_part(identifier)}"


def build_hand_over_key(group: str) -> str:
    """Return the key that holds a hand-over request to the leader."""
    return f"{GROUP_KEYS_PREFIX}{escape_key_part(group)}/{GroupKeyKind.HAND_OVER}"


def build_end_reason_key(group: str) -> str:
    """Return the etcd key that records why the group's last membership or term has ended."""
    return f"{GROUP_KEYS_PREFIX}{escape_key_part(group)}/{GroupKeyKind.WHY}"


def build_daemon_key(lease: int) -> str:
    """Return the key that a peers daemon writes when it continues with the lease of its predecessor."""
    return f"{GROUP_KEYS_PREFIX}/daemons/{lease:x}"


def build_group_data_key(group: str, key: str) -> str:
    """Return the etcd key of a value that is stored for a group."""
    return f"{GROUP_DATA_PREFIX}{escape_key_part(group)}/{key}"


def build_shared_state_prefix(group: str, state: str) -> str:
    """Return the etcd key prefix of one shared state, which is a named key-value map of a group.

    The keys of the values that belong to the group itself never begin with this prefix.
    """
    return f"{GROUP_DATA_PREFIX}/{escape_key_part(group)}/{escape_key_part(state)}/"


def build_write_guard_key_prefix(lease: int, daemon: str) -> str:
    """Return the prefix of a peers daemon's guard keys, which make a retried etcd write apply only once.

    Args:
        lease: the daemon's lease.
        daemon: a text that no other daemon has.
    """
    return f"{GROUP_DATA_PREFIX}//{lease:x}/{daemon}/"


def build_backup_source_key(cluster: str, group: str) -> str:
    """Return the etcd key of the random ID by which a backup names the data set that it came from.

    There is one such key for a cluster, one for each group, and one for all groups together.
    """
    return f"{BACKUP_SOURCES_PREFIX}{escape_key_part(cluster)}/{escape_key_part(group)}"


def parse_group_key(key: str) -> GroupKey | None:
    """Return the parts of a key, or None if it is no key of a group."""
    group, _, rest_of_key = key.removeprefix(GROUP_KEYS_PREFIX).partition("/")
    part, _, name = rest_of_key.partition("/")
    if not key.startswith(GROUP_KEYS_PREFIX) or not group or part not in _KEY_KINDS_BY_NAME:
        return None
    found = GroupKey(unescape_key_part(group), _KEY_KINDS_BY_NAME[part], unescape_key_part(name))
    # A name that another program has written in another way would be a second key of the same member.
    return found if (escape_key_part(found.group), escape_key_part(found.name)) == (group, name) else None


def parse_group_data_key(path: str) -> GroupDataKey | None:
    """Parse the etcd key of a value that an application stores in a group, or return None for any other key."""
    match path.removeprefix(GROUP_DATA_PREFIX).split("/", 3):
        case ["", group, state, key]:
            found = GroupDataKey(intern(unescape_key_part(group)), intern(unescape_key_part(state)), key)
        case [group, *parts]:
            found = GroupDataKey(intern(unescape_key_part(group)), "", "/".join(parts))
    return found if found.group and found.etcd_key == path else None


def is_member_candidate(candidate: KeyValue) -> bool:
    """Return whether an election key belongs to a member, not to a program that uses etcd's own election."""
    return candidate.key.endswith(f"/{candidate.lease:x}-{escape_key_part(candidate.value)}")
