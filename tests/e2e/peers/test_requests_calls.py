"""gRPC calls reach the leader through any member, and the client sees what it would see at the leader itself."""

from __future__ import annotations

import gc
import json
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Any

import grpc
import pytest
from e2e.peers.order_member import KINDS, SERVICE, Order
from support.grpcurl import grpcurl
from support.python_path import build_python_path
from support.terminal import Terminal, terminal
from testbed.groups import run_groups
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.cluster import control_socket

DEADLINE_S = 30


class Shop:
    """Servers of one group, each in a process of its own."""

    def __init__(self, folder: Path, ends: ExitStack) -> None:
        self._environment = {**os.environ, "QUAESTOR_PEERS_DIR": str(folder), "PYTHONPATH": build_python_path()}
        self._folder = folder
        self._numbers = count(1)
        self._ends = ends
        self.members: dict[str, Terminal] = {}
        self.ports: dict[str, int] = {}

    def start(self, identifier: str, *options: str) -> None:
        """Start a member, and wait until it serves."""
        port = self.ports[identifier] = free_port()
        command = [sys.executable, "-m", "e2e.peers.order_member", identifier, str(port), *options]
        member = self._ends.enter_context(terminal(*command, environment=self._environment))
        self.members[identifier] = member
        member.expect(lambda text: "it serves" in text, f"{identifier} to serve")

    def hand_over(self, to: str) -> None:
        """Have another member lead. Just after another change, it may not be in line yet."""
        question = {"hand_over": {"group": "shop", "to": to}}
        wait_until(
            lambda: "handed" in (control_socket.ask_daemon(str(self._folder), question, timeout_s=DEADLINE_S) or ""),
            what="the change",
        )

    def patience(self) -> Any:
        """Return an order that lasts until its client has gone, and that no other test has."""
        return Order(item=f"patience {next(self._numbers)}", sum=1)

    def expect(self, text: str) -> None:
        """Wait until the first leader has said something."""
        self.members["leader"].expect(lambda written: text in written, text)

    def expect_leader(self, member: str, *leaders: str) -> None:
        """Wait until calls to a member reach one of these leaders. They fail while not all members know it yet."""
        call, expected = self.call(member, "Place"), [f"apple from {leader}" for leader in leaders]

        def answers() -> bool:
            try:
                return call(Order(item="apple"), timeout=DEADLINE_S).item in expected
            except grpc.RpcError as error:
                if error.code() is not grpc.StatusCode.UNAVAILABLE:  # type: ignore[attr-defined]
                    raise
                return False

        wait_until(answers, what=f"an answer of {leaders}")

    def outputs(self) -> list[str]:
        """Return what each member has written."""
        return [member.expect(lambda _: True, "") for member in self.members.values()]

    def call(self, identifier: str, method: str) -> Any:
        """Return a method of one member."""
        channel = self._ends.enter_context(grpc.insecure_channel(f"localhost:{self.ports[identifier]}"))
        requests, responses = KINDS[method]
        kind = f"{'stream' if requests else 'unary'}_{'stream' if responses else 'unary'}"
        return getattr(channel, kind)(
            f"/{SERVICE}/{method}",
            request_serializer=Order.SerializeToString,
            response_deserializer=Order.FromString,
        )


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """Give a leader, and followers of both kinds."""
    folder = tmp_path_factory.mktemp("shop") / "peers"
    with run_groups(folder), ExitStack() as ends:
        found = Shop(folder, ends)
        found.start("leader")
        found.start("sync")
        found.start("aio", "aio")
        found.start("refusing", "refuse")
        found.start("refusing-aio", "aio", "refuse")
        found.start("lost", "lost")
        yield found
        # gRPC logs what a handler has not caught.
        assert not [text for text in found.outputs() if "Traceback" in text]


followers = pytest.mark.parametrize("follower", ["sync", "aio"])
methods = pytest.mark.parametrize("method", KINDS)


def ask(call: Any, method: str, item: str, **arguments: Any) -> tuple[list[Any], Any]:
    """Send three orders, or one, and return the responses and the call after its end."""
    requests, responses = KINDS[method]
    request = iter([Order(item=item)] * 3) if requests else Order(item=item)
    arguments = {"timeout": DEADLINE_S, **arguments}
    if responses:
        ongoing = call(request, **arguments)
        return list(ongoing), ongoing
    response, done = call.with_call(request, **arguments)
    return [response], done


@followers
@methods
def test__a_follower_answers_as_the_leader_does(shop: Shop, follower: str, method: str) -> None:
    metadata = (("tenant", "a"), ("text", "b"), ("code-bin", b"\x00\xff"))
    answers = {}
    for member in ("leader", follower):
        responses, done = ask(shop.call(member, method), method, "apple", metadata=metadata)
        headers, trailers = dict(done.initial_metadata()), dict(done.trailing_metadata())
        seen = json.loads(headers["shop-saw"])
        assert seen["tenant"] == "a"
        assert seen["text"] == "b"
        assert seen["code-bin"] == repr(b"\x00\xff")
        # gRPC rounds a deadline up when it sends it.
        assert 0 < float(headers["shop-time"]) <= DEADLINE_S + 1
        answers[member] = (responses, trailers, done.code(), done.details())
    assert answers[follower] == answers["leader"]
    assert answers["leader"][0][-1].item == "apple from leader"


@followers
@methods
def test__an_error_comes_with_its_details_and_trailers(shop: Shop, follower: str, method: str) -> None:
    with pytest.raises(grpc.RpcError) as found:
        ask(shop.call(follower, method), method, "nothing")
    error: Any = found.value
    assert (error.code(), error.details()) == (grpc.StatusCode.FAILED_PRECONDITION, "sold öut")
    trailers = dict(error.trailing_metadata())
    assert trailers["shop-closes"] == "18:00"
    assert trailers["grpc-status-details-bin"] == b"\x01\xff"


@followers
@methods
def test__a_call_that_the_client_cancels_ends_at_the_leader(shop: Shop, follower: str, method: str) -> None:
    patience = shop.patience()
    requests, responses = KINDS[method]
    request = iter([patience]) if requests else patience
    call = shop.call(follower, method)
    ongoing = call(request) if responses else call.future(request)
    shop.expect(f"{patience.item}: it waits")
    ongoing.cancel()
    shop.expect(f"{patience.item}: the client has gone")


@followers
def test__the_leaders_status_arrives_even_if_it_does_not_wait_for_all_requests(shop: Shop, follower: str) -> None:
    call = shop.call(follower, "Talk")
    for _ in range(100):
        with pytest.raises(grpc.RpcError) as found:
            list(call(iter([Order(item="nothing")] * 20), timeout=DEADLINE_S))
        error: Any = found.value
        assert error.code() is grpc.StatusCode.FAILED_PRECONDITION


@followers
def test__a_call_without_a_deadline_is_forwarded_without_one(shop: Shop, follower: str) -> None:
    assert shop.call(follower, "Place")(Order(item="pear")).item == "pear from leader"


@followers
def test__each_message_of_a_conversation_is_forwarded_at_once(shop: Shop, follower: str) -> None:
    answered = threading.Semaphore(0)

    def orders() -> Iterator[Any]:
        for item in ("apple", "pear", "plum"):
            yield Order(item=item)
            # The next order depends on the answer to this one.
            assert answered.acquire(timeout=DEADLINE_S)

    items = []
    for answer in shop.call(follower, "Talk")(orders(), timeout=DEADLINE_S):
        items.append(answer.item)
        answered.release()
    assert items == ["apple from leader", "pear from leader", "plum from leader"]


@pytest.mark.parametrize("follower", ["refusing", "refusing-aio"])
@methods
def test__a_member_that_does_not_forward_names_the_leader(shop: Shop, follower: str, method: str) -> None:
    with pytest.raises(grpc.RpcError) as found:
        ask(shop.call(follower, method), method, "apple")
    error: Any = found.value
    assert error.code() is grpc.StatusCode.UNAVAILABLE
    assert dict(error.trailing_metadata())["quaestor-leader"] == f"localhost:{shop.ports['leader']}"


def test__a_leader_without_an_address_is_named(shop: Shop) -> None:
    with pytest.raises(grpc.RpcError) as found:
        shop.call("lost", "Place")(Order(item="apple"))
    error: Any = found.value
    assert error.code() is grpc.StatusCode.UNAVAILABLE
    assert error.details() == "the leader leader has no address 'lost' in its metadata"


@followers
def test__a_call_is_forwarded_only_once(shop: Shop, follower: str) -> None:
    with pytest.raises(grpc.RpcError) as found:
        shop.call(follower, "Place")(Order(item="apple"), metadata=(("quaestor-forwarded", "1"),))
    error: Any = found.value
    assert error.code() is grpc.StatusCode.UNAVAILABLE
    assert dict(error.trailing_metadata())["quaestor-leader"] == f"localhost:{shop.ports['leader']}"


@pytest.mark.parametrize("member", ["leader", "sync", "aio"])
def test__grpcurl_reaches_the_leader_through_any_member(shop: Shop, member: str) -> None:
    answer = grpcurl(f"localhost:{shop.ports[member]}", f"{SERVICE}/Place", {"item": "apple"})
    assert answer == {"item": "apple from leader", "sum": 1}


@pytest.mark.parametrize(("follower", "next_leader"), [("sync", "aio"), ("aio", "sync")])
def test__a_call_goes_on_at_the_former_leader_while_others_go_to_the_next(
    shop: Shop, follower: str, next_leader: str
) -> None:
    patience = shop.patience()
    ongoing = shop.call(follower, "Follow")(patience, timeout=60)
    assert next(ongoing).item == "one moment"
    shop.expect(f"{patience.item}: it waits")
    shop.hand_over(next_leader)
    shop.expect_leader(follower, next_leader)
    # Nothing but the calls themselves keeps the connection to the former leader now.
    gc.collect()
    assert not ongoing.done()
    ongoing.cancel()
    shop.expect(f"{patience.item}: the client has gone")
    shop.hand_over("leader")
    shop.expect_leader(follower, "leader")


def test__calls_go_to_the_next_leader_after_the_end_of_the_first(shop: Shop) -> None:
    """The last test here, because it ends the leader."""
    patience = shop.patience()
    ongoing = shop.call("aio", "Place").future(patience)
    shop.expect(f"{patience.item}: it waits")
    shop.members["leader"].process.kill()
    assert ongoing.code() is grpc.StatusCode.UNAVAILABLE
    for member in ("sync", "aio"):
        shop.expect_leader(member, "sync", "aio", "refusing", "refusing-aio", "lost")
