"""Which member gets a message, and which reason its sender gets if there is none."""

from __future__ import annotations

import pytest

from quaestor_actors.core.peers.group import GroupState, StoredMember
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.peers.routing import DeliveryFailure, select_receiver
from quaestor_actors.core.store import KeyValue


def member(name: str) -> StoredMember:
    return StoredMember(peer=PeerRecord(identifier=name), encoded_peer="", revision=1, lease=1)


def leader(name: str) -> KeyValue:
    return KeyValue(key="", value=name, create_revision=1, mod_revision=1, lease=1)


MEMBERS = {name: member(name) for name in ("a", "b")}


@pytest.mark.parametrize("is_repeat", [True, False])
def test__message_for_a_member_or_the_leader__goes_there_also_again(*, is_repeat: bool) -> None:
    group = GroupState(members=MEMBERS, leader=leader("b"))
    assert select_receiver("shop", group, "a", is_repeat=is_repeat) == MEMBERS["a"]
    assert select_receiver("shop", group, None, is_repeat=is_repeat) == MEMBERS["b"]


def test__message_for_a_missing_member__fails_with_the_names_of_others_or_the_doubt() -> None:
    group = GroupState(members={f"m{number:02}": member("m") for number in range(12)})
    names = ", ".join(f"m{number:02}" for number in range(10))
    assert select_receiver("shop", group, "c", is_repeat=False) == DeliveryFailure(
        "no_member", f"shop has no member c; it has {names} and 2 more"
    )
    assert select_receiver("shop", group, "c", is_repeat=True) == DeliveryFailure(
        "lost", "c has ended, and may have handled the message or not"
    )


def test__message_for_the_leader__waits_for_one_but_not_for_another_program() -> None:
    assert select_receiver("shop", GroupState(members=MEMBERS), None, is_repeat=False) is None
    assert (
        select_receiver("shop", GroupState(members=MEMBERS, leader=leader("quaestor restore")), None, is_repeat=False)
        is None
    )
    found = select_receiver("shop", GroupState(members=MEMBERS, leader=leader("etcdctl")), None, is_repeat=False)
    assert isinstance(found, DeliveryFailure)
    assert found.reason == "etcdctl leads shop, and is another program, which takes no messages"
