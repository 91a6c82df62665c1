"""Several services on one port."""

import codecs
import gzip
import hashlib
import json
import os
import signal
import zlib

import psutil
import pytest
from testbed.waiting import wait_until
from unit.gateway.conftest import run_pool

from quaestor_actors.gateway.body_model import MAX_INLINE_BYTES, MAX_PARTS

ROUTES = {
    "Chat": {"models": ("chat", "org/big:7b"), "path_prefix": "/chat", "max_body_bytes": 20_000_000},
    "Speech": {"models": ("speech",), "max_body_bytes": 1_000_000},
    "Ocr": {"path_prefix": "/chat/ocr", "strips_prefix": True, "free_paths": ("/free",), "max_body_bytes": 1_000_000},
}
JSON, FORM = "Content-Type: application/json", 'Content-Type: Multipart/Form-Data; boundary="edge"'
GZIP, CHUNKED = "Content-Encoding: gzip", "Transfer-Encoding: chunked"
LARGE = b"x" * MAX_INLINE_BYTES
CHAT = b'{"model": "chat"}'


@pytest.fixture(scope="module")
def shared():
    with run_pool(routes=ROUTES, patience_s=2) as pool:
        yield pool


def form(*parts):
    """Each part is the options of its disposition, and its content."""
    pieces = (b"--edge\r\nContent-Disposition: form-data; %b\r\n\r\n%b\r\n" % each for each in parts)
    return b"".join(pieces) + b"--edge--\r\n"


def post(pool, body, *headers, path="/v1/work"):
    if CHUNKED not in headers:
        return pool.send(f"POST {path}", *headers, body=body)
    caller = pool.send(f"POST {path}", *headers)
    caller.socket.sendall(b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body))
    return caller


def find_member(pool, echo):
    return [each.port for each in pool.members].index(echo["port"])


BODIES = {
    "plain": (CHAT, JSON),
    "as curl types it": (b'\r\n {"model":"org\\/big:7b"}\n', "Content-Type: application/x-www-form-urlencoded"),
    "behind others": (b'{"a": [{"model": "speech"}], "model": "speech", "model": "chat"}',),
    "byte order mark": (codecs.BOM_UTF8 + CHAT, JSON),
    "cut emoji and NaN": (b'{"input": "\\ud83d", "a": NaN, "model": "chat"}', JSON),
    "chunked": (CHAT, JSON, CHUNKED),
    "on disk": (b'{"image": "%b", "model": "chat"}' % LARGE[:1_000_000], JSON),
    "large": (codecs.BOM_UTF8 + b'{"image": "%b", "model": "chat"}' % LARGE, JSON, CHUNKED),
    "gzip": (gzip.compress(b'{"image": "%b", "model": "chat"}' % LARGE), JSON, GZIP),
    "deflate": (zlib.compress(CHAT), JSON, "Content-Encoding: deflate"),
    "form": (form((b'name="file"; filename="a"', LARGE), (b"name=model", b"chat")), FORM, CHUNKED),
    "form with a file of that name": (form((b'name="model"', b"chat"), (b'name="model"; filename="a"', b"b")), FORM),
    "packed form": (gzip.compress(form((b'name="model"; filename="model"', b"chat"))), FORM, GZIP),
}


@pytest.mark.parametrize("kind", BODIES)
def test__model__leads_to_its_service__with_the_body_unchanged(shared, kind):
    echo = post(shared, *BODIES[kind]).read_echo()
    assert (find_member(shared, echo), echo["sha256"]) == (0, hashlib.sha256(BODIES[kind][0]).hexdigest())


REFUSED = {
    "unknown": (404, "model_not_found", b'{"model": "Chat"}'),
    "none": (400, "missing_model", b'{"a": {"model": "chat"}}'),
    "no body": (400, "missing_model", b""),
    "none in a form": (400, "missing_model", form((b'name="models"', b"chat")), FORM),
    "number": (400, "malformed_body", b'{"model": 7}'),
    "cut": (400, "malformed_body", b'{"model": "chat", "a": '),
    "large and cut": (400, "malformed_body", b'{"model": "chat", "a": "%b' % LARGE),
    "deep": (400, "malformed_body", b'{"model": "chat", "a": ' + b"[" * 1_000_000),
    "binary": (400, "malformed_body", b"RIFF\xff"),
    "cut form": (400, "malformed_body", form((b'name="model"', b"chat"))[:-4], FORM),
    "no boundary": (400, "malformed_body", form((b'name="model"', b"chat")), "Content-Type: multipart/form-data"),
    "endless form": (400, "malformed_body", form(*[(b'name="model"', b"chat")] * (MAX_PARTS + 1)), FORM),
    "not packed": (400, "malformed_body", CHAT, GZIP),
    "unknown coding": (400, "malformed_body", CHAT, "Content-Encoding: br"),
    "too large for its service": (413, "body_too_large", b'{"model": "speech", "a": "%b"}' % LARGE, CHUNKED),
    "too large when unpacked": (413, "body_too_large", gzip.compress(b" " * 21_000_000 + CHAT), GZIP),
}


@pytest.mark.parametrize("kind", REFUSED)
def test__body_without_a_known_model__reaches_no_member(shared, kind):
    status, code, *request = REFUSED[kind]
    answer = post(shared, *request, "Accept: application/json", path="/refused").read()
    error = json.loads(answer.body)["error"]
    assert (answer.status, error["code"]) == (status, code)
    assert status == 413 or "the models are: chat, org/big:7b, speech" in error["message"]
    assert not any("/refused" in each.requests for each in shared.members)


@pytest.mark.parametrize(
    ("target", "member", "seen", "prefix"),
    [
        ("/chat", 0, "/chat", None),
        ("/chat/ocrs", 0, "/chat/ocrs", None),
        ("/chat/ocr?a=/b", 2, "/?a=/b", "/chat/ocr"),
        ("/chat/ocr/read/", 2, "/read/", "/chat/ocr"),
    ],
)
def test__longest_prefix__comes_before_the_model(shared, target, member, seen, prefix):
    echo = post(shared, b'{"model": "speech"}', path=target).read_echo()
    assert (find_member(shared, echo), echo["target"], echo["headers"].get("X-Forwarded-Prefix")) == (
        member,
        seen,
        prefix,
    )


@pytest.mark.parametrize("path", ["/", "/chats", "/chat/%2e%2e/public"])
def test__unknown_path__gets_the_known_ones(shared, path):
    answer = shared.send(f"GET {path}").read()
    assert answer.status == 404
    assert answer.body.endswith(b"the paths are: /chat, /chat/ocr\n")


def test__models__are_listed_without_a_member(shared):
    listing = shared.send("GET /v1/models").read_echo()
    assert (listing["object"], [each["id"] for each in listing["data"]]) == ("list", ["chat", "org/big:7b", "speech"])
    assert shared.send("GET /v1/models/org%2Fbig:7b").read_echo() == listing["data"][1]
    assert shared.send("GET /v1/models/other").read().status == 404
    assert not any("models" in path for each in shared.members for path in each.requests)


def test__preflight__is_allowed__and_the_member_of_the_model_decides(shared):
    asking = "Access-Control-Request-Method: POST", "Access-Control-Request-Headers: content-type"
    for origin, status in ("Origin: http://good", 200), ("Origin: http://bad", 403):
        assert shared.send("OPTIONS /page", origin, *asking).read().status == 204
        assert post(shared, b'{"model": "speech"}', origin, JSON, path="/page").read().status == status
    assert shared.members[1].requests[-3:] == ["OPTIONS /page", "POST /page", "OPTIONS /page"]


@pytest.mark.long
def test__body_that_stalls_before_its_model__gets_408(shared):
    caller = shared.send("POST /", CHUNKED)
    caller.socket.sendall(b"1\r\n{\r\n")
    assert caller.read().status == 408


def test__rest__takes_all_that_names_no_model__also_a_dialogue(make_pool):
    pool = make_pool(routes={"Chat": {"models": ("chat",)}, "Rest": {}})
    requests = [(CHAT,), (b'{"text": "other"}',), (b"{",), (b"RIFF" + LARGE,), (form((b'name="a"', b"b")), FORM)]
    echoes = [post(pool, *each).read_echo() for each in requests]
    assert [find_member(pool, each) for each in echoes] == [0, 1, 1, 1, 1]
    assert [each["sha256"] for each in echoes] == [hashlib.sha256(each[0]).hexdigest() for each in requests]
    unknown = post(pool, b'{"model": "Chat"}'), pool.send("GET /v1/models/Chat")
    assert {(each.status, each.body) for each in (one.read() for one in unknown)} == {
        (404, b"there is no model `Chat`; the models are: chat\n")
    }
    caller = pool.send("POST /early", CHUNKED)
    caller.socket.sendall(b"4\r\nRIFF\r\n")
    assert caller.read().body == b"who"


def test__full_service__leaves_descriptors_and_disk_to_the_others(make_pool):
    pool = make_pool(routes=ROUTES, files=150, max_spool_bytes=1_000_000)
    body = b'{"image": "%b", "model": "%%b"}' % LARGE[:400_000]
    _held = [post(pool, body % b"chat", path="/hold") for _ in range(2)]
    pool.expect_waiting(1)
    assert b"no room on its disk" in post(pool, body % b"chat").read().body
    assert post(pool, body % b"speech").read().status == 200

    callers = [pool.send("GET /chat") for _ in range(80)]
    assert b"limit of open files" in callers[-1].read().body
    assert post(pool, b'{"model": "speech"}').read().status == 200
    pool.expect_log("503 for GET /chat to Chat from 127.0.0.1")


def test__body_without_room_on_disk__cannot_be_searched(make_pool):
    pool = make_pool(routes=ROUTES, max_spool_bytes=0)
    assert post(pool, b'{"image": "%b", "model": "chat"}' % LARGE[:300_000]).read().status == 503
    assert post(pool, CHAT).read().status == 200


@pytest.mark.long
def test__large_document__is_parsed_beside_the_other_requests__and_a_killed_parser_costs_only_it(make_pool):
    pool = make_pool(routes={"Chat": {"models": ("chat",)}})
    large = post(pool, b'{"a": [%b0], "model": "chat"}' % (b"0," * 20_000_000))
    (parser,) = wait_until(psutil.Process(pool.gateway.pid).children, what="the parser")
    os.kill(parser.pid, signal.SIGSTOP)
    try:
        assert post(pool, CHAT).read().status == 200
    finally:
        os.kill(parser.pid, signal.SIGCONT)
    assert large.read().status == 200

    large = post(pool, b'{"a": [%b0], "model": "chat"}' % (b"0," * 20_000_000))
    wait_until(psutil.Process(pool.gateway.pid).children, what="the next parser")[0].kill()
    assert large.read().status == 503
    assert post(pool, *BODIES["large"]).read().status == 200


def test__service_without_a_queue__leaves_the_health_route_to_the_others(make_pool):
    pool = make_pool()
    pool.start_gateway(routes={"New": {"models": ("new",)}, "Worker": {}})
    assert post(pool, b'{"model": "new"}').read().status == 503
    assert post(pool, b"{}").read().status == 200
    assert pool.send("GET /_quaestor/health").read().status == 200
