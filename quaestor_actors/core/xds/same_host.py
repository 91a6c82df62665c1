"""Decides when a host's clients call only the members there, and when calls spill over to all members."""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping
from functools import reduce

from quaestor_actors.core.balancing.ejection import ERROR_MARGIN, MIN_FAILURES_TO_EJECT, CallCounts
from quaestor_actors.core.location import Location, is_loopback
from quaestor_actors.core.xds.localities import XdsEndpoint
from quaestor_actors.util.data_classes import dataclass

BALANCER_HOST_ID = ""
"""The identifier of the machine on which the balancer runs."""

MIN_SPILLOVER_S = 2.0
MAX_SPILLOVER_S = 30.0
"""So long at most, clients keep calling other hosts after their local members were overloaded.

Sending calls elsewhere is itself what relieves the local members. So the period doubles, up to this limit, if they are
overloaded again soon after it.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Spillover:
    """A period in which a host's clients also call other hosts, because the local members are overloaded."""

    until: float
    duration_s: float


def identify_host(address: str, own_addresses: Container[str]) -> str:
    """All addresses of the balancer's machine mean one host."""
    return BALANCER_HOST_ID if is_loopback(address) or address in own_addresses else address


def find_failing_members(members: Collection[XdsEndpoint], calls: Mapping[Location, CallCounts]) -> set[Location]:
    """Return the members whose recent error rate is clearly higher than that of the members on other hosts.

    Calls then spill over to other hosts. That is needed to eject such a member, because ejection compares it with
    siblings that also get calls.
    """
    by_host = dict.fromkeys((member.host for member in members), CallCounts())
    for member in members:
        by_host[member.host] = by_host[member.host].add(calls[member.location])
    total = reduce(CallCounts.add, by_host.values(), CallCounts())
    return {
        member.location
        for member in members
        if (own := calls[member.location]).failed_calls >= MIN_FAILURES_TO_EJECT
        and own.error_rate >= total.subtract(by_host[member.host]).error_rate + ERROR_MARGIN
    }


def update_spillovers(
    before: Mapping[str, Spillover], members: Collection[XdsEndpoint], overloaded: Container[Location], *, now: float
) -> dict[str, Spillover]:
    """Return the current and recent spillovers of one service, by host. Members are overloaded if full or failing."""
    spills = {host: spill for host, spill in before.items() if now < spill.until + spill.duration_s}
    hosts_with_capacity = {member.host for member in _select_foremost(members) if member.location not in overloaded}
    for host in {member.host for member in _select_foremost(members)} - hosts_with_capacity:
        spill = spills.get(host, Spillover(until=now, duration_s=MIN_SPILLOVER_S / 2))
        duration_s = spill.duration_s if now < spill.until else min(2 * spill.duration_s, MAX_SPILLOVER_S)
        spills[host] = Spillover(until=now + duration_s, duration_s=duration_s)
    return spills


def find_local_hosts(
    spills: Mapping[str, Spillover], members: Collection[XdsEndpoint], *, now: float
) -> frozenset[str]:
    """Return the hosts whose clients call only the members on the same host."""
    spilling = {host for host, spill in spills.items() if now < spill.until}
    return frozenset(member.host for member in _select_foremost(members)) - spilling


def _select_foremost(members: Collection[XdsEndpoint]) -> list[XdsEndpoint]:
    """Return the members whose share of the calls is the highest, which leaves out those on probation.

    Only these may serve their host's clients alone. A member with a reduced share would otherwise get all their calls.
    """
    largest = max((member.share for member in members), default=0.0)
    return [member for member in members if member.share == largest]
