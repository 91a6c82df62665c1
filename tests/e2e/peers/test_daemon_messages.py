"""Processes that speak the protocol of the peers daemon badly get one clear answer, and disturb no other member."""

from __future__ import annotations

import json
import socket
from contextlib import closing, suppress
from typing import Any

from testbed.groups import Groups
from testbed.waiting import PATIENCE_S

from quaestor_actors.cluster import control_socket

LINES = {
    b"join": "Expecting value",
    b"[1]": "each line must be a JSON object",
    b'{"join":{"group":"\xff"}}': "can't decode",
    b'{"join":{"group":"g","metadata":{"a":"\\ud800"}}}': "surrogates",
    b'{"join":{"group":"g","metadata":{"a":NaN}}}': "NaN is no JSON",
    b'{"join":{"group":"g","metadata":{"a":1e999}}}': "too large",
    b'{"join":{"group":"g","metadata":' + b'{"a":' * 60 + b"1" + b"}" * 62: "nested",
    b"[" * 100_000: "Stack overflow",
    b"x" * 4_500_000: "longer than 4,000,000 bytes",
    b'{"join":"g"}': "join must be an object",
    b'{"alive":{}}': "alive needs `join` before it",
}

JOINS: tuple[tuple[dict[str, Any], str], ...] = (
    ({"group": ""}, "group is missing"),
    ({"lease_s": 1}, "lease_s is 1; it must be from 2 to 3600"),
    ({"metadata": {"a": "x" * 70_000}}, "metadata has 70,009 bytes"),
    ({"etcd": {"endpoints": ["a b:1"]}}, "write HOST:PORT"),
    ({"etcd": {"endpoints": ["localhost:1"], "ca": "ca.pem"}}, "write its whole path"),
    ({"etcd": {"endpoints": ["localhost:1"], "user": "me"}}, "needs a password"),
    ({"etcd": {"endpoints": ["localhost:1"], "ca": "/nowhere.pem"}}, "/nowhere.pem cannot be read"),
)

REQUESTS: tuple[tuple[str, dict[str, Any], str], ...] = (
    ("write", {"token": 2**70, "key": "a", "value": "b"}, "token must be a whole number from 0 to 9223372036854775807"),
    ("write", {"token": 1, "key": "a", "value": "b" * 1_000_001}, "at most 1,000,000 bytes"),
    ("read", {}, "key is missing"),
    ("change", {"metadata": {"a": "x" * 70_000}}, "metadata has 70,009 bytes"),
    ("change", {"standby": "yes"}, "standby must be true or false"),
    ("hand_over", {"to": 5}, "to must be a text"),
)


def connect(groups: Groups) -> socket.socket:
    """Connect to the daemon."""
    connected = socket.socket(socket.AF_UNIX)
    with control_socket.open_unix_socket_address(str(groups.folder), control_socket.CONTROL_SOCKET_NAME) as address:
        connected.connect(address)
    return connected


def test__each_bad_message_of_a_stranger_is_refused_with_its_reason(groups: Groups) -> None:
    member = groups.start("shop", "a")
    daemon = groups.daemon()
    joins = {json.dumps({"join": {"group": "g", **fields}}).encode(): reason for fields, reason in JOINS}
    for line, reason in {**LINES, **joins}.items():
        with connect(groups) as stranger:
            # The daemon may refuse a long message before it has come as a whole.
            with suppress(BrokenPipeError, ConnectionResetError):
                stranger.sendall(line + b"\n")
            answers = stranger.makefile("rb")
            assert reason in json.loads(answers.readline())["refused"]["reason"]
            with suppress(ConnectionResetError):
                assert answers.read() == b""
    assert groups.daemon() == daemon
    assert member.ask("cluster.trouble")["answer"] == ""


def test__each_bad_request_of_a_member_fails_with_its_reason_and_the_member_stays(groups: Groups) -> None:
    groups.start_daemon()
    with closing(control_socket.connect(str(groups.folder))) as member:
        member.send({"join": {"group": "shop", "identifier": "a"}})
        while "leads" not in (member.receive(PATIENCE_S) or {}):
            pass
        for number, (name, fields, reason) in enumerate(REQUESTS):
            member.send({name: {**fields, "id": number}, "alive": {}})
            while "failed" not in (answer := member.receive(PATIENCE_S) or {}):
                assert answer
            assert (answer["failed"]["id"], answer["failed"]["kind"]) == (number, "input")
            assert reason in answer["failed"]["reason"]
        assert [each["identifier"] for each in groups.group()["peers"]] == ["a"]


def test__a_member_without_etcd_asks_and_leaves_at_once__the_daemon_goes_on(groups: Groups) -> None:
    groups.start_daemon()
    with closing(control_socket.connect(str(groups.folder))) as member:
        member.send({"join": {"group": "shop", "host": "localhost", "etcd": {"endpoints": ["localhost:1"]}}})
        member.send({"ask": {"id": 1, "key": "k", "to": "b", "timeout_s": 1, "until": 0, "body": "1"}})
        member.send({"tell": {"to": None, "body": "1"}})
        member.send({"leave": {}})
        while "left" not in (answer := member.receive(PATIENCE_S) or {}):
            assert answer
    assert groups.show()
    assert "has failed" not in (groups.folder / "daemon.log").read_text()
