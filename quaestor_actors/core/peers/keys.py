"""The keys of groups in the store: docs/peers-protocol.md lists them."""

from __future__ import annotations

from enum import StrEnum
from sys import intern
from typing import NamedTuple

from quaestor_actors.core.registry.location_key import escaped, plain
from quaestor_actors.core.store import KeyValue

PREFIX = "quaestor/peers/"
"""The beginning of the keys that each peers daemon follows."""
OFFSET_KEY = f"{PREFIX}/offset"
"""Its value is added to the tokens of all groups, and to the revisions of their states: `core.revision_offset`."""
RESTORING_KEY = f"{PREFIX}/restoring"
"""It exists while a backup is restored, under the lease of that command. No state can be written then."""
VALUES = "quaestor/values/"
"""The beginning of the keys with values of groups and of shared states."""
SOURCES = f"{VALUES}//sources/"
"""The beginning of the keys that identify this etcd's data for backups."""


class Part(StrEnum):
    """The kinds of keys of a group."""

    MEMBERS = "members"
    LEADER = "leader"
    """One key for each candidate. The one that was created first is the leader's, as in etcd's own election."""
    HAND_OVER = "hand-over"
    WHY = "why"


_PARTS = {str(each): each for each in Part}


class Parsed(NamedTuple):
    """A key of a group."""

    group: str
    part: Part
    name: str
    """The rest of the key."""


class ValueName(NamedTuple):
    """A value of a group, or of one of its shared states."""

    group: str
    state: str
    """Empty: it is a value of the group itself."""
    key: str

    @property
    def path(self) -> str:
        """Its key in the store."""
        return state_prefix(self.group, self.state) + self.key if self.state else value_key(self.group, self.key)


def member_key(group: str, identifier: str) -> str:
    """Return the key of a member."""
    return f"{PREFIX}{escaped(group)}/{Part.MEMBERS}/{escaped(identifier)}"


def candidate_key(group: str, lease: int, identifier: str) -> str:
    """Return the key with which a member takes part in the election."""
    return f"{PREFIX}{escaped(group)}/{Part.LEADER}/{lease:x}-{escaped(identifier)}"


def hand_over_key(group: str) -> str:
    """Return the key of a request to the leader."""
    return f"{PREFIX}{escaped(group)}/{Part.HAND_OVER}"


def why_key(group: str) -> str:
    """Return the key of the reason for the last end of a membership or term."""
    return f"{PREFIX}{escaped(group)}/{Part.WHY}"


def daemon_key(lease: int) -> str:
    """Return the key that a peers daemon writes when it goes on with the lease of its predecessor."""
    return f"{PREFIX}/daemons/{lease:x}"


def value_key(group: str, key: str) -> str:
    """Return the key of a value that the group keeps."""
    return f"{VALUES}{escaped(group)}/{key}"


def state_prefix(group: str, state: str) -> str:
    """Return the beginning of the keys of a shared state. No value of a group begins like this."""
    return f"{VALUES}/{escaped(group)}/{escaped(state)}/"


def slot_prefix(lease: int, daemon: str) -> str:
    """Return the beginning of the keys that a peers daemon changes with each write of a shared state: its slots.

    Args:
        lease: that of the daemon.
        daemon: a text that no other daemon has.
    """
    return f"{VALUES}//{lease:x}/{daemon}/"


def source_key(cluster: str, group: str) -> str:
    """Return the key with the source of the backups of a cluster, of one group, or else of all groups."""
    return f"{SOURCES}{escaped(cluster)}/{escaped(group)}"


def parse(key: str) -> Parsed | None:
    """Return the parts of a key, or None if it is no key of a group."""
    group, _, rest = key.removeprefix(PREFIX).partition("/")
    part, _, name = rest.partition("/")
    if not key.startswith(PREFIX) or not group or part not in _PARTS:
        return None
    found = Parsed(plain(group), _PARTS[part], plain(name))
    # A name that another program has written in another way would be a second key of the same member.
    return found if (escaped(found.group), escaped(found.name)) == (group, name) else None


def parse_value(path: str) -> ValueName | None:
    """Return the name of the value with this key in the store, or None if there is no such value."""
    match path.removeprefix(VALUES).split("/", 3):
        case ["", group, state, key]:
            found = ValueName(intern(plain(group)), intern(plain(state)), key)
        case [group, *parts]:
            found = ValueName(intern(plain(group)), "", "/".join(parts))
    return found if found.group and found.path == path else None


def is_of_member(candidate: KeyValue) -> bool:
    """Return whether a member takes part in the election with this key, and not a program that uses etcd's own."""
    return candidate.key.endswith(f"/{candidate.lease:x}-{escaped(candidate.value)}")
