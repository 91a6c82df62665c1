"""Sends a host's status to its readers: each step to the launcher, and differences to all who ask."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable

from thespian.actors import ActorAddress

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.children import ChildActors
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.messages.supervision import MessageBatch
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.actors.tree_versions import VersionedTree
from quaestor_actors.core.tree import silence
from quaestor_actors.daemon.root.child_plans import CARRIER, PROBER
from quaestor_actors.util.data_classes import dataclass

MIN_CHANGE_INTERVAL_S = 0.05
"""The seconds after a change in which waiting requests get no other. Finding one takes a pass over all members."""
DELIVERY_CHECK_INTERVAL_S = 0.02
MAX_VIEWS_PER_BATCH = 500
"""With so many members, agents and actors, a batch takes no more changes, so that it fits into a frame."""


@dataclass(frozen=True, slots=True)
class _OpenRequest:
    request: StatusRequest
    sender: ActorAddress
    deadline: float


def _wake_root() -> None:
    """Do nothing, as the callback of a timer. The root calls `answer` after whatever has woken it."""


class Feed:
    """A reader names the version that it has, and gets the difference. If there is none yet, its request may wait.

    So a reader that is slow or has gone costs nothing, and one that has lost a reply just asks again.
    """

    def __init__(self, root: TreeActor, children: ChildActors, build_tree: Callable[[], TreeView]) -> None:
        self._root, self._children, self._build_tree = root, children, build_tree
        self._versions = VersionedTree()
        self._open: list[_OpenRequest] = []
        self._quiet_until = -math.inf

    def add(self, request: StatusRequest, sender: ActorAddress) -> None:
        """Take a request. The root awaits the pings, so that no reply shows a hanging actor's reports as current."""
        now = self._root.env.clock()
        self._open.append(_OpenRequest(request, sender, now + request.wait_s))
        for name in (CARRIER, PROBER):
            if (child := self._children.get(name)) is not None and silence.is_ping_due(child, now):
                self._children.ping(name)

    def answer(self) -> None:
        """Answer the requests that are due, and wake the root when the next one may be."""
        if not self._open:
            return
        now, deadline = self._root.env.clock(), min(each.deadline for each in self._open)
        if now < min(deadline, self._quiet_until):
            self._root.call_at(_wake_root, min(deadline, self._quiet_until))
            return
        before = self._versions.version
        self._versions.update(self._build_tree())
        if self._versions.version != before:
            self._quiet_until = now + MIN_CHANGE_INTERVAL_S
        requests, self._open = self._open, []
        for each in requests:
            if now < each.deadline and each.request.known_version == self._versions.version:
                self._open.append(each)
            else:
                self._root.send(each.sender, self._versions.answer(each.request))
        deadlines = (each.deadline for each in self._open if each.deadline < math.inf)
        self._root.call_at(_wake_root, min(deadlines, default=None))


class LauncherLink:
    """Sends the root's messages to the launcher in order, and no faster than it reads.

    On a busy machine each message costs two processes a time slice, and hundreds of agents report faster than that.
    So the changes that come before the launcher has taken the last message travel in one batch.
    """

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
