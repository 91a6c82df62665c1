"""The root's messages to those who follow the tree, no faster than each of them reads.

On a busy machine each message costs two processes a turn on the processor, and hundreds of agents report changes faster
than that. So the root merges all changes that come before a receiver has taken the last message.
"""

from __future__ import annotations

from dataclasses import replace

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.launcher import Changed

RETRY_S = 0.02
"""The time between two checks whether the receiver has taken the last message."""


class Updates:
    """The root's messages to one receiver, in their order."""

    def __init__(self, owner: TreeActor, receiver: ActorAddress, *, key: str) -> None:
        """Begin without changes. The owner calls `wake` for this key."""
        self._owner = owner
        self._receiver = receiver
        self._key = key
        self._unsent: list[Changed] = []

    def notify(self, change: Changed) -> None:
        """Send a change, now or soon."""
        if self._unsent and (merged := _merged(self._unsent[-1], change)) is not None:
            self._unsent[-1] = merged
        else:
            self._unsent.append(change)
        self.wake()

    def send(self, message: object) -> None:
        """Send any other message, after all earlier changes."""
        self._flush()
        self._owner.send(self._receiver, message)

    def wake(self) -> None:
        """Send the changes if the receiver has taken the last message; else try again soon."""
        outside = self._owner.outside
        if not self._unsent or outside.has_taken_all(self._owner, self._receiver):
            self._flush()
        else:
            self._owner.wake_at(self._key, outside.clock() + RETRY_S)

    def _flush(self) -> None:
        unsent, self._unsent = self._unsent, []
        for change in unsent:
            self._owner.send(self._receiver, change)


def _merged(before: Changed, after: Changed) -> Changed | None:
    """Return both changes as one; None if that would lose their order, as `gone` applies after `members`."""
    if before.gone and {member.member for member in after.members} & set(before.gone):
        return None
    return replace(
        before,
        members=before.members + after.members,
        gone=before.gone + after.gone,
        agents=before.agents + after.agents,
        actors=before.actors + after.actors,
        locations=before.locations + after.locations,
        registry=after.registry or before.registry,
        configuration=after.configuration or before.configuration,
        said=before.said + after.said,
        hosts=before.hosts + after.hosts,
    )
