"""Builds and parses the etcd keys of groups, which docs/internals/peers-protocol.md lists."""

from __future__ import annotations

from enum import StrEnum
from sys import intern
from typing import NamedTuple

from quaestor_actors.core.registry.store_keys import escape_key_part, unescape_key_part
from quaestor_actors.core.store import KeyValue

GROUP_KEYS_PREFIX = "quaestor/peers/"
"""The keys of memberships and elections. Each peers daemon watches them."""
FENCING_TOKEN_OFFSET_KEY = f"{GROUP_KEYS_PREFIX}/offset"
"""The number that is added to all groups' fencing tokens and state revisions (`core.revision_offset`)."""
RESTORING_KEY = f"{GROUP_KEYS_PREFIX}/restoring"
"""Exists, under the command's lease, while `quaestor restore` writes a backup. It blocks writes to shared states."""
GROUP_DATA_PREFIX = "quaestor/values/"
"""The data that applications store in a group or in its shared states."""
BACKUP_SOURCES_PREFIX = f"{GROUP_DATA_PREFIX}//sources/"
"""The random IDs by which a backup names the data set that it came from."""


class GroupKeyKind(StrEnum):
    MEMBERS = "members"
    LEADER = "leader"
    """One key for each candidate. The oldest is the leader's, as in etcd's own election."""
    HAND_OVER = "hand-over"
    WHY = "why"


_KINDS = {str(each): each for each in GroupKeyKind}


class GroupKey(NamedTuple):
    group: str
    kind: GroupKeyKind
    name: str
    """The part of the key after its kind, such as a member's identifier."""


class GroupDataKey(NamedTuple):
    """The key of one value that an application stores."""

    group: str
    state: str
    """The name of the shared state, or empty if the value belongs to the group itself."""
    key: str

    @property
    def etcd_key(self) -> str:
        return (
            build_shared_state_prefix(self.group, self.state) + self.key
            if self.state
            else build_group_data_key(self.group, self.key)
        )


def build_member_key(group: str, identifier: str) -> str:
    return f"{GROUP_KEYS_PREFIX}{escape_key_part(group)}/{GroupKeyKind.MEMBERS}/{escape_key_part(identifier)}"


def build_candidate_key(group: str, lease: int, identifier: str) -> str:
    return f"{GROUP_KEYS_PREFIX}{escape_key_part(group)}/{GroupKeyKind.LEADER}/{lease:x}-{escape_key_part(identifier)}"


def build_hand_over_key(group: str) -> str:
    return f"{GROUP_KEYS_PREFIX}{escape_key_part(group)}/{GroupKeyKind.HAND_OVER}"


def build_end_reason_key(group: str) -> str:
    """Return the key that records why the group's last membership or term has ended."""
    return f"{GROUP_KEYS_PREFIX}{escape_key_part(group)}/{GroupKeyKind.WHY}"


def build_daemon_key(lease: int) -> str:
    """Return the key that a peers daemon writes when it continues with the lease of its predecessor."""
    return f"{GROUP_KEYS_PREFIX}/daemons/{lease:x}"


def build_group_data_key(group: str, key: str) -> str:
    return f"{GROUP_DATA_PREFIX}{escape_key_part(group)}/{key}"


def build_shared_state_prefix(group: str, state: str) -> str:
    """The keys of the values that belong to the group itself never begin with this prefix."""
    return f"{GROUP_DATA_PREFIX}/{escape_key_part(group)}/{escape_key_part(state)}/"


def build_write_guard_key_prefix(lease: int, daemon: str) -> str:
    """Return the prefix of a daemon's guard keys (`core.peers.slots`). `daemon` is a text that no other one has."""
    return f"{GROUP_DATA_PREFIX}//{lease:x}/{daemon}/"


def build_backup_source_key(cluster: str, group: str) -> str:
    """There is one such key for a cluster, one for each group, and one for all groups together."""
    return f"{BACKUP_SOURCES_PREFIX}{escape_key_part(cluster)}/{escape_key_part(group)}"


def parse_group_key(key: str) -> GroupKey | None:
    group, _, rest = key.removeprefix(GROUP_KEYS_PREFIX).partition("/")
    part, _, name = rest.partition("/")
    if not key.startswith(GROUP_KEYS_PREFIX) or not group or part not in _KINDS:
        return None
    found = GroupKey(unescape_key_part(group), _KINDS[part], unescape_key_part(name))
    # A name that another program has written in another way would be a second key of the same member.
    return found if (escape_key_part(found.group), escape_key_part(found.name)) == (group, name) else None


def parse_group_data_key(path: str) -> GroupDataKey | None:
    match path.removeprefix(GROUP_DATA_PREFIX).split("/", 3):
        case ["", group, state, key]:
            found = GroupDataKey(intern(unescape_key_part(group)), intern(unescape_key_part(state)), key)
        case [group, *parts]:
            found = GroupDataKey(intern(unescape_key_part(group)), "", "/".join(parts))
    return found if found.group and found.etcd_key == path else None


def is_member_candidate(candidate: KeyValue) -> bool:
    """Return whether an election key belongs to a member, not to a program that uses etcd's own election."""
    return candidate.key.endswith(f"/{candidate.lease:x}-{escape_key_part(candidate.value)}")
