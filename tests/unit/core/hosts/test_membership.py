"""The hosts of a cluster, as one of them knows them."""

from __future__ import annotations

from quaestor_actors.core.hosts import membership
from quaestor_actors.core.hosts.capabilities import (
    CLEAN_SHUTDOWN_CAPABILITY,
    CONNECTION_REFUSED_CAPABILITY,
    HOST_NAME_CAPABILITY,
    ROOT_ADDRESS_CAPABILITY,
)
from quaestor_actors.core.hosts.membership import HostMembership, KnownHost
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.core.wire_message import PROTOCOL_VERSIONS_CAPABILITY, SUPPORTED_PROTOCOL_VERSIONS

A2 = "10.0.0.2:7071"
VERSIONS = {PROTOCOL_VERSIONS_CAPABILITY: SUPPORTED_PROTOCOL_VERSIONS}
SAYS = {**VERSIONS, HOST_NAME_CAPABILITY: "a2", ROOT_ADDRESS_CAPABILITY: "root of a2"}


def three() -> HostMembership:
    found = {"a1": "10.0.0.1:7071", "a2": A2, "a3": "10.0.0.3:7071"}
    return membership.create_membership(found, own="a1", now=5.0)


def told(host: KnownHost | None) -> tuple[str, HostConnectionState, float, str] | None:
    return None if host is None else (host.name, host.state, host.since, host.reason)


def test__begin__no_other_host_was_heard() -> None:
    hosts = three().hosts.values()
    assert [(host.name, host.state) for host in hosts] == [
        ("a1", HostConnectionState.HERE),
        ("a2", HostConnectionState.AWAITED),
        ("a3", HostConnectionState.AWAITED),
    ]
    assert three().list_roots() == {}


def test__heard__has_joined_and_can_be_asked() -> None:
    after, news = membership.record_online(three(), A2, SAYS, 6.0)
    assert told(news) == ("a2", HostConnectionState.JOINED, 6.0, "")
    assert after.list_roots() == {"a2": "root of a2"}


def test__heard_again__is_no_change_and_a_new_root_is_taken() -> None:
    before, _ = membership.record_online(three(), A2, {**VERSIONS, HOST_NAME_CAPABILITY: "a2"}, 6.0)
    assert before.list_roots() == {}
    after, news = membership.record_online(before, A2, SAYS, 9.0)
    assert news is None
    assert after.hosts["a2"].since == 6.0
    assert after.list_roots() == {"a2": "root of a2"}
    after, _ = membership.record_online(after, A2, {**SAYS, ROOT_ADDRESS_CAPABILITY: "the next root of a2"}, 9.5)
    assert after.list_roots() == {"a2": "the next root of a2"}


def test__lost__cannot_be_asked_any_more() -> None:
    before, _ = membership.record_online(three(), A2, SAYS, 6.0)
    after, news = membership.record_loss(before, A2, SAYS, 8.0)
    assert told(news) == ("a2", HostConnectionState.LOST, 8.0, "no longer responds")
    assert after.list_roots() == {}
    assert membership.record_loss(after, A2, SAYS, 9.0) == (after, None)
    back, news = membership.record_online(after, A2, SAYS, 10.0)
    assert told(news) == ("a2", HostConnectionState.JOINED, 10.0, "")
    assert back.list_roots() == {"a2": "root of a2"}


def test__left_in_order__is_the_reason() -> None:
    before, _ = membership.record_online(three(), A2, SAYS, 6.0)
    _, news = membership.record_loss(before, A2, {**SAYS, CLEAN_SHUTDOWN_CAPABILITY: True}, 8.0)
    assert told(news) == ("a2", HostConnectionState.LOST, 8.0, "it was shut down")


def test__host_that_refuses_this_one__is_reported_once_with_the_causes_until_it_ceases() -> None:
    refusing, news = membership.record_loss(three(), A2, {CONNECTION_REFUSED_CAPABILITY: True}, 8.0)
    assert news is not None
    assert (news.state, "the cookies differ" in news.reason) == (HostConnectionState.AWAITED, True)
    assert membership.record_loss(refusing, A2, {CONNECTION_REFUSED_CAPABILITY: True}, 8.5)[1] is None
    assert membership.record_loss(refusing, A2, {CONNECTION_REFUSED_CAPABILITY: False}, 9.0)[0] == three()


def test__another_name__is_reported_with_the_cause() -> None:
    _, news = membership.record_online(three(), A2, {**VERSIONS, HOST_NAME_CAPABILITY: "b7"}, 6.0)
    assert news is not None
    assert news.reason == "it calls itself b7: the configurations of the hosts differ"


def test__strangers_and_this_host__are_no_change() -> None:
    for administrator in ("10.0.0.9:7071", "10.0.0.1:7071"):
        assert membership.record_online(three(), administrator, SAYS, 6.0) == (three(), None)
        assert membership.record_loss(three(), administrator, SAYS, 6.0) == (three(), None)
