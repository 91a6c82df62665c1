"""Calls of either kind of channel to a service with a queue, with real balancers and servers."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from types import SimpleNamespace

import grpc
import pytest
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.client import BACKGROUND, QueueError, aio, queue_link, ticket
from quaestor_actors.client.waiting import Wait, block
from quaestor_actors.core.balancing.pool import GATHERING_S
from quaestor_actors.core.balancing.timing import CLIENT_SILENCE_S, TICK_S
from quaestor_actors.rpc.load_reporting_pb2_grpc import add_LoadReportingGrpcServicer_to_server
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest, SlotRequest
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub
from quaestor_actors.worker import CountRequests, LoadReporter, ServiceLoad
from quaestor_actors.worker.load import get_gate

DEADLINE_S = 20.0


@pytest.fixture
def make_pool(make_field):
    return lambda **counts: make_field(is_stock=True, has_queue=True, **counts)


def count_requests(field):
    return sum(len(worker.requests) for worker in field.workers)


def presume_gates(channel):
    for member in channel.channel.router.watch.picker.members:
        member.has_gate = True


def fill(field, channel):
    """Give each worker a call that stays open."""
    calls = [channel.start(b"hold") for _ in field.workers]
    wait_until(lambda: all(b"hold" in worker.requests for worker in field.workers), what="a call at each worker")
    return calls


def expect_waiting(balancer, count):
    wait_until(lambda: balancer.waiting == count, what=f"{count} waiting calls")


def test__calls_of_two_clients__wait_for_the_first_free_member_in_their_order(make_pool, connect):
    field = make_pool(workers=2)
    channels, calls = [connect(field.addresses) for _ in range(2)], []
    _held = fill(field, channels[0])
    for number in range(4):
        calls.append(channels[number % 2].start(b"%d" % number))
        expect_waiting(field.balancers[0], number + 1)
    free = field.workers[1]
    free.held.set_result(None)
    assert [call.result() for call in calls] == [free.answer(str(number)) for number in range(4)]
    assert free.requests == [b"hold", b"0", b"1", b"2", b"3"]


def test__calls_of_one_moment__keep_their_order(make_pool, connect):
    field, requests = make_pool(workers=1), [b"%d" % number for number in range(50)]
    channel = connect(field.addresses)
    _held, calls = fill(field, connect(field.addresses)), [channel.start(b"first")]
    expect_waiting(field.balancers[0], 1)
    calls += map(channel.start, requests)
    expect_waiting(field.balancers[0], len(calls))
    field.workers[0].held.set_result(None)
    assert all(each.result() for each in calls)
    assert field.workers[0].requests == [b"hold", b"first", *requests]


def test__background_calls__of_a_channel_or_singly__wait_for_all_others(make_pool, connect):
    field = make_pool(workers=1)
    bulk, front, calls = connect(field.addresses, background=True), connect(field.addresses), []
    _held = fill(field, bulk)
    for channel, request, metadata in [
        (bulk, b"bulk", ()),
        (front, b"marked", [BACKGROUND]),
        (front, b"plain", ()),
        (bulk, b"unmarked", [(BACKGROUND[0], "0")]),
    ]:
        calls.append(channel.start(request, metadata=metadata))
        expect_waiting(field.balancers[0], len(calls))
    field.workers[0].held.set_result(None)
    assert all(each.result() for each in calls)
    assert field.workers[0].requests == [b"hold", b"plain", b"unmarked", b"bulk", b"marked"]


@pytest.mark.long
def test__call__has_its_request_id_and_its_size_in_the_queue(make_pool, connect):
    field = make_pool(workers=0)
    channel = connect(field.addresses)
    calls = [channel.start(b"four", metadata=[("x-request-id", each)]) for each in ("order-1", "order-2")]
    expect_waiting(field.balancers[0], 2)
    assert field.balancers[0].count_calls("order-1", size=4) == 1
    for call in calls:
        call.cancel()


def test__call_that_waits__can_be_cancelled__ends_at_its_deadline__or_goes_to_a_new_member(make_pool, connect):
    field = make_pool(workers=0)
    channel = connect(field.addresses)
    cancelled, patient = channel.start(b"a"), channel.start(b"b")
    expect_waiting(field.balancers[0], 2)
    cancelled.cancel()
    with pytest.raises(QueueError, match="queue of 'Worker': no healthy member") as caught:
        channel.call(timeout=0.2)
    assert caught.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    expect_waiting(field.balancers[0], 1)
    worker = field.start_worker(is_stock=True)
    field.offer()
    assert (patient.result(), worker.requests) == (worker.answer("b"), [b"b"])


@pytest.mark.long
def test__call_that_runs_for_long__keeps_its_slot(make_pool, connect):
    field = make_pool(workers=1)
    (held,) = fill(field, connect(field.addresses))
    with pytest.raises(QueueError, match="no member was free"):
        connect(field.addresses).call(timeout=CLIENT_SILENCE_S + 1)
    field.workers[0].held.set_result(None)
    assert (held.result(), count_requests(field)) == (field.workers[0].answer("hold"), 1)


@pytest.mark.long
def test__call_that_has_reached_its_deadline__keeps_its_slot_while_its_member_reports_it(make_pool, connect):
    field = make_pool(workers=0)
    workers = [field.start_worker(capacity=1) for _ in range(2)]
    field.offer()
    channel = connect(field.addresses)
    # The balancer ends such calls itself at its next tick. Of two half a tick apart, the client reports one first.
    late = [channel.start(b"hold", timeout=timeout_s) for timeout_s in (2.5, 2.5 + TICK_S / 2)]
    wait_until(lambda: count_requests(field) == 2, what="a call at each worker")
    for worker in workers:
        worker.foreign_requests = 1
    waiting = channel.start(b"next")
    assert {call.exception().code() for call in late} == {grpc.StatusCode.DEADLINE_EXCEEDED}
    with pytest.raises(QueueError, match="no member was free"):
        channel.call(timeout=0.5)
    assert count_requests(field) == 2
    workers[0].foreign_requests = 0
    assert waiting.result() == workers[0].answer("next")


@pytest.mark.parametrize("end", ["kill", pytest.param("hang", marks=pytest.mark.long)])
def test__clients_meet_at_one_balancer__and_follow_with_their_slots_and_places_when_it_is_lost(make_pool, connect, end):
    field = make_pool(workers=2, balancers=2)
    first, second = sorted(field.balancers, key=lambda each: str(each.port))
    # A new queue waits only a moment for the holder of the slots. So the holder is connected there, and leaves first.
    holder = connect(sorted(field.addresses, reverse=True), timeout_s=1)
    other = connect(sorted(field.addresses), timeout_s=4)
    _held = fill(field, holder)
    calls = [other.start(b"early") for _ in range(2)]
    expect_waiting(first, 2)
    # A call's age reaches the next balancer only to within the time that its client needs to connect.
    time.sleep(1)
    calls += [holder.start(b"late") for _ in range(2)]
    expect_waiting(first, 4)
    getattr(first, end)()
    expect_waiting(second, 4)
    assert count_requests(field) == 2
    free = field.workers[0]
    free.held.set_result(None)
    assert [field.port_of(call.result()) for call in calls] == [free.port] * 4
    assert free.requests == [b"hold", b"early", b"early", b"late", b"late"]


@pytest.mark.long
def test__no_balancer_answers__calls_wait_for_it__because_a_member_may_have_unknown_calls(make_pool, connect):
    field = make_pool(workers=2)
    channel, port = connect(field.addresses), field.balancers[0].port
    held = fill(field, channel)
    waiting = channel.start(b"a", timeout=None)
    expect_waiting(field.balancers[0], 1)
    field.balancers.pop().kill()
    free = field.workers[1]
    free.held.set_result(None)
    with pytest.raises(QueueError, match="no member was known to be free"):
        channel.call(timeout=1)
    field.start_balancer(port=port, service={"has_queue": True, "request_capacity": 1})
    assert waiting.result(DEADLINE_S) == free.answer("a")
    field.workers[0].held.set_result(None)
    assert all(each.result() for each in held)


@pytest.mark.long
def test__first_balancer_returns__clients_meet_there_again(make_pool, connect):
    field = make_pool(workers=1, balancers=2)
    first, second = sorted(field.balancers, key=lambda each: str(each.port))
    channel = connect(field.addresses)
    field.balancers.remove(first)
    first.kill()
    _calls = [*fill(field, channel), channel.start(b"a")]
    expect_waiting(second, 1)
    expect_waiting(field.start_balancer(port=first.port, service={"has_queue": True, "request_capacity": 1}), 1)
    expect_waiting(second, 0)


@pytest.mark.long
def test__balancers_of_a_cluster__send_all_clients_to_the_first(make_pool, connect):
    field = make_pool(workers=1)
    service = {"has_queue": True, "request_capacity": 1}
    field.start_balancer(service=service, queue_balancers=field.addresses)
    channel = connect(field.addresses[1:])
    _calls = [*fill(field, channel), channel.start(b"a")]
    expect_waiting(field.balancers[0], 1)


@pytest.mark.long
def test__full_member__gets_a_call_when_the_queue_is_turned_off(make_pool, connect):
    field = make_pool(workers=1)
    channel, port = connect(field.addresses), field.balancers[0].port
    _held = fill(field, channel)
    waiting = channel.start(b"a", timeout=1e6)
    expect_waiting(field.balancers[0], 1)
    field.balancers.pop().kill()
    field.start_balancer(port=port)
    assert waiting.result(DEADLINE_S) == field.workers[0].answer("a")


@pytest.mark.long
@pytest.mark.parametrize("kind", ["unary_stream", "stream_stream"])
def test__asyncio_stream_that_its_caller_drops__frees_its_slot(make_pool, kind):
    field = make_pool(workers=1)

    async def call():
        async with (
            aio.Balancers(field.addresses, timeout_s=DEADLINE_S) as balancers,
            aio.balanced_channel("Worker", balancers) as channel,
        ):
            method = getattr(channel, kind)(f"/Echo/{kind.title().replace('_', '')}")
            async for _ in method(b"a" if kind == "unary_stream" else iter([b"a", b"b"])):
                break
            return await channel.unary_unary("/Echo/UnaryUnary")(b"c", timeout=DEADLINE_S)

    assert asyncio.run(call()) == field.workers[0].answer("c")


@pytest.mark.parametrize("is_complete", [False, True])
def test__asyncio_upload_that_its_caller_drops__frees_its_slot__unless_all_is_written(make_pool, is_complete):
    field = make_pool(workers=1, cancels_on_disconnect=True)
    (worker,) = field.workers

    async def call():
        async with (
            aio.Balancers(field.addresses, timeout_s=DEADLINE_S) as balancers,
            aio.balanced_channel("Worker", balancers) as channel,
        ):
            upload = channel.stream_unary("/Echo/StreamUnary")()
            await upload.write(b"hold")
            assert await asyncio.to_thread(worker.is_called.wait, DEADLINE_S)
            if is_complete:
                await upload.done_writing()
            del upload
            following = channel.unary_unary("/Echo/UnaryUnary")(b"a", timeout=DEADLINE_S)
            if is_complete:
                await asyncio.to_thread(expect_waiting, field.balancers[0], 1)
                assert not worker.cancelled.is_set()
                worker.held.set_result(None)
            return await following

    assert asyncio.run(call()) == worker.answer("a")


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__callback_that_makes_a_call__keeps_no_other_call_from_freeing_its_slot(make_pool, connect):
    field, ports = make_pool(workers=1), SimpleQueue()
    channel = connect(field.addresses)
    for call in (*fill(field, channel), channel.start(b"a"), channel.start(b"b")):
        call.add_done_callback(lambda _: ports.put(channel.try_call()))
    field.workers[0].held.set_result(None)
    assert [ports.get(timeout=2 * DEADLINE_S) for _ in range(3)] == [field.workers[0].port] * 3


HOLDING_CLIENT = """
import asyncio, sys
from quaestor_actors.client.aio import Balancers, balanced_channel
async def main():
    call = balanced_channel("Worker", Balancers(sys.argv[1:])).unary_unary("/Echo/UnaryUnary")(b"hold")
    await asyncio.to_thread(sys.stdin.readline)
    sys.stdin.readline()
asyncio.run(main())
"""


@pytest.mark.long
@pytest.mark.parametrize("connect", ["sync"], indirect=True)
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP, None], ids=["dies", "stops", "blocks its loop"])
def test__slot_of_a_client_that_dies_or_hangs__returns(make_pool, connect, number):
    field = make_pool(workers=1, cancels_on_disconnect=True)
    with subprocess.Popen([sys.executable, "-c", HOLDING_CLIENT, *field.addresses], stdin=subprocess.PIPE) as other:
        try:
            wait_until(lambda: count_requests(field), what="the other client's call")
            call = connect(field.addresses).start(b"a")
            expect_waiting(field.balancers[0], 1)
            if number is None:
                other.stdin.write(b"\n")
                other.stdin.flush()
            else:
                other.send_signal(number)
            assert call.result() == field.workers[0].answer("a")
        finally:
            other.kill()


@pytest.mark.long
@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__any_grpc_client__takes_slots__and_is_refused_beyond_the_bound(make_pool, connect):
    field, requests = make_pool(workers=1, max_waiting_calls=3), SimpleQueue()
    with grpc.insecure_channel(field.addresses[0]) as channel:
        take_slots = ServiceDiscoveryGrpcStub(channel).TakeSlots
        with pytest.raises(grpc.RpcError, match=r"(?s)FAILED_PRECONDITION.*'Other' has no queue"):
            next(take_slots(iter([SlotRequest(service_name="Other")]), timeout=DEADLINE_S))
        with pytest.raises(grpc.RpcError, match="INVALID_ARGUMENT"):
            list(
                channel.stream_stream("/Quaestor.ServiceDiscovery.ServiceDiscoveryGrpc/TakeSlots")(
                    iter([SlotRequest(service_name="Worker").SerializeToString(), b"\xff"]), timeout=DEADLINE_S
                )
            )
        stream, is_over = take_slots(iter(requests.get, None), timeout=3 * DEADLINE_S), threading.Event()

        def ping():
            while not is_over.wait(0.5):
                requests.put(SlotRequest())

        answers = (each for each in stream if each.call)
        for number in range(1, 6):
            requests.put(SlotRequest(service_name="Worker", call=number))
        threading.Thread(target=ping).start()
        try:
            assert next(answers).address.endswith(f":{field.workers[0].port}")
            assert next(answers).refusal == "3 calls wait already"
            other = connect(field.addresses)
            calls = [other.start(b"a") for _ in range(3)]
            expect_waiting(field.balancers[0], 6)
            with pytest.raises(QueueError, match="3 calls wait already") as caught:
                other.call()
            assert caught.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            assert [each.cancel() for each in calls] == [True] * 3
            expect_waiting(field.balancers[0], 3)
            requests.put(SlotRequest(call=1, end=SlotRequest.ANSWERED))
            assert next(answers).call == 2
        finally:
            is_over.set()
            requests.put(None)
        assert list(answers) == []
    expect_waiting(field.balancers[0], 0)


def test__calls_from_another_balancer__stand_in_the_queue_by_how_long_they_have_waited(make_pool):
    field, requests = make_pool(workers=1), SimpleQueue()
    with grpc.insecure_channel(field.addresses[0]) as channel:
        for number, waited_s in [(1, 0), (2, 100), (3, 300), (4, 200)]:
            requests.put(SlotRequest(service_name="Worker", call=number, waited_ms=1000 * waited_s))
        answers, order = ServiceDiscoveryGrpcStub(channel).TakeSlots(iter(requests.get, None), timeout=DEADLINE_S), []
        for _ in range(4):
            order.append(next(answers).call)
            requests.put(SlotRequest(call=order[-1], end=SlotRequest.ANSWERED))
        requests.put(None)
    assert order == [1, 3, 4, 2]


@pytest.mark.long
def test__first_client_from_another_balancer__waits_a_moment_for_the_others(make_pool):
    field, requests = make_pool(workers=1), SimpleQueue()
    with grpc.insecure_channel(field.addresses[0]) as channel:
        began = time.monotonic()
        requests.put(SlotRequest(service_name="Worker", is_resumed=True, call=1))
        assert next(ServiceDiscoveryGrpcStub(channel).TakeSlots(iter(requests.get, None), timeout=DEADLINE_S)).address
        requests.put(None)
        assert time.monotonic() >= began + GATHERING_S


@pytest.mark.long
@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__balancer_is_late__a_client_keeps_its_backlog_to_itself(make_pool, connect, monkeypatch):
    monkeypatch.setattr(ticket, "PATIENCE_S", 0.1)
    monkeypatch.setattr(queue_link, "OUTAGE_S", 0.1)
    field = make_pool(workers=2)
    channel = connect(field.addresses, timeout_s=1)
    wait_until(channel.try_call, what="a first answer")
    field.balancers[0].hang()
    presume_gates(channel)
    _held = [channel.start(b"hold") for _ in range(10)]
    wait_until(lambda: all(b"hold" in each.requests for each in field.workers), what="a call at each worker")
    with pytest.raises(QueueError, match="no balancer has answered"):
        channel.call(timeout=1)
    assert [each.requests.count(b"hold") for each in field.workers] == [1, 1]


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__futures_that_wait__take_no_thread_each__and_all_end(make_pool, connect):
    field = make_pool(workers=1)
    channel = connect(field.addresses)
    _held, threads = fill(field, channel), threading.active_count()
    calls = [channel.start(b"a", timeout=None) for _ in range(100)]
    expect_waiting(field.balancers[0], len(calls))
    assert threading.active_count() < threads + 10
    field.workers[0].held.set_result(None)
    assert {each.result(DEADLINE_S) for each in calls} == {field.workers[0].answer("a")}


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
@pytest.mark.parametrize("closed", ["channel", pytest.param("balancers", marks=pytest.mark.long)])
def test__calls_that_wait__end_as_cancelled_at_a_close(make_pool, connect, closed):
    field = make_pool(workers=0)
    channel = connect(field.addresses)
    with ThreadPoolExecutor(1) as thread:
        calls = channel.start(b"a", timeout=None), thread.submit(channel.call, timeout=2 * DEADLINE_S)
        expect_waiting(field.balancers[0], 2)
        getattr(channel, closed).close()
        assert [each.exception(DEADLINE_S).code() for each in calls] == [grpc.StatusCode.CANCELLED] * 2
    expect_waiting(field.balancers[0], 0)


@pytest.mark.long
@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__client_with_wrong_tls__is_told_so__and_delays_no_other(make_pool, connect):
    field = make_pool(workers=2)
    healthy, wrong = connect(field.addresses), connect(field.addresses, credentials=grpc.ssl_channel_credentials())
    _held = healthy.start(b"hold")
    wait_until(lambda: count_requests(field), what="a call at one worker")
    calls = [wrong.start(b"a", timeout=3) for _ in range(20)]
    assert len({healthy.call() for _ in range(20)}) == 1
    assert [each for each in calls if "connect" not in each.exception().details()] == []


@pytest.mark.long
@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__call_in_a_forked_process__names_the_fork(make_pool, connect, monkeypatch):
    channel = connect(make_pool(workers=1).addresses)
    channel.call()
    monkeypatch.setattr(queue_link, "os", SimpleNamespace(getpid=lambda: -1))
    with pytest.raises(grpc.RpcError, match="was forked"):
        channel.call()


@pytest.mark.long
@pytest.mark.parametrize("connect", ["sync"], indirect=True)
@pytest.mark.parametrize("knows_grpc", [True, False])
def test__failures_that_only_the_queue_hears_of__eject_a_member(make_pool, connect, knows_grpc):
    field = make_pool(workers=0, balancers=0)
    good, bad = (field.start_worker(is_stock=True) for _ in range(2))
    field.start_balancer(service={"has_queue": True, "request_capacity": 1}, knows_grpc=knows_grpc)
    channel, bad.fails_with = connect(field.addresses), grpc.StatusCode.INTERNAL
    with grpc.insecure_channel(field.addresses[0]) as plain:

        def is_ejected():
            assert channel.try_call() in {good.port, None}
            answer = ServiceDiscoveryGrpcStub(plain).PollService(PollServiceRequest(service_name="Worker"))
            return [each.port for each in answer.members if each.HasField("share")] == [bad.port]

        wait_until(is_ejected, what="the ejection")


@pytest.mark.timeout(DEADLINE_S)
def test__wait_whose_time_is_up_before_it_has_begun__ends():
    began = time.monotonic()
    for seconds in (1e-7, 1e-6) * 1000:
        block(Wait(seconds))
    block(Wait(DEADLINE_S, lambda wake: [wake(), wake()]))
    assert time.monotonic() < began + DEADLINE_S


@pytest.mark.long
def test__member_that_starts_while_no_balancer_answers__learns_of_its_queue_before_the_first_call(make_field, connect):
    field, load, port = make_field(workers=0, has_queue=True), ServiceLoad(), free_port()
    first, channel = field.start_worker(port), connect(field.addresses, timeout_s=1)
    field.offer()
    channel.call(timeout=None)
    field.balancers.pop().kill()
    presume_gates(channel)
    field.stop_worker(first)
    handler = grpc.unary_unary_rpc_method_handler(lambda *_: b"%d" % len(get_gate(load)._running))
    server = grpc.server(ThreadPoolExecutor(2), interceptors=[CountRequests(load)])
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Echo", {"UnaryUnary": handler})])
    add_LoadReportingGrpcServicer_to_server(LoadReporter({"Worker": load}), server)
    server.add_insecure_port(f"127.0.0.1:{port}")
    server.start()
    try:
        assert channel.call() == 1, "the call has passed no gate"
    finally:
        server.stop(None).wait()
