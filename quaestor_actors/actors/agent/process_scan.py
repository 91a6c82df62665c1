"""Scans the machine for the processes of members, once for all agents of a carrier."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quaestor_actors.actors.carrier import Carrier
from quaestor_actors.core.member.process_tags import MemberProcess, group_by_member, hash_member

MAX_SCAN_INTERVAL_S = 1.0
MAX_SHARE_OF_TIME_FOR_SCANS = 0.1
"""The share of the carrier's time that scans may take. With thousands of processes, they become rarer."""


class ProcessScan:
    """The processes of members, as they were at the first question during the carrier's current message."""

    def __init__(self, carrier: Carrier) -> None:
        """Begin without a scan."""
        self._carrier = carrier
        self.next_at = 0.0
        """The time before which no scan should begin that can wait."""

    def is_due(self) -> bool:
        """Return whether those who can wait may ask. A scan that is there already costs nothing."""
        return bool(self._get_scans()) or self._carrier.env.clock() >= self.next_at

    def find_processes(self, member_tag: str) -> Sequence[MemberProcess]:
        """Return the live processes of all incarnations of a member."""
        if not (scans := self._get_scans()):
            clock = self._carrier.env.clock
            began = clock()
            scans.append(group_by_member(self._carrier.env.processes.list_member_processes()))
            # Urgent scans must not put the others off for ever.
            if began >= self.next_at:
                self.next_at = began + min((clock() - began) / MAX_SHARE_OF_TIME_FOR_SCANS, MAX_SCAN_INTERVAL_S)
        return scans[0].get(hash_member(member_tag), ())

    def _get_scans(self) -> list[Mapping[int, list[MemberProcess]]]:
        """Return the scan of the current message, if there is one, in a list."""
        scans: list[Mapping[int, list[MemberProcess]]] = self._carrier.cache_result_during_message(self, list)
        return scans
