"""examples/node/pool.js, with real balancers and servers."""

import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest
from e2e.xds.xds_callers import node_modules
from testbed.cluster import ROOT
from testbed.waiting import wait_until

from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

pytestmark = pytest.mark.long

QUEUE = {"has_queue": True, "request_capacity": 1}


class Node:
    def __init__(self, process):
        self.process = process

    def send(self, request, ms=60_000):
        print(request, ms, file=self.process.stdin, flush=True)

    def read(self):
        return self.process.stdout.readline().strip()

    def call(self, request="a", ms=60_000):
        self.send(request, ms)
        return self.read()


@pytest.fixture
def start_node(tmp_path):
    (tmp_path / "node_modules").symlink_to(node_modules())
    shutil.copy(Path(__file__).with_name("node_caller.js"), tmp_path)
    for file in ("examples/node/pool.js", "protos/service_discovery.proto"):
        shutil.copy(ROOT / file, tmp_path)
    with ExitStack() as stack:

        def start(addresses):
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            process = stack.enter_context(
                subprocess.Popen(["node", "node_caller.js", *addresses], cwd=tmp_path, **pipes)
            )
            stack.callback(process.kill)
            return Node(process)

        yield start


def expect_waiting(balancer, count):
    wait_until(lambda: balancer.waiting == count, what=f"{count} waiting calls")


def test__queue__learns_the_size_of_a_call(make_field, start_node):
    field = make_field(workers=0, **QUEUE)
    start_node(field.addresses).send("seventy")
    wait_until(lambda: field.balancers[0].count_calls("", size=7), what="the call with its size")


@pytest.mark.parametrize("end", ["kill", "hang"])
def test__balancer_is_lost__calls_follow_with_their_slots__and_return(make_field, start_node, end):
    field = make_field(workers=1, balancers=2, is_stock=True, **QUEUE)
    (worker,), (first, second) = field.workers, sorted(field.balancers, key=lambda each: str(each.port))
    node = start_node(sorted(field.addresses, reverse=True))
    node.send("hold")
    wait_until(lambda: worker.requests, what="the first call")
    for request in ("background", "b"):
        node.send(request)
    expect_waiting(first, 2)
    field.balancers.remove(first)
    getattr(first, end)()
    expect_waiting(second, 2)
    first.kill()
    expect_waiting(field.start_balancer(port=first.port, service=QUEUE), 2)
    assert worker.requests == [b"hold"]
    worker.held.set_result(None)
    assert [node.read() for _ in range(3)] == [f"{worker.port}:{each}" for each in ("hold", "b", "background")]
    node.process.stdin.close()
    assert node.process.wait(20) == 0


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__blocked_loop__loses_its_slot_to_another_client__and_asks_again(make_field, start_node, connect):
    field = make_field(workers=1, is_stock=True, **QUEUE)
    (worker,), (balancer,) = field.workers, field.balancers
    node, other = start_node(field.addresses), connect(field.addresses)
    held = other.start(b"hold")
    wait_until(lambda: worker.requests, what="the other client's call")
    node.send("late")
    expect_waiting(balancer, 1)
    node.send("block", 4000)
    prompt = other.start(b"prompt")
    expect_waiting(balancer, 2)
    worker.held.set_result(None)
    assert (held.result(), prompt.result()) == (worker.answer("hold"), worker.answer("prompt"))
    assert node.read() == f"{worker.port}:late"
    assert worker.requests == [b"hold", b"prompt", b"late"]


def test__outcomes__eject_a_failing_member__but_the_callers_errors_do_not(make_field, start_node):
    field = make_field(workers=3, is_stock=True, **QUEUE)
    node, (_, strict, broken) = start_node(field.addresses), field.workers
    strict.fails_with, broken.fails_with = grpc.StatusCode.NOT_FOUND, grpc.StatusCode.INTERNAL
    with grpc.insecure_channel(field.addresses[0]) as channel:

        def list_ejected():
            assert node.call().endswith((":a", "broken"))
            answer = ServiceDiscoveryGrpcStub(channel).PollService(PollServiceRequest(service_name="Worker"))
            return [each.port for each in answer.members if each.HasField("share")]

        assert wait_until(list_ejected, what="an ejection") == [broken.port]
    field.balancers.pop().kill()
    assert node.call(ms=500).startswith("4 DEADLINE_EXCEEDED: no slot: the balancer 127.0.0.1:")


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__close__ends_the_calls_that_wait__and_keeps_the_slots_of_those_that_run(make_field, start_node, connect):
    field = make_field(workers=1, is_stock=True, **QUEUE)
    (worker,), node = field.workers, start_node(field.addresses)
    node.send("hold")
    wait_until(lambda: worker.requests, what="the first call")
    node.send("a")
    expect_waiting(field.balancers[0], 1)
    node.process.stdin.close()
    assert node.read() == "1 CANCELLED: the pool is closed"
    assert connect(field.addresses).try_call(timeout=0.5) is None
    worker.held.set_result(None)
    assert (node.read(), node.process.wait(20)) == (f"{worker.port}:hold", 0)


def test__balancer_that_is_cut_off__is_left_until_it_is_back(make_field, start_node):
    field = make_field(workers=3, balancers=2, is_stock=True, **QUEUE)
    first, second = sorted(field.balancers, key=lambda each: str(each.port))
    field.cut_off(first)
    node = start_node(field.addresses)
    for _ in range(4):
        node.send("hold")
    wait_until(lambda: all(each.requests for each in field.workers), what="a call at each worker")
    expect_waiting(second, 1)
    field.offer()
    expect_waiting(first, 1)


def test__queue_moves__the_client_follows__and_needs_the_first_balancer_no_more(make_field, start_node):
    field = make_field(workers=1, balancers=0, is_stock=True)
    field.start_cluster(2, service=QUEUE)
    (worker,), (first, second), node = field.workers, field.balancers, start_node(field.addresses)
    node.send("hold")
    wait_until(lambda: worker.requests, what="the first call")
    node.send("b")
    expect_waiting(first, 1)
    field.move_queue(1)
    wait_until(lambda: second.count_callers("via") == 0 < second.waiting, what="a stream without a relay")
    assert worker.requests == [b"hold"]


def test__timeout__ends_the_call_for_its_caller__and_the_slot_stays_taken(make_field, start_node):
    field = make_field(workers=1, is_stock=True, **QUEUE)
    (worker,), node = field.workers, start_node(field.addresses)
    node.call()
    assert "Deadline exceeded" in node.call("hold", 500)
    assert "no member was free" in node.call("early", 500)
    worker.held.set_result(None)
    assert (node.call(), worker.requests) == (f"{worker.port}:a", [b"a", b"hold", b"a"])


@pytest.mark.parametrize(("request_text", "runs"), [("order", 1), ("idempotent", 2)])
def test__call_that_a_server_has_begun__is_repeated_only_if_declared(make_field, start_node, request_text, runs):
    field = make_field(workers=1, is_stock=True, **QUEUE)
    field.workers[0].refuses = True
    assert "refused" in start_node(field.addresses).call(request_text)
    assert len(field.workers[0].requests) == runs
