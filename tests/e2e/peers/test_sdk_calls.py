"""Each call of `quaestor_actors.cluster`, with a real peers daemon and its own etcd."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from typing import Any

import pytest
from support.programs import one_daemon
from testbed.groups import Groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import (
    Cluster,
    ClusterError,
    HandOverError,
    IdentifierTakenError,
    JoinError,
    NotLeaderError,
    Stats,
)


@pytest.fixture(scope="module", autouse=True)
def groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Groups]:
    with one_daemon(tmp_path_factory.mktemp("sdk")) as found:
        yield found


def test__a_member_knows_the_group_when_it_has_joined() -> None:
    with Cluster("whole", "a", metadata={"http": "localhost:8001"}, host="10.0.0.7", port=7) as first:
        assert first.is_leader()
        with Cluster("whole", "b") as second:
            assert not second.is_leader()
            leader = second.get_leader_info()
            assert leader is not None
            assert (leader.identifier, leader.host, leader.port) == ("a", "10.0.0.7", 7)
            assert leader.metadata == {"http": "localhost:8001"}
            assert (leader.machine, leader.pid) == (socket.gethostname(), os.getpid())
            assert [(each.identifier, each.is_leader) for each in second.members()] == [("a", True), ("b", False)]
            assert second.stats() == Stats(members=2, leads=False, terms=0, leader_changes=0, is_etcd_lost=False)
            wait_until(lambda: len(first.members()) == 2)
        assert first.get_leader_info() == first.members()[0]


def test__without_an_identifier_a_member_is_named_after_its_host_and_process() -> None:
    with Cluster("names") as cluster:
        assert cluster.identifier == f"{socket.gethostname()}-{os.getpid()}"


def test__others_see_changed_metadata() -> None:
    with Cluster("changing", "a", metadata={"load": 1}) as first, Cluster("changing", "b") as second:
        metadata = {"load": 2, "more": [1, {"x": None}]}
        first.update(metadata=metadata)
        wait_until(lambda: second.members()[0].metadata == metadata)
        first.update(metadata={})
        wait_until(lambda: second.members()[0].metadata == {})
        assert first.is_leader()


def test__a_member_on_standby_never_leads() -> None:
    with Cluster("spare", "a", standby=True) as spare:
        assert spare.get_leader_info() is None
        with Cluster("spare", "b") as other:
            assert other.is_leader()
            wait_until(lambda: spare.get_leader_info() is not None)
        wait_until(lambda: spare.get_leader_info() is None)
        assert not spare.is_leader()


def test__a_leader_that_goes_on_standby_hands_over_and_may_come_back() -> None:
    with Cluster("resting", "a") as first, Cluster("resting", "b") as second:
        first.update(standby=True)
        wait_until(second.is_leader)
        assert not first.is_leader()
        second.update(standby=True)
        wait_until(lambda: first.get_leader_info() is None)
        first.update(standby=False)
        wait_until(first.is_leader)


def test__a_group_without_a_leader_has_members_alone() -> None:
    with Cluster("equals", "a", leader=False) as first, Cluster("equals", "b", leader=False) as second:
        assert [each.identifier for each in second.members()] == ["a", "b"]
        assert not first.is_leader()
        assert second.get_leader_info() is None
        with pytest.raises(HandOverError, match="no member leads equals"):
            first.hand_over()


def test__a_value_is_written_in_a_term_and_read_by_all() -> None:
    with Cluster("values", "a") as first, Cluster("values", "b") as second:
        term = first.term
        assert term is not None
        assert second.term is None
        assert second.read("stock/apples") is None
        term.write("stock/apples", "5 Äpfel")
        assert second.read("stock/apples") == "5 Äpfel"
        term.delete("stock/apples")
        assert second.read("stock/apples") is None
        second.hand_over()
        assert term.why_over
        with pytest.raises(NotLeaderError, match=f"the term {term.token} is over"):
            term.write("stock/apples", "6")
        successor = second.term
        assert successor is not None
        assert successor.token > term.token


def test__the_leader_hands_over_to_a_named_member_or_to_the_next() -> None:
    with Cluster("handing", "a") as first, Cluster("handing", "b") as second, Cluster("handing", "c") as third:
        first.hand_over("c")
        wait_until(third.is_leader)
        assert not first.is_leader()
        second.hand_over()
        wait_until(lambda: not third.is_leader())
        wait_until(lambda: first.is_leader() != second.is_leader())
        with pytest.raises(HandOverError, match="these can"):
            first.hand_over("nobody")


def test__no_two_members_have_one_identifier() -> None:
    with Cluster("twins", "a"), pytest.raises(IdentifierTakenError, match=f"pid {os.getpid()}.*choose another"):
        Cluster("twins", "a")
    with Cluster("twins", "a") as successor:
        assert successor.is_leader()


def test__after_leaving_nothing_is_known_and_each_call_says_why() -> None:
    cluster = Cluster("gone", "a")
    term = cluster.term
    assert term is not None
    cluster.leave()
    cluster.leave()
    assert not cluster.is_leader()
    assert not term.wait()
    assert term.why_over == "it leaves the group"
    assert (cluster.get_leader_info(), cluster.members(), cluster.term) == (None, (), None)
    assert list(cluster.events()) == []
    cluster.run_while_leading(lambda _: pytest.fail("this must not run"))
    with pytest.raises(ClusterError, match="has left the group"):
        cluster.update(metadata={})
    with pytest.raises(ClusterError, match="has left the group"):
        cluster.read("key")
    with pytest.raises(NotLeaderError, match="has left the group"):
        term.write("key", "value")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"group": ""}, "group is missing"),
        ({"group": 5}, "group is 5, which has the wrong type"),
        ({"group": "a\nb"}, "characters that cannot be shown"),
        ({"identifier": 7}, "identifier is 7"),
        ({"lease_s": 1}, "lease_s is 1; it must be from 2 to 3600"),
        ({"lease_s": "5"}, "lease_s is '5'"),
        ({"port": 70000}, "port is 70000; it must be"),
        ({"port": "80"}, 'port is "80"; it must be'),
        ({"metadata": "http"}, "metadata is 'http'; it must be a mapping"),
        ({"metadata": {"a": {1}}}, "metadata is no JSON object: .* set is not JSON serializable"),
        ({"metadata": {"a": float("nan")}}, "metadata is no JSON object"),
        ({"metadata": {"a": 70_000 * "x"}}, "at most 65,536 are possible"),
        ({"serves": {"Greeter": "here"}}, "Greeter is at 'here'; give a port, or 'host:port'"),
        ({"serves": {"Greeter": 0}}, "port is 0; it must be"),
        ({"serves": {"Greeter": {"tls": True}}}, "port is missing"),
        ({"etcd": "localhost:x"}, "etcd.endpoints has 'localhost:x'; write HOST:PORT"),
        ({"etcd": [5]}, r"etcd has the endpoints \[5\]"),
    ],
)
def test__a_wrong_argument_has_a_clear_message(arguments: dict[str, Any], message: str) -> None:
    with pytest.raises((TypeError, ValueError, JoinError), match=message):
        Cluster(**{"group": "wrong", **arguments})


def test__a_wrong_change_or_value_does_not_harm_the_membership() -> None:
    with Cluster("robust", "a") as cluster:
        term = cluster.term
        assert term is not None
        with pytest.raises(TypeError, match="no JSON object"):
            cluster.update(metadata={"a": object()})
        with pytest.raises(TypeError, match=r"a text, not int: json.dumps makes one"):
            term.write("key", 5)  # type: ignore[arg-type]
        with pytest.raises(ValueError, match="the key of a value is a text"):
            term.write("", "5")
        with pytest.raises(ValueError, match="the key of a value is a text"):
            cluster.read("")
        with pytest.raises(ClusterError, match=r"at most 1,000,000 bytes"):
            term.write("key", 3_000_000 * "x")
        term.write("key", "5")
        assert cluster.read("key") == "5"


def test__a_folder_that_cannot_be_used_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUAESTOR_PEERS_DIR", "/proc/nothing")
    with pytest.raises(JoinError, match=r"^the peers daemon cannot start: .*/proc/nothing.*QUAESTOR_PEERS_DIR"):
        Cluster("nowhere")


def test__an_etcd_that_does_not_answer_ends_the_wait() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        pytest.raises(JoinError, match="cannot join lost within 1 s"),
    ):
        Cluster("lost", etcd=f"127.0.0.1:{silent.getsockname()[1]}", timeout_s=1)
