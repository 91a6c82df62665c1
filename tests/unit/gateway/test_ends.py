"""How a call ends at a member that still loads, works too long, or has lost its caller."""

import http.client
import json

import pytest
from support.grpc_servers import registration
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.core.balancing import supervisors
from quaestor_actors.core.offer_question import IsSuccessorOfferedQuery


@pytest.mark.long
def test__quiet_stream__is_closed_when_its_caller_leaves(make_pool):
    pool = make_pool()
    caller = pool.send("GET /quiet")
    assert caller.read_head().readline() == b"data: hello\n"
    caller.close()
    wait_until(lambda: pool.members[0].ended, PATIENCE_S / 2, "the end of the stream")
    pool.expect_results(cancelled=1)


@pytest.mark.long
@pytest.mark.parametrize("cancels", [False, True])
def test__caller_that_leaves_at_the_last_event_of_a_stream__is_answered(make_pool, cancels):
    pool = make_pool(cancels_on_disconnect=cancels)
    caller = pool.send("POST /done")
    assert caller.read_head().readline() == b"data: [DONE]\n"
    caller.close()
    pool.expect_results(answered=1)


@pytest.mark.long
@pytest.mark.parametrize(("status", "cancels", "result"), [(200, False, "answered"), (500, True, "failed")])
def test__caller_that_leaves_after_its_member_has_closed_the_connection__has_not_cancelled(
    make_pool, status, cancels, result
):
    pool = make_pool(cancels_on_disconnect=cancels)
    caller = pool.send(f"POST /bare/{status}")
    assert caller.read_head().status == status
    caller.close()
    pool.expect_results(**{result: 1})


@pytest.mark.long
def test__member_that_sends_only_heads__is_found_stuck__although_each_stream_is_closed(make_pool):
    pool = make_pool(max_call_s=2, cancels_on_disconnect=True)
    for count in range(1, 4):
        assert not pool.find_overruns(max_call_s=2)
        (caller := pool.send("POST /stuck")).read_head()
        caller.close()
        pool.expect_results(expired_running=count)
    assert pool.find_overruns(max_call_s=2)


@pytest.mark.long
def test__hang_up__reaches_the_member__whose_slot_stays_taken_until_it_stops(make_pool):
    pool = make_pool(cancels_on_disconnect=True)
    (member,), caller = pool.members, pool.send("POST /watching")
    wait_until(lambda: member.requests, what="the request")
    caller.close()
    wait_until(lambda: member.ended, PATIENCE_S / 2, "the end of the work")
    pool.expect_results(cancelled=1)

    pool.fill()[0].close()
    assert pool.send("GET /", "Request-Timeout: 0.1").read().status == 504


@pytest.mark.long
@pytest.mark.parametrize(("line", "cancels"), [("POST /tokens", True), ("GET /quiet", False)])
def test__stream_that_still_sends__ends_before_the_pool_finds_an_overrun(make_pool, line, cancels):
    pool = make_pool(max_call_s=2, cancels_on_disconnect=cancels)
    caller = pool.send(line)
    wait_until(lambda: pool.members[0].requests, what="the request")

    def has_ended():
        assert not pool.find_overruns(max_call_s=2)
        return pool.running.balancer.report_services()[0]["slots"][0] == 0

    wait_until(has_ended, what="the free slot")
    pool.expect_results(expired_running=1)
    with pytest.raises((ConnectionError, http.client.IncompleteRead)):
        caller.read()


@pytest.mark.long
def test__member_that_nobody_ends__gets_504_from_the_gateway__but_only_after_the_pool_has_found_it(make_pool):
    pool = make_pool(2, max_call_s=0.5)
    silent, _stalled = pool.send("POST /hold"), pool.send("POST /quiet")
    wait_until(lambda: len(pool.find_overruns(max_call_s=0.5)) == 2, what="the overruns")
    assert silent.read().status == 504
    pool.expect_results(expired_running=2)


def test__loading_member__loses_no_request__and_holds_a_rollout_up(make_pool):
    pool, body = make_pool(loading_s=PATIENCE_S), bytes(300_000)
    (member,), address = pool.members, registration(pool.members[0].port).location.address
    assert pool.send("GET /").read().status == 200, "which says nothing about its real work"
    caller, query = pool.send("POST /loading/503", body=body), {"service": "Worker", "replaced": ("old:1",)}

    def find_objection():
        return pool.running.balancer.find_objections([IsSuccessorOfferedQuery(address=address, **query)])[0]

    assert "still gets status 503" in wait_until(find_objection, what="the objection")
    assert pool.send("GET /").read().status == 200
    member.released.set()
    assert (caller.read().status, member.body_sizes[-1]) == (200, len(body))
    pool.expect_results(answered=3)
    assert not find_objection()
    assert [pool.send(f"{each} /status/503").read().status for each in ("POST", "PUT")] == [503] * 2, "it has loaded"


@pytest.mark.long
def test__member_that_says_503_for_longer_than_it_may_load__fails_the_request(make_pool):
    pool = make_pool(loading_s=0.001)
    assert pool.send("POST /loading/503").read().status == 503
    pool.expect_results(failed=1)


@pytest.mark.long
@pytest.mark.parametrize("status", [409, 503])
def test__member_that_has_taken_its_time__may_have_worked__so_the_request_is_not_repeated(make_pool, status):
    pool = make_pool(loading_s=PATIENCE_S)
    assert pool.send(f"POST /overworked/{status}").read().status == status
    assert len(pool.members[0].requests) == 1


@pytest.mark.long
def test__409__is_repeated_only_with_the_key__and_at_most_once(make_pool, pool):
    assert pool.send("POST /tidying").read().status == 409
    pool = make_pool(loading_s=1)
    wait_until(
        lambda: pool.send(f"POST /tidying/{len(pool.members[0].requests)}").read().status == 200, what="a repeat"
    )
    assert pool.send("POST /loading/409").read().status == 409
    assert pool.members[0].requests.count("/loading/409") <= 2


def test__members_that_cannot_start__give_an_early_error_with_the_cause(make_pool, monkeypatch):
    monkeypatch.setattr(supervisors, "FAILED_STARTS_WAIT_S", 0.1)
    pool, failure = make_pool(0), "Worker/1 cannot start: no weights"
    caller, page = pool.send("POST /", "Accept: application/json"), pool.send("POST /", "Origin: http://page")
    pool.expect_waiting(2)
    pool.ask(failure=failure, keeps_failing=True)
    answer = caller.read()
    assert answer.status == 503
    assert json.loads(answer.body)["error"]["message"] == f"no member can take the request: {failure}"
    assert page.read().body == b"no member can take the request: Worker/1 cannot start\n"


@pytest.mark.long
def test__members__are_left_alone__until_the_gateway_gets_no_connection(make_pool):
    pool = make_pool()
    (member,) = pool.members
    assert pool.send("GET /").read().status == 200
    assert member.connections == 2, "one check, and the request"
    member.close()
    _caller = pool.send("GET /")
    wait_until(lambda: not pool.running.balancer.report_services()[0]["members"], PATIENCE_S / 2, "the next check")
