"""The keys and values of groups in the store, and the group that follows from them."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.location import Location
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import (
    HOST_LOST_REASON,
    GroupState,
    HandOverRequest,
    apply_group_events,
    encode_end_reason,
    encode_hand_over,
)
from quaestor_actors.core.peers.keys import GroupKey, GroupKeyKind
from quaestor_actors.core.peers.peer import PeerRecord, decode_peer, encode_peer, to_document
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.store import Deleted, KeyValue

names = st.text(min_size=1, max_size=8) | st.text("ab/%25F", min_size=1, max_size=6)
metadata = st.dictionaries(
    st.text(max_size=5),
    st.none() | st.booleans() | st.integers() | st.text(max_size=5) | st.lists(st.integers()),
    max_size=3,
)
peers = st.builds(
    PeerRecord,
    identifier=names,
    host=st.text(max_size=5),
    port=st.integers(0, 65_535),
    metadata=metadata,
    standby=st.booleans(),
    is_in_election=st.booleans(),
    machine=st.text(max_size=5),
    boot=st.text(max_size=5),
    process=st.builds(ProcessId, pid=st.integers(0, 2**22), start_ticks=st.integers(0, 2**40)),
    since=st.floats(0, 1e10),
    services=st.lists(
        st.builds(
            Location,
            scope=st.text(max_size=3),
            service_name=names,
            host_name=names,
            port=st.integers(1, 65_535),
            use_tls=st.booleans(),
        ),
        max_size=2,
    ).map(tuple),
)


def put(key: str, value: str, revision: int, *, lease: int = 7) -> KeyValue:
    return KeyValue(key=key, value=value, create_revision=revision, mod_revision=revision, lease=lease)


def joined(identifier: str, revision: int, *, lease: int = 7) -> list[KeyValue]:
    """Return the keys of a member that may lead."""
    return [
        put(
            keys.build_member_key("shop", identifier),
            encode_peer(PeerRecord(identifier=identifier)),
            revision,
            lease=lease,
        ),
        put(keys.build_candidate_key("shop", lease, identifier), identifier, revision, lease=lease),
    ]


def left(identifier: str, revision: int, why: str, *, lease: int = 7) -> list[KeyValue | Deleted]:
    return [
        Deleted(key=keys.build_member_key("shop", identifier), mod_revision=revision),
        Deleted(key=keys.build_candidate_key("shop", lease, identifier), mod_revision=revision),
        put(keys.build_end_reason_key("shop"), encode_end_reason(identifier, why), revision),
    ]


@given(peers)
def test__member__is_read_as_it_was_written(peer: PeerRecord) -> None:
    assert decode_peer(peer.identifier, encode_peer(peer)) == peer


@given(peers)
def test__member__shows_others_neither_its_boot_nor_its_services(peer: PeerRecord) -> None:
    shown = {"identifier", "host", "port", "metadata", "standby", "machine", "pid", "since"}
    assert to_document(peer).keys() == shown


@given(st.text() | st.dictionaries(st.sampled_from(["port", "metadata", "services", "pid"]), st.text()).map(json.dumps))
def test__member__with_an_unusable_value_gets_defaults(text: str) -> None:
    assert decode_peer("a", text) == PeerRecord(identifier="a")


def test__member__that_another_program_has_nested_without_end_gets_defaults() -> None:
    text = "[" * 100_000
    assert decode_peer("a", text) == PeerRecord(identifier="a")
    events = [
        *joined("a", 3),
        put(keys.build_hand_over_key("shop"), text, 4),
        put(keys.build_end_reason_key("shop"), text, 5),
    ]
    assert apply_group_events(GroupState(), events)[0].hand_over is None


@given(names, names)
def test__keys__are_parsed_as_they_were_made(group: str, identifier: str) -> None:
    assert keys.parse_group_key(keys.build_member_key(group, identifier)) == GroupKey(
        group, GroupKeyKind.MEMBERS, identifier
    )
    candidate = put(keys.build_candidate_key(group, 255, identifier), identifier, 1, lease=255)
    assert keys.parse_group_key(candidate.key) == GroupKey(group, GroupKeyKind.LEADER, f"ff-{identifier}")
    assert keys.is_member_candidate(candidate)
    assert keys.parse_group_key(keys.build_hand_over_key(group)) == GroupKey(group, GroupKeyKind.HAND_OVER, "")
    assert keys.parse_group_key(keys.build_end_reason_key(group)) == GroupKey(group, GroupKeyKind.WHY, "")


@pytest.mark.parametrize(
    "key",
    [
        "quaestor/peers/shop",
        "quaestor/peers/shop/other/a",
        "quaestor/peers/shop/members/a/b",
        "quaestor/peers/shop/members/%41/",
        "quaestor/peers//members/a",
        "services/shop/members/a",
        keys.build_daemon_key(7),
        keys.build_group_data_key("shop", "members/a"),
    ],
)
def test__keys__of_other_things_have_no_group(key: str) -> None:
    assert keys.parse_group_key(key) is None


def test__keys__of_etcds_own_election_belong_to_no_member() -> None:
    # `etcdctl elect quaestor/peers/shop/leader a` writes this.
    assert not keys.is_member_candidate(put("quaestor/peers/shop/leader/7", "a", 1))


def test__group__is_led_by_the_member_that_came_first() -> None:
    group, change = apply_group_events(GroupState(), [*joined("b", 5), *joined("a", 3)])
    assert (group.leader and group.leader.value, group.token) == ("a", 3)
    assert (change.joined, change.has_new_leader, change.reason) == (
        {"a", "b"},
        True,
        "it was first in line",
    )


def test__group__says_why_a_member_left_and_why_the_leader_changed() -> None:
    group = apply_group_events(GroupState(), [*joined("a", 3), *joined("b", 5)])[0]
    group, change = apply_group_events(group, left("a", 6, "its process has ended (pid 1)"))
    assert [(peer.identifier, why) for peer, why in change.departed] == [("a", "its process has ended (pid 1)")]
    assert (group.token, group.leader_change_reason, group.leader_change_count) == (
        5,
        "a: its process has ended (pid 1)",
        2,
    )


def test__group__takes_a_member_without_a_reason_for_lost() -> None:
    group = apply_group_events(GroupState(), joined("a", 3))[0]
    _, change = apply_group_events(group, left("a", 6, "")[:2])
    assert change.departed == ((PeerRecord(identifier="a"), HOST_LOST_REASON),)


def test__group__that_was_there_before_has_no_new_leader_for_the_daemon() -> None:
    group, change = apply_group_events(GroupState(), joined("a", 3), is_initial_snapshot=True)
    assert (group.token, group.leader_change_count, group.leader_change_reason, change.reason) == (
        3,
        0,
        "",
        "",
    )


def test__group__is_not_touched_by_keys_that_it_knows() -> None:
    group = apply_group_events(GroupState(), [*joined("a", 3), *joined("b", 5)])[0]
    after, change = apply_group_events(group, [*joined("a", 3), *joined("b", 5)])
    assert (after, change.changed, change.affected) == (group, (), ("a",))


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"token": "x", "to": "", "by": ""}', '{"token": null}'])
def test__group__drops_requests_and_reasons_that_it_cannot_read(text: str) -> None:
    request = put(
        keys.build_hand_over_key("shop"), encode_hand_over(HandOverRequest(token=3, next_leader="b", requester="me")), 4
    )
    group = apply_group_events(GroupState(), [*joined("a", 3), request])[0]
    assert group.hand_over == HandOverRequest(token=3, next_leader="b", requester="me")
    after = apply_group_events(
        group, [put(keys.build_hand_over_key("shop"), text, 5), put(keys.build_end_reason_key("shop"), text, 5)]
    )[0]
    assert after.hand_over is None
