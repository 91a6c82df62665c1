"""The keys of groups in the store: docs/peers-protocol.md lists them."""

from __future__ import annotations

from enum import StrEnum
from sys import intern
from typing import NamedTuple

from quaestor_actors.core.registry.location_key import escape_key_part, unescape_key_part
from quaestor_actors.core.store import KeyValue

PREFIX = "quaestor/peers/"
"""The prefix of the keys that each peers daemon watches."""
OFFSET_KEY = f"{PREFIX}/offset"
"""The key of the offset that is added to all groups' tokens and state revisions: `core.revision_offset`."""
RESTORING_KEY = f"{PREFIX}/restoring"
"""The key that exists during a restore, under that command's lease. No state can be written then."""
VALUES_PREFIX = "quaestor/values/"
"""The prefix of the keys that hold the values of groups and of shared states."""
SOURCES_PREFIX = f"{VALUES_PREFIX}//sources/"
"""The prefix of the keys that identify this etcd's data for backups."""


class GroupKeyKind(StrEnum):
    """The kinds of keys of a group."""

    MEMBERS = "members"
    LEADER = "leader"
    """One key for each candidate. The oldest key is the leader's, as in etcd's own election."""
    HAND_OVER = "hand-over"
    WHY = "why"


_KEY_KINDS_BY_NAME = {str(each): each for each in GroupKeyKind}


class GroupKey(NamedTuple):
    """The parts of a group's key."""

    group: str
    part: GroupKeyKind
    name: str
    """The rest of the key."""


class ValueName(NamedTuple):
    """The name of a value that belongs to a group, or to one of its shared states."""

    group: str
    state: str
    """The name of the shared state; empty: the value belongs to the group itself."""
    key: str

    @property
    def path(self) -> str:
        """The value's key in the store."""
        return (
            build_state_prefix(self.group, self.state) + self.key
            if self.state
            else build_value_key(self.group, self.key)
        )


def build_member_key(group: str, identifier: str) -> str:
    """Return the key of a member."""
    return f"{PREFIX}{escape_key_part(group)}/{GroupKeyKind.MEMBERS}/{escape_key_part(identifier)}"


def build_candidate_key(group: str, lease: int, identifier: str) -> str:
    """Return the key with which a member takes part in the election."""
    return f"{PREFIX}{escape_key_part(group)}/{GroupKeyKind.LEADER}/{lease:x}-{escape_key_part(identifier)}"


def build_hand_over_key(group: str) -> str:
    """Return the key that holds a hand-over request to the leader."""
    return f"{PREFIX}{escape_key_part(group)}/{GroupKeyKind.HAND_OVER}"


def build_end_reason_key(group: str) -> str:
    """Return the key of the reason for the last end of a membership or term."""
    return f"{PREFIX}{escape_key_part(group)}/{GroupKeyKind.WHY}"


def build_daemon_key(lease: int) -> str:
    """Return the key that a peers daemon writes when it continues with the lease of its predecessor."""
    return f"{PREFIX}/daemons/{lease:x}"


def build_value_key(group: str, key: str) -> str:
    """Return the key of a value that the group keeps."""
    return f"{VALUES_PREFIX}{escape_key_part(group)}/{key}"


def build_state_prefix(group: str, state: str) -> str:
    """Return the prefix of the keys of a shared state. No value of a group begins like this."""
    return f"{VALUES_PREFIX}/{escape_key_part(group)}/{escape_key_part(state)}/"


def build_slot_prefix(lease: int, daemon: str) -> str:
    """Return the prefix of the keys that a peers daemon changes with each write of a shared state: its slots.

    Args:
        lease: the daemon's lease.
        daemon: a text that no other daemon has.
    """
    return f"{VALUES_PREFIX}//{lease:x}/{daemon}/"


def build_backup_source_key(cluster: str, group: str) -> str:
    """Return the key with the source of the backups of a cluster, of one group, or else of all groups."""
    return f"{SOURCES_PREFIX}{escape_key_part(cluster)}/{escape_key_part(group)}"


def parse_group_key(key: str) -> GroupKey | None:
    """Return the parts of a key, or None if it is no key of a group."""
    group, _, rest = key.removeprefix(PREFIX).partition("/")
    part, _, name = rest.partition("/")
    if not key.startswith(PREFIX) or not group or part not in _KEY_KINDS_BY_NAME:
        return None
    found = GroupKey(unescape_key_part(group), _KEY_KINDS_BY_NAME[part], unescape_key_part(name))
    # A name that another program has written in another way would be a second key of the same member.
    return found if (escape_key_part(found.group), escape_key_part(found.name)) == (group, name) else None


def parse_value_key(path: str) -> ValueName | None:
    """Return the name of the value with this key in the store, or None if there is no such value."""
    match path.removeprefix(VALUES_PREFIX).split("/", 3):
        case ["", group, state, key]:
            found = ValueName(intern(unescape_key_part(group)), intern(unescape_key_part(state)), key)
        case [group, *parts]:
            found = ValueName(intern(unescape_key_part(group)), "", "/".join(parts))
    return found if found.group and found.path == path else None


def is_member_candidate(candidate: KeyValue) -> bool:
    """Return whether an election key belongs to a member, not to a program that uses etcd's own election."""
    return candidate.key.endswith(f"/{candidate.lease:x}-{escape_key_part(candidate.value)}")
