"""Defines `Peer`, which describes a group member, and the events of a group, such as `Joined`.

The classes are written by hand, because importing `dataclasses` would take a fifth of this package's import time.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


class _Record:
    """Compares instances by their class and their fields, as a dataclass does."""

    __slots__ = ()
    __match_args__: tuple[str, ...] = ()

    def __eq__(self, other: object) -> bool:
        if type(self) is not type(other):
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in self.__match_args__)

    def __hash__(self) -> int:
        return hash(type(self))

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in self.__match_args__)
        return f"{type(self).__name__}({fields})"


class Peer(_Record):
    """A member of a group."""

    __slots__ = ("host", "identifier", "is_leader", "machine", "metadata", "pid", "port", "since", "standby")
    __match_args__ = ("host", "port", "identifier", "metadata", "is_leader", "standby", "machine", "pid", "since")

    def __init__(  # noqa: PLR0913 - all but the first four are by name
        self,
        host: str,
        port: int,
        identifier: str,
        metadata: Mapping[str, Any],
        *,
        is_leader: bool = False,
        standby: bool = False,
        machine: str = "",
        pid: int = 0,
        since: float = 0.0,
    ) -> None:
        """Store the address, identity and role of a group member.

        Args:
            host: the address at which others reach it.
            port: the port there; 0: it has named none.
            identifier: its name.
            metadata: the JSON object that it has for others.
            is_leader: whether it leads.
            standby: whether it never leads.
            machine: the name of its host.
            pid: its process there.
            since: when it joined, in seconds since 1970.
        """
        self.host = host
        self.port = port
        self.identifier = identifier
        self.metadata = metadata
        self.is_leader = is_leader
        self.standby = standby
        self.machine = machine
        self.pid = pid
        self.since = since

    def __hash__(self) -> int:
        return hash(self.identifier)


class Sender(Peer):
    """The member that has sent a message."""

    __slots__ = ("is_repeat", "message_id")

    def __init__(self, peer: Peer, *, message_id: str, is_repeat: bool) -> None:
        """Copy the sending member's fields, and add the message's id and whether it may be a repeat.

        Args:
            peer: the member.
            message_id: the same text each time that this message arrives, at this member or at the next leader.
            is_repeat: whether it may have arrived before, at a previous leader.
        """
        super().__init__(
            peer.host,
            peer.port,
            peer.identifier,
            peer.metadata,
            is_leader=peer.is_leader,
            standby=peer.standby,
            machine=peer.machine,
            pid=peer.pid,
            since=peer.since,
        )
        self.message_id = message_id
        self.is_repeat = is_repeat


class Change(_Record):
    """A change of a shared state."""

    __slots__ = __match_args__ = ("key", "value", "is_deleted", "revision")

    def __init__(self, key: str, value: Any, *, is_deleted: bool, revision: int) -> None:
        """Store the key, its new value, whether it was deleted, and the revision of the change."""
        self.key = key
        self.value = value
        self.is_deleted = is_deleted
        self.revision = revision


class Joined(_Record):
    """The event that a member has joined, or was already in the group when the events began."""

    __slots__ = __match_args__ = ("peer",)

    def __init__(self, peer: Peer) -> None:
        """Store the member that has joined."""
        self.peer = peer


class Left(_Record):
    """The event that a member has left the group or was lost."""

    __slots__ = __match_args__ = ("peer", "why")

    def __init__(self, peer: Peer, why: str) -> None:
        """Store the member that has left, and a human-readable reason."""
        self.peer = peer
        self.why = why


class Changed(_Record):
    """The event that a member has changed its metadata or its standby flag."""

    __slots__ = __match_args__ = ("peer",)

    def __init__(self, peer: Peer) -> None:
        """Store the member with its new values."""
        self.peer = peer


class LeaderChanged(_Record):
    """The event that the group has a new leader, or no leader any more."""

    __slots__ = __match_args__ = ("old", "new", "why")

    def __init__(self, old: Peer | None, new: Peer | None, why: str) -> None:
        """Store the old and the new leader, and a human-readable reason for the change."""
        self.old = old
        self.new = new
        self.why = why


Event = Joined | Left | Changed | LeaderChanged
