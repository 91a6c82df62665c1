"""Which member gets a gateway's request, and when. e2e/pool/test_http.py has the gateway in a cluster."""

import json
import time
from pathlib import Path

import grpc
import pytest
from support.certificates import Authority
from testbed.waiting import wait_until

from quaestor_actors.client import Balancers
from quaestor_actors.core.location import ClientTls
from quaestor_actors.gateway.server import LAST_REQUESTS_S
from quaestor_actors.rpc.service_discovery_pb2 import PollServiceRequest
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub


def test__requests__get_the_first_free_member__and_one_that_leaves_loses_its_place(make_pool):
    pool = make_pool(2)
    _held, callers = pool.fill(), []
    for number in range(3):
        callers.append(pool.send(f"POST /{number}"))
        pool.expect_waiting(number + 1)
    callers.pop(1).close()
    pool.expect_waiting(2)
    free = pool.members[1]
    free.released.set()
    assert [each.read_echo()["port"] for each in callers] == [free.port] * 2
    assert free.requests == ["/hold", "/0", "/2"]
    pool.expect_results(answered=3, cancelled=1)


@pytest.mark.parametrize("is_chunked", [False, pytest.param(True, marks=pytest.mark.long)])
def test__shortest_first__small_body_passes_a_large_one__also_without_a_length(make_pool, is_chunked):
    pool = make_pool(service={"order": "shortestFirst"})

    def send(size):
        if not is_chunked:
            return pool.send("POST /sized", body=bytes(size))
        caller = pool.send("POST /sized", "Transfer-Encoding: chunked", "Content-Type: multipart/form-data")
        caller.socket.sendall(b"%x\r\n%b\r\n0\r\n\r\n" % (size, bytes(size)))
        return caller

    # From three calls of a size on, the queue overlooks one that a pause has made long.
    for size in (1, 300) * 3:
        send(size).read_echo()
    callers = pool.fill()
    for size in 300, 1:
        callers.append(send(size))
        pool.expect_waiting(len(callers) - 1)
    pool.members[0].released.set()
    for each in callers:
        each.read_echo()
    assert pool.members[0].body_sizes[-2:] == [1, 300]


@pytest.mark.long
def test__gateway__does_without_a_balancer__only_if_no_other_client_has_had_a_slot(make_pool):
    alone, shared = make_pool(), make_pool()
    with Balancers([shared.address]) as balancers:
        with balancers.slot("Worker", timeout=20):
            wait_until(lambda: not ask_service(shared).has_only_gateway, what="the news")
        shared.expect_results(answered=1)
    for pool, status in (alone, 200), (shared, 504):
        assert pool.send("GET /").read().status == 200
        pool.running.close()
        assert pool.send("GET /", "Request-Timeout: 1").read().status == status


def ask_service(pool):
    with grpc.insecure_channel(pool.address) as channel:
        return ServiceDiscoveryGrpcStub(channel).PollService(PollServiceRequest(service_name="Worker"), timeout=20)


def test__member_that_works_for_a_caller_that_has_left__gets_no_second_request(make_pool):
    pool = make_pool(max_wait_s=1)
    pool.fill()[0].close()
    answer = pool.send("GET /second").read()
    assert (answer.status, answer.body) == (504, b"no member has taken the request within maxWaitSeconds (1 s)\n")
    pool.members[0].released.set()
    pool.expect_results(cancelled=1, expired_waiting=1)
    assert pool.send("GET /third").read().status == 200
    assert pool.members[0].requests == ["/hold", "/third"]


def test__tokens__come_while_the_member_works__and_end_with_their_caller_by_cancel_on_disconnect(make_pool):
    pool = make_pool(cancels_on_disconnect=True)
    caller = pool.send("GET /tokens")
    answer = caller.read_head()
    assert [answer.readline() for _ in range(3)] == [b"token\n"] * 3
    caller.close()
    wait_until(lambda: "/tokens" in pool.members[0].ended, what="the end of the stream")
    assert pool.send("GET /").read().status == 200


@pytest.mark.parametrize("method", ["POST", "GET"])
def test__closed_stream__keeps_its_slot_until_the_member_is_done(make_pool, method):
    pool = make_pool(max_wait_s=1.5)
    caller = pool.send(f"{method} /deaf")
    assert caller.read_head().readline() == b"token\n"
    caller.close()
    assert pool.send("GET /second").read().status == 504
    assert not pool.ask(serving=(), closed=pool.addresses).awaited, "so a deploy need not wait for it"
    pool.members[0].released.set()
    pool.expect_results(cancelled=1, expired_waiting=1)
    assert (pool.ask().blocked, pool.send("GET /third").read().status) == ({}, 200)


@pytest.mark.long
def test__closed_stream_that_never_ends__is_cut__and_its_member_needs_a_new_process(make_pool):
    pool = make_pool(patience_s=1)
    assert pool.send("GET /").read().status == 200
    caller = pool.send("POST /tokens")
    assert caller.read_head().readline() == b"token\n"
    caller.close()
    following = pool.send("GET /next")
    pool.expect_results(answered=1, cancelled=1)
    pool.expect_waiting(1)
    pool.replace_blocked()
    assert following.read().status == 200


@pytest.mark.parametrize(("method", "size", "tries"), [("PUT", 9, 2), ("POST", 9, 1), ("PUT", 300_000, 1)])
def test__request_that_a_member_has_dropped__is_repeated_once__if_idempotent_and_small(pool, method, size, tries):
    target = f"/drop/{method}/{size}"
    assert pool.send(f"{method} {target}", body=bytes(size)).read().status == 502
    assert pool.members[0].requests.count(target) == tries


@pytest.mark.long
def test__request_that_has_run_for_longer_than_it_may_wait__may_wait_anew_for_its_retry(make_pool):
    pool = make_pool(max_wait_s=1)
    (member,), caller = pool.members, pool.send("GET /crash")
    wait_until(lambda: member.requests, what="the first try")
    assert pool.send("GET /later").read().status == 504, "so the first one's time to wait is over, too"
    member.released.set()
    assert (caller.read().status, member.requests) == (200, ["/crash"] * 2)


def test__stuck_request__is_not_repeated__even_if_idempotent(make_pool):
    pool = make_pool(service={"request_capacity": 2})
    (member,), caller = pool.members, pool.send("GET /crash")
    wait_until(lambda: member.requests, what="the first try")
    wait_until(lambda: pool.find_overruns(max_call_s=0.1), what="the overrun")
    assert pool.send("GET /next").read().status == 200, "so the gateway has heard of the overrun, too"
    member.released.set()
    answer = caller.read()
    assert (answer.status, answer.body) == (504, b"the request has run for longer than maxCallSeconds\n")
    assert member.requests == ["/crash", "/next"]


@pytest.mark.long
def test__request_that_no_member_has_received__goes_to_another(make_pool):
    pool = make_pool(2)
    gone, other = pool.members
    _held = pool.fill()
    caller = pool.send("POST /", body=bytes(300_000))
    pool.expect_waiting(1)
    gone.close()
    wait_until(lambda: gone.ended, what="the free slot")
    other.released.set()
    assert caller.read_echo()["port"] == other.port
    pool.expect_results(answered=3)


def test__5xx__reaches_the_caller_once__and_counts_against_the_member(make_pool):
    pool = make_pool()
    assert [pool.send(f"POST /status/{each}").read().status for each in (404, 500)] == [404, 500]
    pool.expect_results(answered=1, failed=1)
    assert (len(pool.members[0].requests), pool.ask().doubted) == (2, ())


@pytest.mark.parametrize(("method", "tries"), [("POST", 1), ("PUT", 2)])
def test__503__has_the_member_checked__and_is_repeated_once_if_the_method_allows_it(make_pool, method, tries):
    pool = make_pool()
    assert pool.send(f"{method} /status/503").read().status == 503
    pool.expect_results(failed=1)
    assert (len(pool.members[0].requests), pool.ask().doubted, pool.ask().doubted) == (tries, pool.addresses, ())


def test__each_address__has_its_own_line__and_background_work_comes_last(make_pool):
    pool = make_pool(service={"max_waiting_calls": 7})
    _held = pool.fill()
    requests = [("GET /background", "Quaestor-Background: 1"), *[("GET /bulk", "X-Forwarded-For: 10.0.0.1")] * 7]
    for number, request in enumerate(requests, 1):
        pool.send(*request)
        pool.expect_waiting(number)
    refused = pool.send(*requests[-1]).read()
    assert refused.status == 503
    pool.send("GET /single", source="127.0.0.2")
    pool.expect_waiting(9)
    pool.members[0].released.set()
    pool.expect_results(answered=10, refused=1)
    assert pool.members[0].requests == ["/hold", "/bulk", "/single", *["/bulk"] * 6, "/background"]


@pytest.mark.long
def test__stated_timeout__ends_the_wait__and_retry_after_follows_the_queue(make_pool):
    pool = make_pool(service={"max_waiting_calls": 3})
    _held, _patient = pool.fill(), [pool.send("GET /", f"Request-Timeout: {each}") for each in ("0", "soon")]
    answer = pool.send("GET /", "X-Stainless-Read-Timeout: 0.1", "Accept: application/json").read()
    message = "no member has taken the request within its own timeout (0.1 s)"
    error = {"message": message, "type": "server_error", "param": None, "code": "wait_timeout"}
    assert (answer.status, json.loads(answer.body)) == (504, {"error": error})
    pool.expect_waiting(2)
    pool.send("GET /")
    pool.expect_waiting(3)
    refused = pool.send("GET /").read()
    assert (refused.status, int(refused.headers["Retry-After"]) > 1) == (503, True)


@pytest.mark.long
def test__callers_that_leave__teach_the_queue__which_then_serves_the_call_that_can_still_succeed(make_pool):
    pool = make_pool()
    (member,), _held, leaving = pool.members, pool.fill(), [pool.send("GET /leaves") for _ in range(3)]
    pool.expect_waiting(3)
    time.sleep(1)
    _old = pool.send("GET /old")
    time.sleep(1)
    for each in leaving:
        each.close()
    pool.expect_waiting(1)
    _new = pool.send("GET /new")
    pool.expect_waiting(2)
    member.released.set()
    pool.expect_results(answered=3, cancelled=3)
    assert member.requests == ["/hold", "/new", "/old"]


@pytest.mark.long
def test__gateway_and_python__share_the_slots(make_pool):
    pool = make_pool()
    with Balancers([pool.address]) as balancers, balancers.slot("Worker"):
        caller = pool.send("GET /")
        pool.expect_waiting(1)
    assert caller.read().status == 200


@pytest.mark.long
def test__gateway_that_ends__answers_its_requests__and_its_successor_gets_the_new_ones(make_pool):
    pool = make_pool()
    old, (running,), waiting = pool.gateway, pool.fill(), pool.send("POST /waiting")
    pool.expect_waiting(1)
    pool.start_gateway(port=pool.port)
    old.terminate()
    later = [pool.send("POST /later") for _ in range(10)]
    time.sleep(LAST_REQUESTS_S + 1)  # In which the old one must not give up.
    pool.members[0].released.set()
    assert {each.read().status for each in (running, waiting, *later)} == {200}
    assert old.wait() == 0
    assert pool.send("GET /").read().status == 200


@pytest.mark.long
def test__gateway_that_ends_during_a_stream__answers_the_next_request_on_that_connection(make_pool):
    pool = make_pool()
    old, idle, caller = pool.gateway, pool.send("GET /"), pool.send("GET /tokens")
    idle.read()
    stream = caller.read_head()
    pool.start_gateway(port=pool.port)
    old.terminate()
    time.sleep(LAST_REQUESTS_S + 1)  # The stream must outlast the first wait for last requests.
    pool.members[0].released.set()
    stream.read()
    answer = caller.send("POST /next").read()
    assert (answer.status, answer.headers["Connection"]) == (200, "close")
    assert (idle.socket.recv(1), old.wait()) == (b"", 0)


@pytest.mark.long
def test__gateway_that_ends_without_a_successor__refuses_only_the_waiting_requests(make_pool):
    pool = make_pool()
    (running,), waiting = pool.fill(), pool.send("POST /waiting")
    pool.expect_waiting(1)
    pool.gateway.terminate()
    answer = waiting.read()
    assert (answer.status, answer.body) == (503, b"the gateway stops\n")
    pool.members[0].released.set()
    assert (running.read().status, pool.gateway.wait()) == (200, 0)


@pytest.mark.long
def test__gateway__follows_a_replaced_authority_of_its_balancer(make_pool, tmp_path):
    authority = Authority(tmp_path)
    certificate, key = authority.issue("127.0.0.1")
    stranger = Authority(tmp_path, file_name="trusted.pem")
    tls = ClientTls(ca_certificate_file=stranger.root_file)
    pool = make_pool(service={"balancer": {"certificate": certificate, "private_key_file": key}}, balancer_tls=tls)
    caller = pool.send("GET /")
    wait_until(lambda: "no balancer" in pool.log, what="the refusal")
    Path(stranger.root_file).write_bytes(authority.root_pem)
    assert caller.read().status == 200
