"""Decides which member gets a message, and whether it gets the message again after a failure."""

from __future__ import annotations

from typing import NamedTuple

from quaestor_actors.core.peers.group import Group, Member

MOST_NAMED = 10

ABSENT = "absent"
"""The receiver was not there, so it has not got the message."""
CUT = "cut"
"""The way broke, or the receiver's process has ended. It may have handled the message or not."""
NOT_LEADER = "not_leader"
"""The receiver does not lead, and has not handled the message."""
REPEATED = frozenset({ABSENT, CUT, NOT_LEADER})
"""After these failures, the message goes to the same member again, or to the next leader."""


class Failure(NamedTuple):
    """The reason why a message gets no answer."""

    kind: str
    reason: str


def receiver(group: str, known: Group, to: str | None, *, is_repeat: bool) -> Member | Failure | None:
    """Return the member that gets a message; None: wait for the next leader.

    Args:
        group: the name of the group.
        known: its present state.
        to: the identifier of the member; None: the leader.
        is_repeat: whether the message may have arrived before.
    """
    if to is not None:
        if (found := known.members.get(to)) is not None:
            return found
        if is_repeat:
            return Failure("lost", f"{to} has ended, and may have handled the message or not")
        return Failure("no_member", f"{group} has no member {to}; it has {_named(known)}")
    if known.leader is None or known.is_being_restored:
        return None
    if (found := known.members.get(known.leader.value)) is not None:
        return found
    return Failure("no_member", f"{known.leader.value} leads {group}, and is another program, which takes no messages")


def _named(known: Group) -> str:
    names = sorted(known.members)
    more = f" and {len(names) - MOST_NAMED} more" if names[MOST_NAMED:] else ""
    return ", ".join(names[:MOST_NAMED]) + more
