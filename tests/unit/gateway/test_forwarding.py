"""What a gateway does to one request and its answer."""

import hashlib
import http.client
import socket
import ssl
from contextlib import closing

import pytest
from support.certificates import Authority
from support.grpc_servers import registration
from support.web_members import WebMember
from testbed.waiting import wait_until

from quaestor_actors.core.balancing.tally import Row
from quaestor_actors.core.location import ClientTls, Registration

CHUNKED = "Transfer-Encoding: chunked"


def test__headers_of_one_hop__stay_behind__and_the_member_learns_who_calls(pool):
    given = (
        "Connection: X-Hop, Content-Length",
        "X-Hop: 1",
        "TE: trailers, gzip",
        "Proxy-Authorization: x",
        "X-Kept: \xe4",
    )
    given += ("X-Request-ID: own",)
    caller = pool.send("POST /", *given, "X-Forwarded-For: 10.0.0.1", "Upgrade: h2c", body=b"a", source="127.0.0.7")
    assert caller.read_echo()["headers"] == {
        "Host": "front",
        "Content-Length": "1",
        "X-Kept": "\xe4",
        "X-Request-ID": "own",
        "TE": "trailers",
        "Via": "1.1 quaestor",
        "X-Forwarded-For": "10.0.0.1, 127.0.0.7",
        "X-Forwarded-Proto": "http",
        "X-Forwarded-Host": "front",
        "Connection": "close",
    }


def test__offer_of_http2__is_ignored__and_the_body_arrives(pool):
    offer = "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABkAAQAAP__"
    caller = pool.send("POST /", *offer, body=b"text")
    assert caller.read_echo()["sha256"] == hashlib.sha256(b"text").hexdigest()
    assert caller.send("GET /next").read_echo()["target"] == "/next"


@pytest.mark.parametrize(
    ("line", "target"),
    [
        ("GET /a/../b%2Fc?x=%20+&x=", "/a/../b%2Fc?x=%20+&x="),
        ("GET //127.0.0.1:1/a", "//127.0.0.1:1/a"),
        ("GET http://127.0.0.1:1/a?b", "/a?b"),
        ("OPTIONS *", "*"),
    ],
)
def test__target__goes_unchanged_to_a_member__whatever_host_it_names(pool, line, target):
    assert pool.send(line).read_echo()["target"] == target


@pytest.mark.parametrize(
    ("raw", "status", "body"),
    [
        (b"HTTP/1.0 200 OK\r\n\r\nuntil the end", 200, b"until the end"),
        (b"HTTP/1.1 103 Early\r\nLink: x\r\n\r\nHTTP/1.1 201 Made\r\nContent-Length: 1\r\n\r\na", 201, b"a"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nSum: 1\r\n\r\n", 200, b"a"),
        (b"HTTP/1.1 204 No Content\r\n\r\n", 204, b""),
        (b"HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", 304, b""),
        (b"HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n", 302, b""),
        (b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 2\r\n\r\nno", 200, b"no"),
        (b"HTTP/1.1 200 OK\r\nName: \xe4\r\nContent-Length: 1\r\n\r\na", 200, b"a"),
        (b"HTTP/1.0 200 OK\nContent-Type: text/plain\n\nbare", 200, b"bare"),
        (b"HTTP/1.1 100 Go on\n\nHTTP/1.1 200 OK\r\nContent-Length : 5\r\n\r\n\na :b", 200, b"\na :b"),
        (b"SSH-2.0\r\n\r\n", 502, b"the member has given no complete answer\n"),
    ],
)
def test__answer__reaches_the_caller__whose_connection_stays(pool, raw, status, body):
    answer = (caller := pool.send("POST /raw", body=raw)).read()
    assert (answer.status, answer.body) == (status, body)
    assert caller.send("GET /").read().status == 200


def test__headers_of_an_answer__pass__except_those_of_one_hop(pool):
    given = b"Set-Cookie: a=1\r\nSet-Cookie: b=2\r\nConnection: close, X-Hop\r\nX-Hop: 1\r\nContent-Length: 1"
    headers = pool.send("POST /raw", body=b"HTTP/1.1 200 OK\r\n%b\r\n\r\na" % given).read().headers
    assert headers.get_all("Set-Cookie") == ["a=1", "b=2"]
    assert set(headers) == {
        "Set-Cookie",
        "Content-Length",
        "Content-Type",
        "Date",
        "Server",
        "Server-Timing",
        "X-Request-ID",
    }


@pytest.mark.parametrize("framing", [b"Content-Length: 1\r\n\r\na", b"\r\na"])
def test__header_in_latin_1__keeps_its_letters(pool, framing):
    answer = pool.send("POST /raw", body=b"HTTP/1.1 200 OK\r\nName: r\xe9sum\xe9\r\n" + framing).read()
    assert (answer.headers["Name"], answer.body) == ("r\xe9sum\xe9", b"a")


def test__head__has_the_length_without_the_body(pool):
    caller = pool.send("HEAD /")
    assert int(caller.read().headers["Content-Length"]) > 0
    assert caller.send("GET /").read().status == 200


def test__caller_with_http_1_0__gets_a_stream_until_the_connection_ends(pool):
    assert len(pool.send("GET /zeros/1", version="1.0").read().body) == 1_000_000


@pytest.mark.parametrize(
    ("end", "cut"),
    [
        ("raw", b"Content-Length: 9\r\n\r\nshort"),
        ("raw", b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n"),
        ("reset", b"\r\nwithout a length"),
    ],
)
def test__answer_that_breaks_off__does_not_look_complete(pool, end, cut):
    with pytest.raises((ConnectionError, http.client.IncompleteRead)):
        pool.send(f"POST /{end}", body=b"HTTP/1.1 200 OK\r\n" + cut).read()


def test__answer_without_a_length__is_cut_off_if_its_member_has_died(make_pool):
    pool = make_pool()
    with pytest.raises((ConnectionError, http.client.IncompleteRead)):
        pool.send("POST /dying").read()
    pool.expect_results(failed=1)


@pytest.mark.long
def test__answer_in_http_1_0__is_cut_off_if_the_gateway_is_killed(make_pool):
    pool = make_pool()
    answer = pool.send("POST /deaf", version="1.0").read_head()
    assert answer.readline() == b"token\n"
    pool.gateway.kill()
    with pytest.raises(ConnectionError):
        answer.read()


def test__trailers__reach_the_caller(pool):
    end = b"1\r\na\r\n0\r\nX-Error: out of memory\r\n\r\n"
    given = b"HTTP/1.1 200 OK\r\nTrailer: X-Error\r\nTransfer-Encoding: chunked\r\n\r\n" + end
    with pool.send("POST /raw", "Connection: close", body=given).socket.makefile("rb") as file:
        answer = file.read()
    assert (b"\r\nTrailer: X-Error\r\n" in answer, answer.endswith(b"\r\n\r\n" + end)) == (True, True), answer


@pytest.mark.parametrize(
    ("given", "status", "text"),
    [
        (("GET /", "Connection: Upgrade", "Upgrade: websocket"), 501, b"forwards no WebSockets"),
        (("CONNECT 127.0.0.1:1",), 501, b"no tunnels"),
        (("OPTIONS /", "Max-Forwards: 0"), 501, b"Max-Forwards"),
        (("POST /", "Content-Length: 200000001", "Expect: 100-continue"), 413, b"maxBodyMegabytes (200)"),
        (("POST /", "Content-Length: 1", CHUNKED), 400, b""),
        (("GET /", "Secret: " + "x" * 9_000), 400, b""),
    ],
)
def test__request_that_cannot_be_forwarded__is_refused_before_any_member(pool, given, status, text):
    before = len(pool.members[0].requests)
    answer = pool.send(*given).read()
    assert (answer.status, text in answer.body, len(pool.members[0].requests)) == (status, True, before)
    assert "xxx" not in pool.log


def test__own_refusal__is_counted__and_a_page_can_read_it(make_pool):
    pool = make_pool()
    answer = pool.send("GET /", "Connection: Upgrade", "Upgrade: websocket", "Origin: http://page").read()
    assert answer.headers["Access-Control-Allow-Origin"] == "http://page"
    pool.expect_results(refused=1)
    (report,) = pool.running.balancer.report_services()
    assert Row(report["totals"]).unserved == 0, "it is no sign of overload"


@pytest.mark.long
def test__idle_connections__make_room__and_too_many_requests_get_503(make_pool):
    pool = make_pool(files=100)
    _idle = [pool.enter_context(socket.create_connection(("127.0.0.1", pool.port))) for _ in range(150)]
    assert pool.send("GET /").read().status == 200
    _held = pool.fill()
    for number in range(1, 35):
        pool.send("GET /")
        pool.expect_waiting(number)
    assert b"limit of open files" in pool.send("GET /").read().body
    pool.members[0].released.set()
    pool.expect_results(answered=36, refused=1)


@pytest.mark.parametrize("size", [250_000, 3_000_000])
def test__answer_of_a_member_that_hangs_up_on_the_body__reaches_the_caller(pool, size):
    answers = [pool.send("POST /early", body=bytes(size)).read() for _ in range(20)]
    assert {(each.status, each.body) for each in answers} == {(401, b"who")}


def test__caller_that_expects_100__gets_it(pool):
    caller = pool.send("PUT /", "Content-Length: 1", "Expect: 100-continue")
    assert caller.socket.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"
    caller.socket.sendall(b"a")
    assert caller.read_echo()["sha256"] == hashlib.sha256(b"a").hexdigest()


@pytest.mark.long
def test__member_with_the_certificate_of_another_host__is_not_offered(make_pool, tmp_path):
    authority = Authority(tmp_path, is_strict=True)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(*authority.issue("elsewhere"))
    tls = ClientTls(ca_certificate_file=authority.root_file)
    pool = make_pool(0, member_tls=tls)
    member = pool.enter_context(closing(WebMember(context)))
    pool.running.register(one := Registration(location=registration(member.port, use_tls=True).location, tls=tls))
    assert "mismatch" in pool.running.expect_withheld(one)


@pytest.mark.long
def test__member_with_mutual_tls__gets_requests__and_hang_ups(make_pool, tmp_path):
    authority = Authority(tmp_path, is_strict=True)
    certificate, key = authority.issue("localhost")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.root_file)
    context.load_cert_chain(certificate, key)
    context.verify_mode = ssl.CERT_REQUIRED
    tls = ClientTls(
        ca_certificate_file=authority.root_file, client_certificate=certificate, client_private_key_file=key
    )
    pool = make_pool(0, member_tls=tls, cancels_on_disconnect=True)
    member = pool.enter_context(closing(WebMember(context)))
    pool.running.register(Registration(location=registration(member.port, use_tls=True).location, tls=tls))
    assert pool.send("GET /").read_echo()["port"] == member.port
    for path in "/watching", "/hold":
        caller = pool.send(f"GET {path}")
        wait_until(lambda path=path: path in member.requests, what="the request")
        caller.close()
    assert pool.send("GET /", "Request-Timeout: 0.1").read().status == 504, "the member has not stopped"
