"""The versioned state of one host, from which subscribers get incremental updates. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.actors.messages.observer import HostFacts, HostMeasurement, ObservationReply, ObservationRequest
from quaestor_actors.actors.messages.view import MemberView, TreeView
from quaestor_actors.actors.tree_versions import TreeCopy, VersionedTree


class VersionedHostState:
    """The latest status and resource usage of a host, stored so that subscribers can fetch only what is new.

    Each change gets the next version number. A subscriber sends the last version that it has seen, and gets the parts
    with a higher one.
    """

    def __init__(self) -> None:
        """Create an empty host state. A subscriber of an earlier one gets the whole state."""
        self._versions = VersionedTree()
        self.members_by_name: dict[str, MemberView] = {}
        self._have_members_changed = False
        """Whether `members_by_name` is ahead of the versioned tree, which follows only when a subscriber asks."""
        self._usage_measurement: HostMeasurement | None = None
        self._host_facts = HostFacts()
        self._usage_measurement_version = self._host_facts_version = 0

    def update_tree(self, tree: TreeView) -> None:
        """Store a new supervision tree of the host, including its members."""
        before = self._versions.tree
        if before is None or tree.members is not before.members or self._have_members_changed:
            self.members_by_name, self._have_members_changed = {each.member: each for each in tree.members}, False
        self._versions.update(tree)

    def update_members(self, members: Iterable[MemberView], *, removed_names: Iterable[str] = ()) -> None:
        """Store the members that have changed, and then delete the removed ones."""
        for each in members:
            self.members_by_name[each.member], self._have_members_changed = each, True
        for name in removed_names:
            self._have_members_changed |= self.members_by_name.pop(name, None) is not None

    def update_measurement(self, measurement: HostMeasurement) -> None:
        """Store the latest measurement of the host's and the members' resource usage."""
        self._usage_measurement, self._usage_measurement_version = measurement, self._versions.take_number()

    def update_host_facts(self, host_facts: HostFacts) -> None:
        """Store the host's warnings and peer groups, which the supervision tree does not contain."""
        if host_facts != self._host_facts:
            self._host_facts, self._host_facts_version = host_facts, self._versions.take_number()

    def build_update_for_subscriber(self, request: ObservationRequest) -> ObservationReply | None:
        """Return a reply with all that changed after the version in a subscriber's request, or None if nothing did."""
        if self._versions.tree is None:
            return None
        if self._have_members_changed:
            self._have_members_changed = False
            self._versions.update(replace(self._versions.tree, members=tuple(self.members_by_name.values())))
        difference = self._versions.build_difference((request.observer, request.number))
        known = difference.since or -1
        if known == difference.number:
            return None
        reply = ObservationReply(
            request_id=request.request_id,
            observer=difference.source,
            number=difference.number,
            measurement=self._usage_measurement if self._usage_measurement_version > known else None,
            surroundings=self._host_facts if self._host_facts_version > known else None,
        )
        if request.takes_differences:
            return replace(reply, difference=difference)
        if difference.changed_fields or difference.names or difference.actors or difference.agents:
            return replace(reply, tree=self._versions.tree)
        return replace(reply, members=difference.members)


def apply_host_update(before: TreeCopy, reply: ObservationReply) -> TreeCopy:
    """Return a subscriber's copy of the supervision tree with the changes in a reply applied."""
    if reply.difference is not None:
        return before.apply(reply.difference)
    # The observer has version 0.2.0.
    tree = reply.tree or before.tree
    if tree is not None and reply.members:
        tree = replace(tree, members=tuple({each.member: each for each in (*tree.members, *reply.members)}.values()))
    return TreeCopy(tree=tree, version=(reply.observer, reply.number))
