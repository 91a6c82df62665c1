"""Sends the root's updates to the followers of the tree, no faster than each of them reads.

On a busy machine each message costs two processes a time slice on a CPU, and hundreds of agents report changes faster
than that. So the root merges all changes that come before a receiver has taken the last message.
"""

from __future__ import annotations

from dataclasses import replace

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.launcher import TreeChanged

RETRY_S = 0.02
"""The time between two checks whether the receiver has taken the last message."""


class UpdateSender:
    """Sends the root's messages to one receiver in order, and merges changes while the receiver is busy."""

    def __init__(self, owner: TreeActor, receiver: ActorAddress, *, key: str) -> None:
        """Begin without changes. The owner calls `wake` for this key."""
        self._owner = owner
        self._receiver = receiver
        self._key = key
        self._unsent_changes: list[TreeChanged] = []

    def notify(self, change: TreeChanged) -> None:
        """Send a change, now or soon."""
        if self._unsent_changes and (merged := _merge_changes(self._unsent_changes[-1], change)) is not None:
            self._unsent_changes[-1] = merged
        else:
            self._unsent_changes.append(change)
        self.wake()

    def send(self, message: object) -> None:
        """Send any other message, after all earlier changes."""
        self._flush()
        self._owner.send(self._receiver, message)

    def wake(self) -> None:
        """Send the changes if the receiver has taken the last message; else try again soon."""
        env = self._owner.env
        if not self._unsent_changes or env.has_delivered_all(self._owner, self._receiver):
            self._flush()
        else:
            self._owner.wake_at(self._key, env.clock() + RETRY_S)

    def _flush(self) -> None:
        unsent, self._unsent_changes = self._unsent_changes, []
        for change in unsent:
            self._owner.send(self._receiver, change)


def _merge_changes(before: TreeChanged, after: TreeChanged) -> TreeChanged | None:
    """Return both changes as one; None if that would lose their order, as `gone` applies after `members`."""
    if before.removed_members and {member.member for member in after.members} & set(before.removed_members):
        return None
    return replace(
        before,
        members=before.members + after.members,
        removed_members=before.removed_members + after.removed_members,
        agents=before.agents + after.agents,
        actors=before.actors + after.actors,
        locations=before.locations + after.locations,
        registry=after.registry or before.registry,
        configuration=after.configuration or before.configuration,
        announcements=before.announcements + after.announcements,
        hosts=before.hosts + after.hosts,
    )
