"""Stored requests at real gateways. core/test_stored_requests.py has the crashes between any two writes."""

import hashlib
import json
import os
import shutil
import stat
from pathlib import Path
from uuid import uuid4

import grpc
import pytest
from support.small_disks import small_disk, why_not
from testbed.waiting import PATIENCE_S, wait_until
from unit.gateway.stored_host import ASYNC, WAIT, provide_hosts  # noqa: F401 - a fixture

from quaestor_actors.adapters.records.drain_file import DrainRecord, write_drain_file
from quaestor_actors.gateway.store import name_files
from quaestor_actors.rpc.service_discovery_pb2 import AskGatewayRequest
from quaestor_actors.rpc.service_discovery_pb2_grpc import ServiceDiscoveryGrpcStub

SAMPLE = Path(__file__).parent / "stored_format_1"


def test__request__is_accepted__waits_in_its_place__and_is_answered_as_often_as_asked(make_host):
    host = make_host().start()
    running, body = host.hold(), os.urandom(700_000)
    accepted = host.ask("POST /status/418", "Prefer: return=minimal, Respond-Async", "Cookie: s3cret", body=body)
    first, second = accepted.headers["Location"], host.submit("POST /echo", "X-Request-ID: mine")
    assert (accepted.status, accepted.headers["Preference-Applied"]) == (202, "respond-async")
    shown = [host.show(each) for each in (running, first, second)]
    assert [(each["state"], each["place"]) for each in shown] == [("running", None), ("waiting", 1), ("waiting", 2)]
    assert host.refuse(f"GET {first}/response") == (409, "no_response_yet")
    (call,) = host.running.balancer.list_calls("Worker", call_id="mine", caller="")
    assert (call.state, call.method, call.is_stored) == ("waiting", "POST /echo", True)
    wait_until(lambda: host.count() == {"waiting": 2, "running": 1}, what="the counts")
    assert {stat.S_IMODE(each.stat().st_mode) for each in (host.directory, *host.directory.iterdir())} == {0o700, 0o600}

    watcher = host.send(f"GET {second}", WAIT)
    host.member.released.set()
    assert json.loads(watcher.read().body)["place"] != 2
    answers = [host.fetch(first) for _ in range(2)]
    seen = json.loads(answers[0].body)
    assert (answers[0].status, answers[1].body, seen["sha256"]) == (
        418,
        answers[0].body,
        hashlib.sha256(body).hexdigest(),
    )
    assert (seen["headers"]["Prefer"], seen["headers"]["Cookie"]) == ("return=minimal", "s3cret")
    done = host.show(first)
    assert (done["state"], done["status"], done["attempts"]) == ("done", 418, 1)
    assert done["accepted_at"] <= done["started_at"] <= done["ended_at"] < done["expires_at"]
    assert (host.fetch(second).headers["X-Request-ID"], host.list_parts(first)) == ("mine", [".answer", ".record"])
    host.expect_results(answered=3)

    assert (host.ask(f"DELETE {first}").status, host.list_parts(first)) == (204, [])
    assert host.refuse(f"GET {first}") == host.refuse(f"DELETE {first}") == (404, "request_not_found")
    assert host.refuse(f"POST {second}") == (405, "method_not_allowed")
    on_disk = b"".join(each.name.encode() + each.read_bytes() for each in host.directory.iterdir())
    assert not any(each[-32:] in host.log or each[-32:].encode() in on_disk for each in (first, second))
    assert len(host.member.requests) == 3


def test__answers__keep_their_headers_and_bytes__and_come_at_once_within_the_wait(make_host):
    host = make_host().start()
    raw = b"HTTP/1.1 201 Made\r\nSet-Cookie: a\r\nSet-Cookie: b\r\nX-Name: \xe4\r\n"
    raw += b"Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n"
    answer = host.ask("POST /raw", f"{ASYNC}, wait=30", body=raw)
    assert (answer.status, answer.reason, answer.body) == (201, "Made", b"x")
    assert (answer.headers.get_all("Set-Cookie"), answer.headers["X-Name"]) == (["a", "b"], "\xe4")
    wait_until(lambda: not any(host.directory.glob("*.*")), what="the end of an answer that nobody can ask for")

    chunked = host.send("POST /echo", ASYNC, "Transfer-Encoding: chunked")
    chunked.socket.sendall(b"2\r\nab\r\n0\r\n\r\n")
    assert json.loads(host.fetch(chunked.read().headers["Location"]).body)["headers"]["Content-Length"] == "2"
    large = host.submit("GET /zeros/3")
    assert host.fetch(large).body == bytes(3_000_000)
    assert host.ask(f"HEAD {large}/response").headers["Content-Length"] == "3000000"
    assert host.ask("POST /hold", f"{ASYNC}; a=b, wait=0.1").status == 202


def test__without_the_key__the_header_and_the_path_reach_the_member(pool):
    seen = pool.send("POST /_quaestor/requests/x", ASYNC).read_echo()
    assert (seen["target"], seen["headers"]["Prefer"]) == ("/_quaestor/requests/x", "respond-async")


@pytest.mark.parametrize("is_rolled_back", [True, False])
@pytest.mark.long
def test__gateway_without_the_key__finishes_the_accepted_requests__and_gives_no_location_to_a_member(
    make_host, is_rolled_back
):
    host = make_host()
    if is_rolled_back:
        port = host.start(is_async=False).port
        del host.port
    host.start().hold()
    accepted = host.submit("POST /waiting")
    wait_until(host.count, what="the counts")
    host.gateway.kill()
    host.gateway.wait()
    if is_rolled_back:
        host.port = port
    else:
        # As after a reboot.
        for each in (host.home / "run" / "agents").glob("stored-*"):
            each.unlink()
        host.start(is_async=False)
    host.member.released.set()
    host.replace_blocked()
    wait_until(lambda: host.fetch(accepted).status == 200, what="the answer")
    assert host.ask("POST /", ASYNC).status == 200
    for elsewhere in f"{accepted[:-48]}{'0' * 8}{accepted[-40:]}", f"{accepted[:-40]}{'0' * 40}":
        assert host.refuse(f"GET {elsewhere}") == (503, "store_away")
    shutil.rmtree(host.directory)
    wait_until(lambda: not host.count(), what="the end of the counts")


def test__deleted_request__never_runs__or_keeps_its_slot_and_leaves_no_answer(make_host):
    host = make_host().start()
    running, waiting, last = host.hold(), host.submit("POST /never"), host.submit("POST /last")
    assert [host.ask(f"DELETE {each}").status for each in (running, waiting)] == [204, 204]
    host.expect_waiting(1)
    assert host.member.requests == ["/hold/0"]
    host.member.released.set()
    assert (host.fetch(last).status, host.member.requests) == (200, ["/hold/0", "/last"])
    host.expect_results(cancelled=2, answered=1)
    wait_until(lambda: not host.list_parts(running), what="no file of the request")


@pytest.mark.long
def test__failures__are_those_of_an_ordinary_call(make_host):
    host = make_host().start(loading_s=60.0)
    loading = host.submit("POST /loading/503")
    wait_until(lambda: host.member.ended, what="the first try")
    host.member.released.set()
    assert (host.fetch(loading).status, host.show(loading)["attempts"]) == (200, len(host.member.requests))
    for line, status, attempts in ("POST /tidying", 200, 2), ("POST /status/503", 503, 1), ("PUT /status/503", 503, 2):
        location = host.submit(line)
        assert (host.fetch(location).status, host.show(location)["attempts"]) == (status, attempts)
    for method, attempts in ("POST", 1), ("PUT", 2):
        location = host.submit(f"{method} /drop")
        assert host.fetch(location).status == 502
        shown = host.show(location)
        assert (shown["state"], shown["error"]["code"], shown["attempts"]) == ("failed", "broken_answer", attempts)
        assert (host.list_parts(location), host.member.requests.count("/drop")) == ([".record"], 2 * attempts - 1)


@pytest.mark.long
def test__answer__keeps_its_trailers__and_is_no_answer_if_its_member_has_died(make_host):
    host, end = make_host().start(), b"1\r\na\r\n0\r\nX-Error: late\r\n\r\n"
    location = host.submit("POST /raw", body=b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + end)
    with host.send(f"GET {location}/response", WAIT, "Connection: close").socket.makefile("rb") as file:
        assert file.read().endswith(end)
    location = host.submit("POST /dying")
    assert (host.fetch(location).status, host.show(location)["state"]) == (502, "failed")


@pytest.mark.parametrize(("method", "state", "runs"), [("POST", "interrupted", 1), ("PUT", "done", 2)])
def test__killed_gateway__loses_no_request__and_repeats_only_a_safe_one(make_host, method, state, runs):
    host = make_host().start()
    done = host.submit("POST /done")
    body = host.fetch(done).body
    running, waiting = host.hold(method), [host.submit(f"POST /{each}") for each in "ab"]
    host.gateway.kill()
    host.gateway.wait()
    host.member.released.set()
    host.start()
    host.replace_blocked()
    assert [host.fetch(each).status for each in (*waiting, running)] == [200, 200, 502 if runs == 1 else 200]
    assert (host.show(running)["state"], host.show(running)["attempts"], host.fetch(done).body) == (state, runs, body)
    assert host.member.requests == ["/done", *["/hold/1"] * runs, "/a", "/b"]
    assert ".request" not in host.list_parts(running)
    host.expect_results(cancelled=1, answered=2 + runs)


def test__replaced_gateway__finishes_what_runs__and_its_successor_takes_the_rest_at_once(make_host):
    host = make_host(request_capacity=2).start()
    old, running = host.gateway, host.hold()
    host.start()
    # Each connection reaches either gateway.
    early = [host.submit(f"POST /{each}", f"Idempotency-Key: {each}", body=b"x") for each in range(4)]
    assert [host.submit(f"POST /{each}", f"Idempotency-Key: {each}", body=b"x") for each in range(4)] == early
    host.send("GET /hold")
    wait_until(lambda: "/hold" in host.member.requests, what="a full member")
    waiting = host.submit("POST /waiting")
    old.terminate()
    wait_until(lambda: not host.is_listening(old), what="the old gateway's end")
    assert (host.show(running)["state"], host.show(waiting)["state"]) == ("running", "waiting")
    host.member.released.set()
    assert [host.fetch(each).status for each in (running, waiting, *early)] == [200] * 6
    assert (old.wait(PATIENCE_S), len(host.member.requests)) == (0, 7)
    host.expect_results(answered=7)


def test__key__names_one_request_on_all_hosts__and_a_host_that_is_away_gets_503(make_host):
    one, other = make_host(), make_host()
    one.start(other_balancers=(other.address,))
    other.start(other_balancers=(one.address,))
    wait_until(lambda: any((other.home / "run/agents").glob("*.socket")), what="the other gateway")
    line, key = "POST /zeros/2", "Idempotency-Key: k"
    location = one.submit(line, key)
    assert one.submit(line, key) == other.submit(line, key) == location
    assert {each.refuse(line, ASYNC, key, body=b"other") for each in (one, other)} == {(422, "key_reused")}
    assert (other.fetch(location).body, other.member.requests) == (bytes(2_000_000), [])
    assert other.show(location) == one.show(location)
    # As after the host's address has changed.
    assert other.show(f"{location[:-40]}{'0' * 8}{location[-32:]}")["state"] == "done"

    one.gateway.kill()
    next((one.home / "run/agents").glob("*.socket")).unlink()
    assert other.refuse(f"GET {location}") == other.refuse(line, ASYNC, key) == (503, "host_away")
    other.kill()
    other.start(other_balancers=(one.address,))
    assert {other.refuse(line, ASYNC, each) for each in (key, "Idempotency-Key: new")} == {(503, "host_away")}
    assert other.fetch(other.submit("POST /without-key")).status == 200
    one.start()
    wait_until(lambda: other.ask(f"DELETE {location}").status == 204, what="the host's return")
    assert (other.refuse(f"GET {location}")[0], one.member.requests) == (404, ["/zeros/2"])

    question = json.dumps({"verb": "advance", "name": "x", "step": "delete"}).encode()
    with grpc.insecure_channel(one.address) as channel, pytest.raises(grpc.RpcError) as refused:
        ServiceDiscoveryGrpcStub(channel).AskGateway(AskGatewayRequest(service="Worker", question=question))
    assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT


def test__key__gives_its_location_only_to_the_same_caller__with_the_same_headers(make_host):
    host, key, unique = make_host().start(), "Idempotency-Key: 1", f"Idempotency-Key: {uuid4()}"
    location = host.ask("POST /", f"{ASYNC}, wait=30", key, "X-Tenant: a", "User-Agent: 1").headers["Quaestor-Location"]
    varying = "User-Agent: 2", "Traceparent: b", "X-Request-ID: c", "X-Stainless-Retry-Count: 1", "Accept-Encoding: br"
    assert host.submit("POST /", *varying, "x-tenant: a", key, "X-Forwarded-Host: 10.0.0.8:80") == location
    added = "Accept-Language: de", "X-Forwarded-For: 192.0.2.2", "X-Forwarded-Host: b.example", "Prefer: return=minimal"
    for others in ("X-Tenant: b",), (), *(("X-Tenant: a", each) for each in added):
        assert host.refuse("POST /", ASYNC, key, *others) == (422, "key_reused")
    assert host.refuse("POST /", ASYNC, key, "X-Tenant: a", source="127.0.0.2") == (422, "key_reused")
    assert (host.show(f"/base{location}")["state"], host.member.requests) == ("done", ["/"])

    def submit_form(boundary, *headers, **options):
        kind = f"Content-Type: multipart/form-data; boundary={boundary}"
        return host.ask("POST /", ASYNC, unique, kind, *headers, body=f"--{boundary}\r\nx".encode(), **options)

    assert submit_form("a").headers["Location"] == submit_form("b", source="127.0.0.2").headers["Location"]
    assert {submit_form("a", each).status for each in ("X-Tenant: b", "Forwarded: for=192.0.2.2;host=b")} == {422}


def test__key_of_0_6_0__matches_only_what_its_proof_covers(make_host):
    host, key = make_host().start(), f"Idempotency-Key: {uuid4()}"

    def repeat(*headers, **options):
        return host.ask("POST /", ASYNC, key, *headers, front="localhost", **options)

    location = repeat().headers["Location"]
    assert (host.fetch(location).status, repeat("X-Tenant: b").status) == (200, 422)
    host.kill()
    record = json.loads(host.locate(location, "record").read_text())
    proved = bytes.fromhex(record["input"]) + ascii([tuple(key.lower().split(": "))]).encode()
    host.locate(location, "record").write_text(json.dumps(record | {"proof": hashlib.sha256(proved).hexdigest()}))
    host.start()
    assert (repeat().headers["Location"], repeat("X-Tenant: b").status) == (location, 422)
    assert repeat(source="127.0.0.2").status == 422


@pytest.mark.long
def test__gateway_without_async__runs_no_key_that_a_store_may_have(make_host):
    one, other, key = make_host(), make_host(), "Idempotency-Key: k"
    # As the queue of several hosts does.
    code = "from quaestor_actors.gateway.stored_routes import StoredRequests\n"
    code += f"StoredRequests._list_others = lambda _: {[one.address]}"
    assert other.start(is_async=False, code=code).ask("POST /own", ASYNC, key).status == 200
    location = one.start().submit("POST /", key)
    assert (one.fetch(location).status, other.refuse("POST /", ASYNC, key)) == (200, (503, "store_away"))
    one.kill()
    one.start(is_async=False)
    assert (one.submit("POST /", key), one.ask("POST /new", ASYNC, "Idempotency-Key: new").status) == (location, 200)
    assert (one.member.requests, other.member.requests) == (["/", "/new"], ["/own"])


@pytest.mark.long
def test__key_that_two_hosts_get_at_once__is_accepted_by_at_most_one(make_host):
    one, other = make_host(), make_host()
    hosts = one.start(other_balancers=(other.address,)), other.start(other_balancers=(one.address,))
    for each in hosts:
        each.submit("POST /first")
    for number in range(20):
        callers = [each.send(f"POST /{number}", ASYNC, f"Idempotency-Key: {number}") for each in hosts * 2]
        answers = [each.read() for each in callers]
        locations = {each.headers["Location"] for each in answers if each.status != 503}
        assert locations <= {one.submit(f"POST /{number}", f"Idempotency-Key: {number}")}


def test__limits__refuse_new_requests_before_their_bodies__and_keep_the_accepted_ones(make_host):
    host = make_host().start(max_stored_bytes=1_500_000, max_waiting_calls=2)
    host.hold()
    kept = [host.submit("POST /kept", "Idempotency-Key: k", body=bytes(900_000)), host.submit("POST /zeros/2")]
    assert host.refuse("POST /", ASYNC) == (503, "queue_full")
    assert host.refuse("POST /", ASYNC, "Content-Length: 900000", source="127.0.0.2") == (503, "no_room")
    assert host.refuse("POST /", ASYNC, "Content-Length: 2000000") == (413, "body_too_large")
    assert host.submit("POST /kept", "Idempotency-Key: k", body=bytes(900_000)) == kept[0]
    later = [host.submit("POST /zeros/1", "Quaestor-Background: 1") for _ in range(8)]
    host.member.released.set()
    assert [host.fetch(each).status for each in (*kept, *later[:2])] == [200, 507, 200, 200]
    host.expect_waiting(0)
    assert host.show(later[-1])["state"] == "waiting", "the answers have filled the store"
    for each in later[:-1]:
        host.ask(f"DELETE {each}")
    assert host.fetch(later[-1]).status == 200


@pytest.mark.long
def test__full_disk__refuses_new_requests__and_holds_an_answer_until_there_is_room(make_host):
    if reason := why_not():
        pytest.skip(reason)
    host = make_host(request_capacity=2)
    (host.home / "log").mkdir()
    with small_disk(host.home / "log", "size=3m") as prefix:
        host.start(prefix=prefix, max_spool_bytes=0)
        running, large, waiting = (host.submit(f"POST /{each}") for each in ("later/1", "later/70", "waiting"))
        wait_until(lambda: len(host.member.requests) == 2, what="two requests at the member")
        filler = Path(f"/proc/{host.gateway.pid}/root{host.home}/log/filler")
        with pytest.raises(OSError, match="No space"):
            filler.write_bytes(bytes(3_200_000))
        assert host.refuse("POST /new", ASYNC) == (503, "no_room")
        host.expect_waiting(0)
        host.member.released.set()
        assert host.ask("POST /ordinary").status == 200
        host.expect_results(answered=2, cancelled=1, refused=1)
        assert [host.show(each)["state"] for each in (running, waiting)] == ["running", "waiting"]
        filler.unlink()
        assert (host.fetch(running).body, host.fetch(waiting).status) == (bytes(1_000_000), 200)
        assert (host.fetch(large).status, host.member.requests[2:]) == (507, ["/ordinary", "/waiting"])


@pytest.mark.long
def test__unusable_directory__costs_only_stored_requests__until_it_is_mended(make_host):
    host = make_host()
    (host.home / "log").touch()
    host.start()
    assert (host.refuse("POST /", ASYNC), host.ask("POST /").status) == ((503, "store_away"), 200)
    host.expect_log("cannot keep the stored requests of Worker: cannot create the directory")
    (host.home / "log").unlink()
    wait_until(lambda: host.ask("POST /", ASYNC).status == 202, what="the store")


@pytest.mark.long
def test__expiry__ends_a_wait__and_later_erases_the_request(make_host):
    host = make_host().start(keep_s=1.0)
    running, waiting = host.hold(), host.submit("POST /never")
    assert host.refuse(f"GET {waiting}/response", WAIT) == (504, "wait_timeout")
    wait_until(lambda: host.ask(f"GET {waiting}").status == 404, what="its expiry")
    assert (host.show(running)["state"], host.list_parts(waiting)) == ("running", [])
    host.expect_results(expired_waiting=1)


@pytest.mark.long
def test__drained_host__starts_no_request(make_host):
    host = make_host().start()
    running, waiting = host.hold(), host.submit("POST /waiting")
    write_drain_file(host.home / "run", DrainRecord("by hand"))
    host.expect_waiting(0)
    host.member.released.set()
    assert (host.fetch(running).status, host.show(waiting, "Prefer: wait=0.5")["state"]) == (200, "waiting")
    write_drain_file(host.home / "run", None)
    assert host.fetch(waiting).status == 200
    host.expect_results(answered=2)


@pytest.mark.long
def test__preflights__allow_the_headers_of_stored_requests__which_the_member_does_not_know(make_host):
    host = make_host().start()
    asking = "Origin: http://good", "Access-Control-Request-Method: POST"
    asked = "Access-Control-Request-Headers: content-type,idempotency-key,prefer"
    assert (
        json.loads(wait_until(lambda: host.ask("OPTIONS /", *asking, asked).body, what="a member"))["headers"][
            "Access-Control-Request-Headers"
        ]
        == "content-type"
    )
    allowed = host.ask("OPTIONS /page", *asking, asked).headers.get_all("Access-Control-Allow-Headers")
    assert allowed == ["Content-Type", "Prefer, Idempotency-Key"]
    accepted = host.ask("POST /page", ASYNC, asking[0])
    assert "Location" in accepted.headers["Access-Control-Expose-Headers"]
    assert host.ask(f"OPTIONS {accepted.headers['Location']}", *asking).status == 204
    answer = host.ask(f"GET {accepted.headers['Location']}/response", WAIT, "Origin: http://other")
    assert answer.headers["Access-Control-Allow-Origin"] == "http://good"


def test__format_1__is_read__and_a_damaged_file_costs_only_its_own_request(make_host):
    """Each request of the sample has a digit as its secret."""
    host = make_host()
    shutil.copytree(SAMPLE, host.directory)
    for each in host.directory, host.directory.parent:
        each.chmod(0o700)

    def locate(digit, part):
        return host.directory / f"{name_files(digit * 32)}.{part}"

    for digit, part in ("5", "record"), ("6", "request"), ("7", "answer"):
        original = "1" if part != "answer" else "3"
        for file in host.directory.glob(f"{name_files(original * 32)}.*"):
            content = file.read_bytes().replace(file.stem.encode(), locate(digit, "").name[:-1].encode())
            locate(digit, file.suffix[1:]).write_bytes(content)
        os.truncate(locate(digit, part), 20)
    locate("8", "record").write_text('{"version": 2}')
    for digit in "89":
        locate(digit, "request").write_text("credentials")
    host.start(keep_s=1e10)
    new = host.submit("POST /new")
    prefix = new[:-32]
    assert host.fetch(new).status == 200
    answers = [host.fetch(prefix + digit * 32) for digit in "123456789"]
    assert [each.status for each in answers] == [200, 502, 201, 422, 500, 500, 500, 404, 404]
    assert (json.loads(answers[0].body)["sha256"], answers[2].body) == (hashlib.sha256(b"sound").hexdigest(), b"text")
    assert sorted(host.member.requests) == ["/new", "/transcribe?language=en"]
    assert list(host.directory.glob("*.request")) == [locate("8", "request")]
