"""Finds the running members of a starting supervisor, with one scan of the machine for all that start together."""

from __future__ import annotations

from bisect import bisect_left
from itertools import takewhile
from operator import itemgetter

from quaestor_actors.actors.carrier import CarriedActor, Carrier
from quaestor_actors.core.process_id import ProcessId

KEEP_UNUSED_SCAN_S = 1.0
"""The seconds for which a scan is kept after its last use."""


class TaggedMemberScan:
    """The members of a cluster that a scan has found by their environment tags.

    Only an agent's supervisor starts its members. So a new supervisor can use any scan from after the end of its
    predecessor. `CarriedActor.get_shared_part` returns it.
    """

    def __init__(self, carrier: Carrier) -> None:
        """Begin without a scan."""
        self._carrier = carrier
        self._found: list[tuple[str, ProcessId]] | None = None
        """The tags without their directory, in sorted order, each with its process."""

    def find_members(self, supervisor: CarriedActor, directory: str, prefix: str) -> dict[ProcessId, str]:
        """Return the live members whose tag begins with the directory and the prefix, each with the rest of its tag."""
        processes = self._carrier.env.processes
        if self._found is None:
            tagged = processes.find_tagged(directory)
            self._found = sorted(zip(tagged.values(), tagged, strict=True), key=itemgetter(0))
        supervisor.hold(TaggedMemberScan, self._forget_scan)
        self._carrier.call_in(self._forget_scan, KEEP_UNUSED_SCAN_S)
        following = map(
            self._found.__getitem__, range(bisect_left(self._found, prefix, key=itemgetter(0)), len(self._found))
        )
        return {
            process: tag.removeprefix(prefix)
            for tag, process in takewhile(lambda each: each[0].startswith(prefix), following)
            if processes.start_ticks(process.pid) == process.start_ticks
        }

    def _forget_scan(self) -> None:
        self._found = None
