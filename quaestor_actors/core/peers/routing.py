"""Decides which member gets a message, and whether it gets the message again after a failure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from quaestor_actors.core.peers.group import GroupState, StoredMember

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import FailureKind

MAX_NAMES_SHOWN = 10

RECEIVER_ABSENT: Final = "absent"
"""The receiver was not there, and so did not get the message."""
CONNECTION_CUT: Final = "cut"
"""The connection broke, or the receiver ended. The message may have been handled."""
NOT_LEADER: Final = "not_leader"
"""The receiver does not lead, and has not handled the message."""
RETRIED_FAILURES = frozenset({RECEIVER_ABSENT, CONNECTION_CUT, NOT_LEADER})
"""After these, a message is sent again, to the same member or to the next leader."""


class DeliveryFailure(NamedTuple):
    kind: FailureKind
    reason: str


def select_receiver(
    group: str, known: GroupState, to: str | None, *, is_repeat: bool
) -> StoredMember | DeliveryFailure | None:
    """Return the member that gets a message, a failure, or None to wait for the next leader.

    `to` is None for the leader. `is_repeat` says that the message may have arrived before.
    """
    if to is not None:
        if (found := known.members.get(to)) is not None:
            return found
        if is_repeat:
            return DeliveryFailure("lost", f"{to} has ended, and may have handled the message or not")
        return DeliveryFailure("no_member", f"{group} has no member {to}; it has {_list_names(known)}")
    if known.leader is None or known.is_being_restored:
        return None
    if (found := known.members.get(known.leader.value)) is not None:
        return found
    return DeliveryFailure(
        "no_member", f"{known.leader.value} leads {group}, and is another program, which takes no messages"
    )


def _list_names(known: GroupState) -> str:
    names = sorted(known.members)
    more = f" and {len(names) - MAX_NAMES_SHOWN} more" if names[MAX_NAMES_SHOWN:] else ""
    return ", ".join(names[:MAX_NAMES_SHOWN]) + more
