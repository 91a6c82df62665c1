"""How members are grouped for clients, and the names of services."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.xds_clients import ENVOY, GRPC, NODE, member, service

from quaestor_actors.core.xds.localities import (
    ORCA_LOCALITY_NAME,
    XdsEndpoint,
    XdsPolicy,
    build_localities,
    choose_policy,
    limit_retries,
)
from quaestor_actors.core.xds.names import build_resource_name


def weights(*members: XdsEndpoint, affinity_key: str | None = None) -> dict[str, int]:
    return {each.name: each.weight for each in build_localities(service(*members, affinity_key=affinity_key), GRPC)}


def test__equal_members__take_turns() -> None:
    (found,) = build_localities(service(member(2), member(1), member(3)), GRPC)
    assert found.members == (("10.0.0.1", 1), ("10.0.0.1", 2), ("10.0.0.1", 3))


def test__unequal_members__get_calls_by_their_weights() -> None:
    assert weights(member(1, 2.0), member(2, 4.0), member(3, 2.0)) == {"weight-100": 200, "weight-200": 200}


def test__members_with_orca__are_weighed_by_clients_that_can() -> None:
    members = [member(1, 1.0, reports_orca=True), member(2, 3.0, reports_orca=True), member(3, 1.0)]
    assert weights(*members) == {ORCA_LOCALITY_NAME: 400, "weight-100": 100}
    assert {each.weight: len(each.members) for each in build_localities(service(*members), NODE)} == {
        200: 2,
        300: 1,
    }


def test__address_that_comes_twice__counts_once() -> None:
    assert weights(member(1), member(1, 2.0)) == {"weight-100": 100}


def test__member_of_unknown_weight__gets_the_mean_times_its_weight_by_orca() -> None:
    assert list(weights(member(1, 2.0), member(2, 4.0), member(3, None)).values()) == [100, 150, 200]
    assert weights(member(1, None), member(2, None)) == {"weight-100": 200}
    assert list(weights(member(1, 8.0), member(2, None, orca_weight=1.5)).values()) == [100, 150]


def test__no_members__have_no_localities() -> None:
    assert weights() == {}


def test__member_that_counts_no_failures_or_is_restricted__has_a_locality_to_itself() -> None:
    members = member(1, counts_failures=False), member(2, share=0.1, reports_orca=True), member(3, reports_orca=True)
    assert weights(*members) == {"10.0.0.1:1": 100, "10.0.0.1:2": 10, ORCA_LOCALITY_NAME: 100}


def test__ejected_member__is_left_out_unless_there_is_no_other() -> None:
    assert weights(member(1, share=0), member(2), member(3, share=0.001)) == {"weight-100": 100, "10.0.0.1:3": 1}
    assert weights(member(1, share=0)) == {"10.0.0.1:1": 100}


def test__affinity__heeds_shares_and_no_weights() -> None:
    found = weights(member(1, 1.0), member(2, 5.0), member(3, 5.0, share=0.5), affinity_key="user")
    assert list(found.values()) == [100, 100, 50]


def test__members_on_the_preferred_host__come_first() -> None:
    found = build_localities(service(member(1), member(2, host="10.0.0.2")), GRPC, preferred_host="10.0.0.2")
    assert [(each.priority, each.members) for each in found] == [(0, (("10.0.0.2", 2),)), (1, (("10.0.0.1", 1),))]
    assert len({each.name for each in found}) == 2


def test__policy__heeds_localities_only_where_it_has_to() -> None:
    equal, unequal = service(member(1), member(2), member(3, share=0)), service(member(1), member(2, share=0.5))
    assert [choose_policy(each, GRPC) for each in (equal, unequal)] == [
        XdsPolicy.LEAST_REQUEST,
        XdsPolicy.BY_LOCALITY,
    ]
    assert choose_policy(unequal, ENVOY) is XdsPolicy.LEAST_REQUEST
    assert choose_policy(service(member(1), has_orca_members=True), ENVOY) is XdsPolicy.BY_LOCALITY
    assert choose_policy(service(affinity_key="user", has_orca_members=True), GRPC) is XdsPolicy.RING_HASH


@pytest.mark.parametrize(
    ("scope", "service", "name"), [("", "A", "A"), ("prod", "A", "prod/A"), ("", "a/b", "/a/b"), ("s", "a/b", "s/a/b")]
)
def test__service__has_one_name(scope: str, service: str, name: str) -> None:
    assert build_resource_name(scope, service) == name


def test__retries__are_one_with_several_members__and_none_while_all_fail() -> None:
    one, two = service(member(1)), service(member(1), member(2))
    assert [limit_retries(each) for each in (one, two, replace(two, is_failing=True))] == [4, 1, 0]
