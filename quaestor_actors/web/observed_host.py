"""The versioned state of one host, from which subscribers get incremental updates. It does no I/O."""

from __future__ import annotations

from quaestor_actors.actors.messages.observer import HostFacts, HostMeasurement, ObservationReply, ObservationRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.actors.tree_versions import VersionedTree


class VersionedHostState:
    """The latest status and resource usage of a host, stored so that subscribers can fetch only what is new.

    Each change gets the next version number. A subscriber sends the last version that it has seen, and gets the parts
    with a higher one.
    """

    def __init__(self) -> None:
        """Create an empty host state. A subscriber of an earlier one gets the whole state."""
        self._versions = VersionedTree()
        self._usage_measurement: HostMeasurement | None = None
        self._host_facts = HostFacts()
        self._usage_measurement_version = self._host_facts_version = 0

    def update_tree(self, tree: TreeView) -> None:
        """Store a new supervision tree of the host, including its members."""
        self._versions.update(tree)

    def update_measurement(self, measurement: HostMeasurement) -> None:
        """Store the latest measurement of the host's and the members' resource usage."""
        self._usage_measurement, self._usage_measurement_version = measurement, self._versions.take_number()

    def update_host_facts(self, host_facts: HostFacts) -> None:
        """Store the host's warnings and peer groups, which the supervision tree does not contain."""
        if host_facts != self._host_facts:
            self._host_facts, self._host_facts_version = host_facts, self._versions.take_number()

    def build_update_for_subscriber(self, request: ObservationRequest) -> ObservationReply | None:
        """Return a reply with all that changed after the version in a subscriber's request, or None if nothing did."""
        difference = self._versions.build_difference((request.observer, request.number))
        known = difference.since or -1
        if known == difference.number:
            return None
        return ObservationReply(
            request_id=request.request_id,
            observer=difference.source,
            number=difference.number,
            measurement=self._usage_measurement if self._usage_measurement_version > known else None,
            surroundings=self._host_facts if self._host_facts_version > known else None,
            difference=difference,
        )
