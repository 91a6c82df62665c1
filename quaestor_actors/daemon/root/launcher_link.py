"""Sends the root's messages to the launcher, no faster than it reads.

On a busy machine each message costs two processes a time slice on a CPU, and hundreds of agents report changes faster
than that. So the changes that come before the launcher has taken the last message travel in one batch.
"""

from __future__ import annotations

from collections import deque

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.supervision import MessageBatch

DELIVERY_CHECK_INTERVAL_S = 0.02
"""The seconds between two checks whether the launcher has read the last message."""
MAX_VIEWS_PER_BATCH = 500
"""The number of members, agents and actors from which a batch takes no more changes, so that it fits into a frame."""


class LauncherLink:
    """The root's messages to its parent, which arrive in order."""

    def __init__(self, root: TreeActor) -> None:
        self._root = root
        self._unsent: deque[TreeChanged] = deque()

    def report(self, change: TreeChanged) -> None:
        """Send a change, or queue it while the launcher is busy. Its log has each one, so none is dropped."""
        self._unsent.append(change)
        self.send_changes()

    def send(self, message: object) -> None:
        """Send a message at once, after all queued changes."""
        self._flush()
        self._root.send(self._root.parent, message)

    def send_changes(self) -> None:
        """Send the queued changes if the launcher has read the last message, or else look again soon."""
        root = self._root
        if not self._unsent or root.env.has_delivered_all_messages(root, root.parent):
            self._flush()
        else:
            root.call_in(self.send_changes, DELIVERY_CHECK_INTERVAL_S)

    def _flush(self) -> None:
        while self._unsent:
            batch: list[TreeChanged] = []
            views = 0
            while self._unsent and views < MAX_VIEWS_PER_BATCH:
                batch.append(change := self._unsent.popleft())
                views += max(1, len(change.members) + len(change.agents) + len(change.actors))
            self._root.send(self._root.parent, MessageBatch(messages=tuple(batch)) if len(batch) > 1 else batch[0])
