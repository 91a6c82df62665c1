"""When the clients of a host call only the members there, and when their calls spill over to all members."""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping
from dataclasses import dataclass
from functools import reduce

from quaestor_actors.core.balancing.ejection import FEW_FAILURES, MARGIN, Calls
from quaestor_actors.core.location import Location, is_loopback
from quaestor_actors.core.xds.localities import Member

HERE = ""
"""The balancer's own host."""

SHORTEST_SPILL_S = 2.0
LONGEST_SPILL_S = 30.0
"""Calls spill over until a member has had room for some time. It gets room by the spill itself, so that time doubles
if the members are full again soon."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Spill:
    """The last time in which the members of a host could not take all calls of its clients."""

    until: float
    pause_s: float


def host_of(address: str, own_addresses: Container[str]) -> str:
    """Return the host of a client or a member: its IP address, but `HERE` for all those of the balancer's machine."""
    return HERE if is_loopback(address) or address in own_addresses else address


def find_failing(members: Collection[Member], calls: Mapping[Location, Calls]) -> set[Location]:
    """Return the members that seem to fail more of their recent calls than those on other hosts.

    Only calls that spill over can show that: a member is never ejected while its siblings get none.
    """
    by_host = dict.fromkeys((member.host for member in members), Calls())
    for member in members:
        by_host[member.host] = by_host[member.host].plus(calls[member.location])
    total = reduce(Calls.plus, by_host.values(), Calls())
    return {
        member.location
        for member in members
        if (own := calls[member.location]).failed >= FEW_FAILURES
        and own.error_rate >= total.minus(by_host[member.host]).error_rate + MARGIN
    }


def update_spills(
    before: Mapping[str, Spill], members: Collection[Member], overloaded: Container[Location], *, now: float
) -> dict[str, Spill]:
    """Return the present and recent spills by host.

    Args:
        before: From the last call.
        members: Those of one service.
        overloaded: The members that are full or failing.
        now: Seconds of a monotonic clock.
    """
    spills = {host: spill for host, spill in before.items() if now < spill.until + spill.pause_s}
    with_room = {member.host for member in _unrestricted(members) if member.location not in overloaded}
    for host in {member.host for member in _unrestricted(members)} - with_room:
        spill = spills.get(host, Spill(until=now, pause_s=SHORTEST_SPILL_S / 2))
        pause_s = spill.pause_s if now < spill.until else min(2 * spill.pause_s, LONGEST_SPILL_S)
        spills[host] = Spill(until=now + pause_s, pause_s=pause_s)
    return spills


def find_preferring_hosts(spills: Mapping[str, Spill], members: Collection[Member], *, now: float) -> frozenset[str]:
    """Return the hosts whose clients call only the members there."""
    spilling = {host for host, spill in spills.items() if now < spill.until}
    return frozenset(member.host for member in _unrestricted(members)) - spilling


def _unrestricted(members: Collection[Member]) -> list[Member]:
    """Return the members with the largest share. Any other one would get all calls if it were alone on its host."""
    largest = max((member.share for member in members), default=0.0)
    return [member for member in members if member.share == largest]
