"""Decides when a host's clients call only the members there, and when calls spill over to all members."""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping
from functools import reduce

from quaestor_actors.core.balancing.ejection import ERROR_MARGIN, MIN_FAILURES_TO_EJECT, CallCounts
from quaestor_actors.core.location import Location, is_loopback
from quaestor_actors.core.xds.localities import XdsEndpoint
from quaestor_actors.util.data_classes import dataclass

BALANCER_HOST_ID = ""
"""The host identifier that stands for the machine on which the balancer runs."""

MIN_SPILLOVER_S = 2.0
MAX_SPILLOVER_S = 30.0
"""The maximum seconds for which clients keep calling other hosts after their local members were overloaded.

Sending calls elsewhere is itself what relieves the local members. So the period doubles, up to this limit, if they are
overloaded again soon after it.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class CrossHostSpilloverPeriod:
    """A period in which a host's clients also call other hosts, because the local members are overloaded."""

    until: float
    duration_s: float


def identify_host(address: str, own_addresses: Container[str]) -> str:
    """Return the host identifier for an IP address: `BALANCER_HOST_ID` on the balancer's machine, else the address."""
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


def update_cross_host_spillover_periods(
    before: Mapping[str, CrossHostSpilloverPeriod],
    members: Collection[XdsEndpoint],
    overloaded: Container[Location],
    *,
    now: float,
) -> dict[str, CrossHostSpilloverPeriod]:
    """Return, by host, the current and recent periods in which calls spill over to other hosts.

    Args:
        before: From the last call.
        members: The members of one service.
        overloaded: The members that are full or failing.
        now: Seconds of a monotonic clock.
    """
    spills = {host: spill for host, spill in before.items() if now < spill.until + spill.duration_s}
    hosts_with_capacity = {
        member.host for member in _select_members_with_highest_share(members) if member.location not in overloaded
    }
    for host in {member.host for member in _select_members_with_highest_share(members)} - hosts_with_capacity:
        spill = spills.get(host, CrossHostSpilloverPeriod(until=now, duration_s=MIN_SPILLOVER_S / 2))
        duration_s = spill.duration_s if now < spill.until else min(2 * spill.duration_s, MAX_SPILLOVER_S)
        spills[host] = CrossHostSpilloverPeriod(until=now + duration_s, duration_s=duration_s)
    return spills


def find_hosts_calling_only_local_members(
    spills: Mapping[str, CrossHostSpilloverPeriod], members: Collection[XdsEndpoint], *, now: float
) -> frozenset[str]:
    """Return the hosts whose clients call only the members on the same host."""
    spilling = {host for host, spill in spills.items() if now < spill.until}
    return frozenset(member.host for member in _select_members_with_highest_share(members)) - spilling


def _select_members_with_highest_share(members: Collection[XdsEndpoint]) -> list[XdsEndpoint]:
    """Return the members whose share of the calls is the highest, which leaves out those on probation.

    Only these may serve their host's clients alone. A member with a reduced share would otherwise get all their calls.
    """
    largest = max((member.share for member in members), default=0.0)
    return [member for member in members if member.share == largest]
