"""When the clients of a host call only the members there."""

from __future__ import annotations

from support.xds_clients import member

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.xds.localities import XdsEndpoint
from quaestor_actors.core.xds.same_host import (
    BALANCER_HOST_ID,
    MAX_SPILLOVER_S,
    Spillover,
    find_failing_members,
    find_local_hosts,
    identify_host,
    update_spillovers,
)

FIRST, SECOND, FAR = member(1, host="a"), member(2, host="a"), member(3, host="b")
MEMBERS = FIRST, SECOND, FAR


def test__all_addresses_of_the_balancers_machine__are_one_host() -> None:
    hosts = [identify_host(each, {"10.0.0.1"}) for each in ("127.0.0.1", "::1", "10.0.0.1", "10.0.0.2")]
    assert hosts == [BALANCER_HOST_ID, BALANCER_HOST_ID, BALANCER_HOST_ID, "10.0.0.2"]


def test__host__spills_when_all_its_members_are_overloaded() -> None:
    def preferring(*overloaded: XdsEndpoint) -> frozenset[str]:
        spills = update_spillovers({}, MEMBERS, {each.location for each in overloaded}, now=0)
        return find_local_hosts(spills, MEMBERS, now=0)

    assert preferring(FIRST) == {"a", "b"}
    assert preferring(FIRST, SECOND) == {"b"}


def test__restricted_member__is_not_preferred() -> None:
    assert find_local_hosts({}, [member(1, host="a", share=0.1), FAR], now=0) == {"b"}


def test__spill__lasts_longer_each_time_that_it_ends_too_early() -> None:
    spills: dict[str, Spillover] = {}
    now, lengths = 0, []
    for calm_s in (0, 0, 0, 0, 0, 0, int(MAX_SPILLOVER_S) + 1):
        now = began = now + calm_s
        spills = update_spillovers(spills, MEMBERS, {FAR.location}, now=now)
        while "b" not in find_local_hosts(spills, MEMBERS, now=now):
            now += 1
            spills = update_spillovers(spills, MEMBERS, (), now=now)
        lengths.append(now - began)
    assert lengths == [2, 4, 8, 16, 30, 30, 2]


def test__member__is_failing_until_other_hosts_fail_alike() -> None:
    calls = {FIRST.location: CallCounts(20, 10), SECOND.location: CallCounts(2, 2), FAR.location: CallCounts()}
    assert find_failing_members(MEMBERS, calls) == {FIRST.location}
    assert find_failing_members(MEMBERS, calls | {FAR.location: CallCounts(20, 10)}) == set()
