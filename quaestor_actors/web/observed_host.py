"""The state of one host, as its observer has it and as its followers get it in parts. It does no input or output."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.actors.messages.observer import Measurement, ObservationReply, ObservationRequest, Surroundings
from quaestor_actors.actors.messages.view import MemberView, TreeView


class ObservedHost:
    """Numbers each change, so that a follower gets only the changes after its last reply."""

    def __init__(self, observer: str) -> None:
        """Begin without a tree; `observer` differs for each process."""
        self._observer = observer
        self._number = 0
        self._tree: TreeView | None = None
        """Without its members."""
        self.members: dict[str, MemberView] = {}
        self._measurement: Measurement | None = None
        self._surroundings = Surroundings()
        self._member_numbers: dict[str, int] = {}
        self._tree_number = self._measurement_number = self._surroundings_number = 0

    def take_tree(self, tree: TreeView) -> None:
        """Take in the whole tree."""
        # The root converts the times of actors anew for each answer, so they always differ a little.
        actors = tuple(replace(each, since=0.0) for each in tree.actors if each.name.startswith("actor/"))
        rest = replace(tree, members=(), actors=actors)
        if rest != self._tree:
            self._tree, self._tree_number = rest, self._next()
        self.take_members(tree.members, gone=self.members.keys() - {each.member for each in tree.members})

    def take_members(self, members: Iterable[MemberView], *, gone: Iterable[str] = ()) -> None:
        """Take in members that may have changed, and then remove others."""
        for each in members:
            if each != self.members.get(each.member):
                self.members[each.member], self._member_numbers[each.member] = each, self._next()
        for name in gone:
            if self.members.pop(name, None) is not None:
                del self._member_numbers[name]
                self._tree_number = self._next()

    def take_measurement(self, measurement: Measurement) -> None:
        """Take in a measurement."""
        self._measurement, self._measurement_number = measurement, self._next()

    def take_surroundings(self, surroundings: Surroundings) -> None:
        """Take in the facts beside the tree."""
        if surroundings != self._surroundings:
            self._surroundings, self._surroundings_number = surroundings, self._next()

    def reply_to(self, request: ObservationRequest) -> ObservationReply | None:
        """Return the changes after the follower's last reply; None: there are none yet."""
        known = request.number if request.observer == self._observer else -1
        if self._tree is None or known == self._number:
            return None
        is_whole = self._tree_number > known
        changed = (self.members[name] for name, number in self._member_numbers.items() if number > known)
        return ObservationReply(
            request_id=request.request_id,
            observer=self._observer,
            number=self._number,
            tree=replace(self._tree, members=tuple(self.members.values())) if is_whole else None,
            members=() if is_whole else tuple(changed),
            measurement=self._measurement if self._measurement_number > known else None,
            surroundings=self._surroundings if self._surroundings_number > known else None,
        )

    def _next(self) -> int:
        self._number += 1
        return self._number


def tree_after(before: TreeView | None, reply: ObservationReply) -> TreeView | None:
    """Return the tree of a follower after a reply."""
    if reply.tree is not None:
        return reply.tree
    if before is None or not reply.members:
        return before
    members = {each.member: each for each in (*before.members, *reply.members)}
    return replace(before, members=tuple(members.values()))
