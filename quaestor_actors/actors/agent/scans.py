"""Scans the machine for the processes of members, once for all agents of a carrier."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from operator import itemgetter

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.carrier import Carrier
from quaestor_actors.core.agent.adoption import FoundProcess
from quaestor_actors.core.member.process_tags import MemberProcess, group_by_member, hash_member
from quaestor_actors.core.process_id import ProcessId

MAX_INTERVAL_S = 1.0
MAX_SHARE_OF_TIME = 0.1
"""Of the carrier. With thousands of processes, scans become rarer."""
KEEP_UNUSED_S = 1.0


class ProcessScan:
    """All processes of members, as they were at the first question during the carrier's current message."""

    def __init__(self, carrier: Carrier) -> None:
        self._carrier = carrier
        self.next_at = 0.0
        """No scan that can wait should begin before."""

    def is_due(self) -> bool:
        """A scan that is there already costs nothing."""
        return bool(self._get_scans()) or self._carrier.env.clock() >= self.next_at

    def find(self, member_tag: str) -> Sequence[MemberProcess]:
        """Return the live processes of all incarnations of a member."""
        if not (scans := self._get_scans()):
            clock = self._carrier.env.clock
            began = clock()
            scans.append(group_by_member(self._carrier.env.processes.list_member_processes()))
            # Urgent scans must not put the others off for ever.
            if began >= self.next_at:
                self.next_at = began + min((clock() - began) / MAX_SHARE_OF_TIME, MAX_INTERVAL_S)
        return scans[0].get(hash_member(member_tag), ())

    def _get_scans(self) -> list[Mapping[int, list[MemberProcess]]]:
        """Return the scan of the current message, if there is one, in a list."""
        scans: list[Mapping[int, list[MemberProcess]]] = self._carrier.cached(self, list)
        return scans


class AdoptionScan:
    """The main processes of a cluster's members, for the supervisors that start together.

    Only an agent's supervisor starts its members. So a new one can use any scan from after the end of the last one.
    """

    def __init__(self, carrier: Carrier) -> None:
        self._carrier = carrier
        self._tags: list[tuple[str, ProcessId]] | None = None
        """Sorted, and without their directory."""

    def find(self, agent: AgentContext) -> list[FoundProcess]:
        system, prefix, found = self._carrier.env.processes, f"{agent.state_path.name} ", []
        if self._tags is None:
            tagged = system.find_tagged(f"{agent.state_path.parent}/")
            self._tags = sorted(zip(tagged.values(), tagged, strict=True), key=itemgetter(0))
        tags = self._tags
        agent.hold(AdoptionScan, self._forget)
        self._carrier.call_in(self._forget, KEEP_UNUSED_S)
        for at in range(bisect_left(tags, prefix, key=itemgetter(0)), len(tags)):
            tag, process = tags[at]
            if not tag.startswith(prefix):
                break
            # The agent's name may hold spaces. Any program can put nonsense into an environment.
            parts = re.fullmatch(r"(.+/[0-9]+) ([0-9]+) ([0-9]+)", tag.removeprefix(prefix))
            if parts and system.start_ticks(process.pid) == process.start_ticks:
                found.append(FoundProcess(parts[1], int(parts[2]), int(parts[3]), process))
        return found

    def _forget(self) -> None:
        self._tags = None
