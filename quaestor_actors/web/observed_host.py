"""The versioned state of one host, from which subscribers get incremental updates. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.actors.messages.observer import HostFacts, HostMeasurement, ObservationReply, ObservationRequest
from quaestor_actors.actors.messages.view import MemberView, TreeView


class VersionedHostState:
    """The latest status and resource usage of a host, stored so that subscribers can fetch only what is new.

    Each change gets the next version number. A subscriber sends the last version that it has seen, and gets the parts

    with a higher one.
    """

    def __init__(self, observer: str) -> None:
        """Create an empty host state.

        `observer` is an id that is unique to this process. A subscriber that sends another id gets the whole state.
        """
        self._observer_instance_id = observer
        self._latest_state_version = 0
        self._tree_without_members: TreeView | None = None
        """The host's supervision tree without its members."""
        self.members_by_name: dict[str, MemberView] = {}
        self._usage_measurement: HostMeasurement | None = None
        self._host_facts = HostFacts()
        self._version_by_member: dict[str, int] = {}
        self._supervision_tree_version = self._usage_measurement_version = self._host_facts_version = 0

    def update_tree(self, tree: TreeView) -> None:
        """Store a new supervision tree of the host, including its members."""
        # The root converts the times of actors anew for each answer, so they always differ a little.
        actors = tuple(replace(each, since=0.0) for each in tree.actors)
        rest = replace(tree, members=(), actors=actors)
        if rest != self._tree_without_members:
            self._tree_without_members, self._supervision_tree_version = rest, self._increment_state_version()
        self.update_members(
            tree.members, removed_names=self.members_by_name.keys() - {each.member for each in tree.members}
        )

    def update_members(self, members: Iterable[MemberView], *, removed_names: Iterable[str] = ()) -> None:
        """Store the members that have changed, and then delete the removed ones."""
        for each in members:
            if each != self.members_by_name.get(each.member):
                self.members_by_name[each.member], self._version_by_member[each.member] = (
                    each,
                    self._increment_state_version(),
                )
        for name in removed_names:
            if self.members_by_name.pop(name, None) is not None:
                del self._version_by_member[name]
                self._supervision_tree_version = self._increment_state_version()

    def update_measurement(self, measurement: HostMeasurement) -> None:
        """Store the latest measurement of the host's and the members' resource usage."""
        self._usage_measurement, self._usage_measurement_version = measurement, self._increment_state_version()

    def update_host_facts(self, host_facts: HostFacts) -> None:
        """Store the host's warnings and peer groups, which the supervision tree does not contain."""
        if host_facts != self._host_facts:
            self._host_facts, self._host_facts_version = host_facts, self._increment_state_version()

    def build_update_for_subscriber(self, request: ObservationRequest) -> ObservationReply | None:
        """Return a reply with all that changed after the version in a subscriber's request, or None if nothing did."""
        known = request.number if request.observer == self._observer_instance_id else -1
        if self._tree_without_members is None or known == self._latest_state_version:
            return None
        is_whole = self._supervision_tree_version > known
        changed = (self.members_by_name[name] for name, number in self._version_by_member.items() if number > known)
        return ObservationReply(
            request_id=request.request_id,
            observer=self._observer_instance_id,
            number=self._latest_state_version,
            tree=replace(self._tree_without_members, members=tuple(self.members_by_name.values()))
            if is_whole
            else None,
            members=() if is_whole else tuple(changed),
            measurement=self._usage_measurement if self._usage_measurement_version > known else None,
            surroundings=self._host_facts if self._host_facts_version > known else None,
        )

    def _increment_state_version(self) -> int:
        self._latest_state_version += 1
        return self._latest_state_version


def apply_host_update_to_tree(before: TreeView | None, reply: ObservationReply) -> TreeView | None:
    """Return a subscriber's copy of the supervision tree with the changes in a reply applied."""
    if reply.tree is not None:
        return reply.tree
    if before is None or not reply.members:
        return before
    members = {each.member: each for each in (*before.members, *reply.members)}
    return replace(before, members=tuple(members.values()))
