"""Programs of the package QCluster find their class here, with its arguments, methods and results."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from support.programs import one_daemon
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.cluster import IdentifierTakenError, JoinError, LeaderOnly, QCluster, qcluster

PORTS = {"server_a": 7001, "server_b": 7002, "server_c": 7003}

Join = Callable[..., QCluster]


def configuration(identifier: str) -> dict[str, Any]:
    """Return what the file of a peer has."""
    others = [
        {"identifier": each, "host": "localhost", "port": port, "metadata": {"server_port": port + 1000}}
        for each, port in PORTS.items()
        if each != identifier
    ]
    return {"identifier": identifier, "listen_host": "localhost", "listen_port": PORTS[identifier], "peers": others}


def leave(cluster: QCluster) -> None:
    """End a membership as the end of its process would."""
    cluster._membership.leave(5.0, threading.get_ident())


@pytest.fixture(scope="module", autouse=True)
def daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Give one peers daemon to all tests here."""
    with one_daemon(tmp_path_factory.mktemp("qcluster")):
        yield


@pytest.fixture
def join() -> Iterator[Join]:
    """Return a function that joins with a configuration."""
    joined: list[QCluster] = []

    def join_with(**arguments: Any) -> QCluster:
        joined.append(QCluster(**arguments))
        return joined[-1]

    yield join_with
    for cluster in joined:
        leave(cluster)


def test__one_peer_leads_and_all_know_its_address_and_metadata(join: Join) -> None:
    peers = {identifier: join(**configuration(identifier)) for identifier in PORTS}
    assert {identifier: peer.is_leader() for identifier, peer in peers.items()} == {
        "server_a": True,
        "server_b": False,
        "server_c": False,
    }
    for identifier, peer in peers.items():
        leader = peer.get_leader_info()
        assert leader is not None
        assert (leader.host, leader.port, leader.identifier) == ("localhost", 7001, "server_a")
        # A peer's metadata is in the files of the others.
        assert leader.metadata == ({} if identifier == "server_a" else {"server_port": 8001})
    leave(peers["server_a"])
    wait_until(lambda: peers["server_b"].is_leader() or peers["server_c"].is_leader(), what="the next leader")


def test__metadata_of_the_peer_itself_wins(join: Join) -> None:
    join(**configuration("server_a"), metadata={"server_port": 9, "zone": "x"})
    leader = join(**configuration("server_b")).get_leader_info()
    assert leader is not None
    assert leader.metadata == {"server_port": 9, "zone": "x"}


def test__ports_may_be_texts_with_digits_as_in_qcluster(join: Join) -> None:
    given = configuration("server_a")
    given["listen_port"] = "7001"
    given["peers"][0]["port"] = "7002"
    cluster = join(**given)
    assert cluster.is_leader()
    assert cluster.listen_port == 7001


def test__the_same_file_twice_is_refused_with_the_pid_of_the_first(join: Join) -> None:
    join(**configuration("server_a"))
    with pytest.raises(IdentifierTakenError, match="pid"):
        join(**configuration("server_a"))


def test__files_that_disagree_about_a_port_are_refused_instead_of_two_leaders(join: Join) -> None:
    join(**configuration("server_a"))
    given = configuration("server_b")
    given["peers"][0]["port"] = 7011
    with pytest.raises(JoinError) as found:
        join(**given)
    assert str(found.value) == (
        "server_a has joined 'qcluster server_a' with port 7001, and the configuration of server_b says 7011: correct "
        "one of them or, if these are two groups, give each a name with QCluster(..., group='NAME')"
    )
    assert join(**given, group="another").is_leader()


def test__a_peer_whose_etcd_does_not_answer_goes_on_without_a_leader(
    join: Join, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(qcluster, "JOIN_TIMEOUT_S", 0.2)
    cluster = join(**configuration("server_a"), etcd=f"localhost:{free_port()}")
    assert not cluster.is_leader()
    assert cluster.get_leader_info() is None
    assert "no group yet, and no leader: " in caplog.text


def changed(place: str, value: object) -> dict[str, Any]:
    """Return the configuration of server_a with another value, or without one."""
    given = configuration("server_a")
    document = given["peers"][1] if place.startswith("peers.") else given
    name = place.removeprefix("peers.")
    if value is None:
        del document[name]
    else:
        document[name] = value
    return given


EXAMPLE = '{"host": "localhost", "port": 7002, "identifier": "server_b"}'


@pytest.mark.parametrize(
    ("place", "value", "message"),
    [
        ("identifier", None, f"identifier is missing; write a text, as in {EXAMPLE}"),
        ("listen_port", "http", "listen_port is 'http'; write a number from 1 to 65535"),
        ("listen_port", None, "listen_port is 0; write a number from 1 to 65535"),
        ("peers", "server_b", f"peers is 'server_b'; write a list of objects such as {EXAMPLE}"),
        ("peers", ["server_b"], f"peers[0] is 'server_b'; write an object such as {EXAMPLE}"),
        ("peers.host", None, f"peers[1].host is missing; write a text, as in {EXAMPLE}"),
        ("peers.host", 7, f"peers[1].host is 7; write a text, as in {EXAMPLE}"),
        ("peers.port", None, "peers[1].port is missing; write a number from 1 to 65535"),
        ("peers.port", "http", "peers[1].port is 'http'; write a number from 1 to 65535"),
        ("peers.port", 70000, "peers[1].port is 70000; write a number from 1 to 65535"),
        ("peers.port", 7002, "peers[1] is at localhost:7002, like server_b: each needs its own port"),
        ("peers.metadata", [8003], 'peers[1].metadata is [8003]; write an object such as {"server_port": 8002}'),
        ("peers.identifier", "server_a", "peers[1] is server_a, this peer itself: list only the others"),
        (
            "peers.identifier",
            "server_b",
            "peers[1].identifier is server_b, as that of a peer before it: each needs its own",
        ),
    ],
)
def test__a_wrong_file_gets_one_message_with_place_and_remedy(place: str, value: object, message: str) -> None:
    with pytest.raises(JoinError) as found:
        QCluster(**changed(place, value))
    assert str(found.value) == message


@pytest.mark.parametrize("member", ["", "a member of a cluster without etcd"])
def test__peers_on_other_machines_need_an_etcd(member: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUAESTOR_MEMBER", member)
    # No machine has this address, which is for documentation. Nothing is sent to it.
    with pytest.raises(JoinError) as found:
        QCluster(**changed("peers.host", "192.0.2.1"))
    assert str(found.value) == (
        "the peer server_c is on another machine (192.0.2.1), and each machine would have a leader of its own: add "
        "cookieFile, the same secret file on all machines, or name an etcd that all reach, with "
        "QCluster(..., etcd='HOST:2379') or in QUAESTOR_ETCD"
    )


def test__peers_on_other_machines_need_a_host_that_all_files_can_name() -> None:
    with pytest.raises(JoinError, match=r"^listen_host is 0\.0\.0\.0, which names no machine: with cookieFile"):
        QCluster(**changed("listen_host", "0.0.0.0"), cookieFile="/nowhere")  # noqa: S104 - nothing listens there


def test__a_followers_web_server_redirects_to_the_port_in_the_files(join: Join) -> None:
    join(**configuration("server_a"))
    app = LeaderOnly(None, join(**configuration("server_b")), address="server_port")
    environ = {"wsgi.url_scheme": "http", "wsgi.input": None, "REQUEST_METHOD": "GET", "PATH_INFO": "/test"}
    headers: dict[str, str] = {}
    app(environ, lambda _, given: headers.update(given))
    assert headers["Location"] == "http://localhost:8001/test"
