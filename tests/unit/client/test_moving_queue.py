"""Real balancers that share a queue, and clients that come to the wrong one."""

import queue
import time

import grpc
import pytest
from support.certificates import Authority
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

QUEUE = {"has_queue": True, "request_capacity": 1}


def take_slot(channel):
    """Ask as the smallest client does, which knows one address. Return its outbox, and the responses."""
    requests = queue.SimpleQueue()
    requests.put(SlotRequest(service_name="Worker", call=1, client_name="small", sends_receipts=True))
    return requests, ServiceDiscoveryGrpcStub(channel).TakeSlots(iter(requests.get, None), timeout=PATIENCE_S)


def await_relay(channel, holder):
    """The relay begins when the balancer has checked its way to the holder."""

    def is_relayed():
        requests, responses = take_slot(channel)
        try:
            next(responses)
            return wait_until(lambda: holder.count_callers("small at 127.0.0.1"), 1, "the call") and (
                requests,
                responses,
            )
        except grpc.RpcError, TimeoutError:
            requests.put(None)
            return None

    return wait_until(is_relayed, what="a relayed stream")


def test__queue_moves__calls_keep_their_slots_and_places(make_field, connect):
    field = make_field(workers=1, balancers=0, is_stock=True)
    field.start_cluster(2, service=QUEUE)
    (worker,), (first, second) = field.workers, field.balancers
    clients = [connect([each]) for each in field.addresses]
    held = clients[0].start(b"hold")
    wait_until(lambda: worker.requests, what="the first call")
    calls = [each.start(b"early") for each in clients]
    wait_until(lambda: first.waiting == 2, what="the early calls in the queue")
    # A call's age reaches the next balancer only to within the time that its client needs to connect.
    time.sleep(1)
    calls += [each.start(b"late") for each in clients]
    wait_until(lambda: first.waiting == 4, what="the late calls in the queue")
    field.move_queue(1)
    wait_until(lambda: (second.waiting, second.count_callers("via")) == (4, 0), what="the calls at the new holder")
    assert (first.waiting, worker.requests) == (0, [b"hold"])
    worker.held.set_result(None)
    order = ["hold", "early", "early", "late", "late"]
    assert [each.result() for each in (held, *calls)] == [worker.answer(each) for each in order]
    assert worker.requests == [each.encode() for each in order]


@pytest.mark.parametrize("has_tls", [False, pytest.param(True, marks=pytest.mark.long)])
def test__client_of_another_balancer__is_relayed__until_the_queue_moves(make_field, tmp_path, has_tls):
    field, settings = make_field(workers=1, balancers=0, is_stock=True), {}
    if has_tls:
        authority = Authority(tmp_path)
        authority.issue("127.0.0.1", file_name="own")
        files = tmp_path / "root.pem", tmp_path / "own.key", tmp_path / "own.pem"
        settings = dict(zip(("ca_certificate_file", "private_key_file", "certificate"), map(str, files), strict=True))
        credentials = grpc.ssl_channel_credentials(*(each.read_bytes() for each in files))
    field.start_cluster(2, service=QUEUE, enforce_mutual_tls=has_tls, **settings)
    address = field.addresses[1]
    with grpc.secure_channel(address, credentials) if has_tls else grpc.insecure_channel(address) as channel:
        requests, responses = await_relay(channel, field.balancers[0])
        assert next(each.address for each in responses if each.call) == f"localhost:{field.workers[0].port}"
        field.move_queue(1)
        with pytest.raises(grpc.RpcError) as ended:
            list(responses)
        requests.put(None)
    assert ended.value.code() is grpc.StatusCode.UNAVAILABLE
    wait_until(lambda: not field.balancers[0].count_callers(""), what="the free slot")


def test__holder_is_gone__the_balancer_that_would_relay_serves_the_stream_itself(make_field):
    field = make_field(workers=1, balancers=0, is_stock=True)
    field.start_cluster(2, service=QUEUE)
    with grpc.insecure_channel(field.addresses[1]) as channel:
        await_relay(channel, field.balancers[0])[0].put(None)
        field.balancers[0].kill()
        requests, responses = take_slot(channel)
        assert next(each.address for each in responses if each.call)
        requests.put(None)
        list(responses)
