"""The feed of a host's status, which all readers follow in the same way.

A reader names the version that it has, and gets the difference. If there is none yet, its request may wait here. So a
reader that is slow or has gone costs nothing, and one that has lost a reply just asks again.
"""

from __future__ import annotations

import math

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.tree_versions import VersionedTree
from quaestor_actors.core.tree import silence
from quaestor_actors.daemon.root.child_plans import PROBER_ACTOR_NAME, SUPERVISOR_CARRIER_ACTOR_NAME
from quaestor_actors.daemon.root.context import RootContext
from quaestor_actors.daemon.root.view import TreeViewBuilder
from quaestor_actors.util.data_classes import dataclass

MIN_CHANGE_INTERVAL_S = 0.05
"""The seconds after a change in which waiting requests get no other. Finding one takes a pass over all members."""


@dataclass(frozen=True, slots=True)
class _OpenRequest:
    request: StatusRequest
    sender: ActorAddress
    deadline: float


def _wake_root() -> None:
    """Do nothing, as the callback of a timer. The root calls `answer` after whatever has woken it."""


class StatusFeed:
    """Answers each status request as soon as the tree differs from the requester's version, or its time is over."""

    def __init__(self, root: RootContext, view: TreeViewBuilder) -> None:
        self._root, self._view = root, view
        self._versions = VersionedTree()
        self._open: list[_OpenRequest] = []
        self._quiet_until = -math.inf

    def add(self, request: StatusRequest, sender: ActorAddress) -> None:
        """Take a request, and ping the supervisors' carrier and the prober.

        The root calls `answer` only after these pings, so that no reply shows the states of a hanging actor as current.
        """
        now = self._root.env.clock()
        self._open.append(_OpenRequest(request, sender, now + request.wait_s))
        for name in (SUPERVISOR_CARRIER_ACTOR_NAME, PROBER_ACTOR_NAME):
            child = self._root.children.state.children.get(name)
            if child is not None and silence.is_ping_due(child, now):
                self._root.children.check_liveness(name)

    def answer(self) -> None:
        """Answer the requests that are due, and wake the root when the next one may be."""
        if not self._open:
            return
        now, deadline = self._root.env.clock(), min(each.deadline for each in self._open)
        if now < min(deadline, self._quiet_until):
            self._root.call_at(_wake_root, min(deadline, self._quiet_until))
            return
        tree, before = self._view.build_tree_view(), self._versions.version
        self._versions.update(tree)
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
