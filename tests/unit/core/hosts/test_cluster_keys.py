"""The keys of a cluster in the store."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.profiles import examples

from quaestor_actors.core.hosts import cluster_keys
from quaestor_actors.core.spec import Slot

names = st.text(min_size=1, max_size=8) | st.text("/%2F5ab", min_size=1, max_size=6)
slots = st.builds(Slot, names, st.integers(1, 999_999_999))
READERS = (cluster_keys.parse_host_key, cluster_keys.parse_placement_key, cluster_keys.parse_claim_key)


def test__keys__are_as_documented() -> None:
    slot = Slot("Worker", 2)
    assert cluster_keys.build_host_key("demo", "a1") == "quaestor/clusters/demo/hosts/a1"
    assert cluster_keys.build_coordinator_key("demo") == "quaestor/clusters/demo/coordinator"
    assert cluster_keys.build_member_placement_key("demo", slot) == "quaestor/clusters/demo/slots/Worker/2"
    assert cluster_keys.build_claim_key("demo", slot) == "quaestor/clusters/demo/claims/Worker/2"


def test__slash_in_a_name__breaks_no_key() -> None:
    key = cluster_keys.build_claim_key("x/y", Slot("a/b", 1))
    assert key == "quaestor/clusters/x%2Fy/claims/a%2Fb/1"
    assert cluster_keys.parse_claim_key("x/y", key) == Slot("a/b", 1)


@settings(max_examples=examples(40))
@given(names, names, slots)
def test__any_names__are_read_back_from_their_keys(cluster: str, host: str, slot: Slot) -> None:
    found = {
        cluster_keys.build_host_key(cluster, host): (host, None, None),
        cluster_keys.build_member_placement_key(cluster, slot): (None, slot, None),
        cluster_keys.build_claim_key(cluster, slot): (None, None, slot),
        cluster_keys.build_coordinator_key(cluster): (None, None, None),
    }
    assert len(found) == 4
    for key, expected in found.items():
        assert key.startswith(cluster_keys.build_cluster_prefix(cluster))
        assert tuple(read(cluster, key) for read in READERS) == expected


@settings(max_examples=examples(40))
@given(names, names, names, slots)
def test__key_of_another_cluster__is_ignored(cluster: str, other: str, host: str, slot: Slot) -> None:
    if cluster != other:
        for key in (
            cluster_keys.build_host_key(other, host),
            cluster_keys.build_member_placement_key(other, slot),
            cluster_keys.build_claim_key(other, slot),
        ):
            assert not key.startswith(cluster_keys.build_cluster_prefix(cluster))
            assert [read(cluster, key) for read in READERS] == [None, None, None]


@pytest.mark.parametrize(
    "rest",
    [
        "",
        "hosts",
        "hosts/",
        "hosts/a/b",
        "hosts/a%2f",
        "hosts/a%",
        "slots/Worker",
        "slots/Worker/",
        "slots/Worker/0",
        "slots/Worker/01",
        "slots/Worker/-1",
        "slots/Worker/+1",
        "slots/Worker/1 ",
        "slots/Worker/1\n",
        "slots/Worker/\u0661",
        "slots/Worker/1234567890",
        "slots/Worker/1/1",
        "slots//1",
        "slots/a%b/1",
        "claims//1",
        "claims/a%41/1",
        "claims/Worker/x",
        "Claims/Worker/1",
    ],
)
def test__garbage__is_ignored(rest: str) -> None:
    key = cluster_keys.build_cluster_prefix("demo") + rest
    assert [read("demo", key) for read in READERS] == [None, None, None]


@settings(max_examples=examples(40))
@given(st.text("hostsclaim/%2F5a10", max_size=20))
def test__text_with_a_meaning__is_the_key_with_that_meaning(rest: str) -> None:
    key = cluster_keys.build_cluster_prefix("demo") + rest
    if (host := cluster_keys.parse_host_key("demo", key)) is not None:
        assert key == cluster_keys.build_host_key("demo", host)
    if (slot := cluster_keys.parse_placement_key("demo", key)) is not None:
        assert key == cluster_keys.build_member_placement_key("demo", slot)
    if (slot := cluster_keys.parse_claim_key("demo", key)) is not None:
        assert key == cluster_keys.build_claim_key("demo", slot)
