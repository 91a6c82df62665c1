"""The requests that are no calls, and the gateway's own health route."""

import json
import socket
import time
from types import SimpleNamespace

import pytest
from multidict import CIMultiDict
from support.grpc_servers import registration
from testbed.waiting import wait_until

from quaestor_actors.core.gateway import Sign, is_free_path
from quaestor_actors.gateway import cors
from quaestor_actors.gateway.front_door import CONNECT_TIMEOUT_S, GRACE_S
from quaestor_actors.gateway.server import STATUS_INTERVAL_S
from quaestor_actors.gateway.signs import Signs

PATHS = {"probe_paths": ("/health",), "free_paths": ("/v1/models", "/static/*", "POST /tokenize")}
ASKING = "Access-Control-Request-Method: POST", "Access-Control-Request-Headers: content-type"


def rest(pool):
    pool.running.register()

    def is_resting():
        pool.ask(serving=(), is_on_demand=True, resting=1)
        return pool.send("GET /health").read().headers["Quaestor-Pool"] == "resting"

    wait_until(is_resting, what="the rest")


def test__full_pool__answers_them__and_counts_none(make_pool):
    pool = make_pool(**PATHS)
    _held = pool.fill()
    for line in "GET /health", "HEAD /health", "GET /v1/models?all", "HEAD /static/a/b", "POST /tokenize":
        assert pool.send(line).read().status == 200
    assert pool.send("OPTIONS /work", "Origin: http://page", *ASKING).read_echo()["target"] == "/work"
    lines = "GET /health?deep", "POST /health", "POST /v1/models", "GET /tokenize", "OPTIONS /", "GET /static/../work"
    calls = [pool.send(each) for each in lines]
    pool.expect_waiting(len(calls))
    pool.members[0].released.set()
    pool.expect_results(answered=1 + len(calls))


@pytest.mark.parametrize("path", ["/v1/models/", "/v1", "/static", "/static/%2e%2e/work", "/static/a\\b"])
def test__other_path__is_not_free(path):
    assert not is_free_path("GET", path, PATHS["free_paths"])


def test__broken_connection__is_followed_by_one_repeat__and_only_if_the_method_allows_it(make_pool):
    pool = make_pool(3, free_paths=("/drop/get", "POST /drop"))
    for line, tries in ("POST /drop", 1), ("GET /drop/get", 2):
        assert pool.send(line, body=b"a").read().status == 502
        assert sum(each.requests.count(line.split()[1]) for each in pool.members) == tries


@pytest.mark.long
def test__member_without_a_free_thread__is_called_busy(make_pool):
    pool = make_pool(probe_paths=("/hold/health",))
    _held = pool.fill()
    answers = [pool.send("GET /hold/health").read() for _ in range(2)]
    assert {(each.status, each.body) for each in answers} == {(200, b'{"status": "busy"}\n')}
    assert pool.members[0].requests == ["/hold", "/hold/health"]
    pool.members[0].released.set()
    wait_until(lambda: "port" in pool.send("GET /hold/health").read_echo(), what="the member's own answer")


@pytest.mark.long
def test__member_that_is_silent_for_longer_than_any_call__is_not_called_busy(make_pool):
    pool = make_pool(probe_paths=("/hold/health",), free_paths=("/hold/free",), max_call_s=0.1)
    _held, free = pool.fill(), pool.send("GET /hold/free")
    assert pool.send("GET /hold/health").read().status == 200
    assert free.read().status == 504
    wait_until(lambda: pool.send("GET /hold/health").read().status == 503, what="the outage")


@pytest.mark.long
def test__resting_pool__is_not_dead__and_wakes_nobody__but_one_without_members_is(make_pool):
    pool = make_pool(**PATHS)
    listed = pool.send("GET /v1/models", "X-Key: secret").read_echo()
    rest(pool)
    assert pool.send("GET /v1/models", "X-Key: secret").read_echo() == listed
    assert pool.send("GET /v1/models", "X-Key: guess").read_echo() == {"status": "resting"}
    assert pool.send("POST /tokenize").read().status == 503
    assert pool.ask(serving=(), is_on_demand=True, resting=1).wanted == 0

    pool.ask(serving=())
    wait_until(lambda: pool.send("GET /health").read().status == 503, what="the outage")
    assert pool.send("OPTIONS /", "Origin: http://page", *ASKING).read().status == 204, "so that a page learns why"


def test__preflight_at_a_resting_pool__is_allowed__until_a_member_decides(make_pool):
    pool, origins = make_pool(**PATHS), ["Origin: http://good", "Origin: http://bad"]
    rest(pool)
    for origin in origins:
        answer = pool.send("OPTIONS /page", origin, *ASKING).read()
        assert (answer.status, answer.headers["Access-Control-Allow-Headers"]) == (204, "content-type")
    pool.running.register(registration(pool.members[0].port))
    answers = [pool.send("POST /page", each, "Content-Type: application/json").read() for each in origins]
    assert [each.status for each in answers] == [200, 403]
    assert pool.members[0].requests[-3:] == ["OPTIONS /page", "POST /page", "OPTIONS /page"]


@pytest.mark.parametrize(
    ("method", "cookie", "allowed", "is_allowed"),
    [
        ("POST", {}, {"Origin": "*", "Headers": "*"}, True),
        ("POST", {}, {"Origin": "http://page"}, False),
        ("PUT", {}, {"Origin": "http://page", "Headers": "X-Key"}, False),
        ("PUT", {}, {"Origin": "http://page", "Headers": "A, X-Key", "Methods": "GET, PUT"}, True),
        ("POST", {"Cookie": "a"}, {"Origin": "http://page", "Headers": "X-Key"}, False),
        ("POST", {"Cookie": "a"}, {"Origin": "*", "Headers": "X-Key", "Credentials": "true"}, False),
        ("POST", {"Cookie": "a"}, {"Origin": "http://page", "Headers": "X-Key", "Credentials": "true"}, True),
    ],
)
def test__members_answer_to_a_preflight__is_judged_as_by_a_browser(method, cookie, allowed, is_allowed):
    request = SimpleNamespace(method=method, headers=CIMultiDict(Origin="http://page", **cookie))
    answer = CIMultiDict({f"Access-Control-Allow-{name}": value for name, value in allowed.items()})
    assert cors.allows(answer, request, "x-key") == is_allowed


@pytest.mark.long
def test__health_route__passes_at_a_full_pool__and_fails_without_a_queue(make_pool):
    pool = make_pool()
    _held = pool.fill()
    assert pool.send("GET /_quaestor/health").read_echo() == {"status": "ok"}
    answer = pool.start_gateway(service="Other").send("GET /_quaestor/health").read()
    assert (answer.status, json.loads(answer.body)) == (503, {"status": "no_queue"})


@pytest.mark.long
@pytest.mark.parametrize(("own_host", "status"), [("localhost", "ok"), ("127.0.0.1", "cut_off")])
def test__health_route__fails_without_the_other_hosts__unless_this_one_has_a_member(make_pool, own_host, status):
    # With a full backlog, it is as silent as a lost host.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as other, socket.create_connection(other.getsockname()):
        pool = make_pool(service={"balancer": {"queue_balancers": ["{}:{}".format(*other.getsockname())]}})
        pool.start_gateway(balancer=f"{own_host}:{pool.running.port}")

        def ask():
            return json.loads(pool.send("GET /_quaestor/health").read().body)["status"]

        wait_until(lambda: ask() == "ok", what="the queue")
        time.sleep(GRACE_S + 2 * (STATUS_INTERVAL_S + CONNECT_TIMEOUT_S) if status == "ok" else 0)
        wait_until(lambda: ask() == status, what=status)


@pytest.mark.parametrize(
    ("target", "address", "signs"),
    [("/jobs/3f2a9c1b", "b", [Sign.SESSION]), ("/jobs/3f2a9c1b", "a", []), ("/accepted/77777777", "b", [])],
)
def test__id_that_only_its_own_member_knows__is_a_sign_of_sessions(target, address, signs):
    seen = Signs()
    seen.record_answer("POST", "/jobs", "a", SimpleNamespace(status=202, headers={}, beginning=b"accepted: 3f2a9c1b"))
    seen.record_answer("GET", target, address, SimpleNamespace(status=404))
    assert seen.list_recent() == signs
