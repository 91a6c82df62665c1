"""How a gateway names a request and its caller, and what it tells the member, the caller and the queue."""

import re
import time

import pytest
from testbed.waiting import wait_until

from quaestor_actors.core.balancing.tally import Tally


@pytest.fixture
def find_record(monkeypatch):
    """Return a function that waits for the queue's record of an answer's request."""
    records, count_call = {}, Tally.count_call

    def count_and_keep(tally, call, **named):
        records[call.id] = call
        count_call(tally, call, **named)

    monkeypatch.setattr(Tally, "count_call", count_and_keep)
    return lambda answer: wait_until(lambda: records.pop(answer.headers["X-Request-ID"], None), what="a record")


def read_timing_s(answer):
    found = re.fullmatch(r"wait;dur=([\d.]+), work;dur=([\d.]+)", answer.headers.get_all("Server-Timing")[-1])
    return float(found[1]) / 1000, float(found[2]) / 1000


@pytest.mark.parametrize("given", [(), ("X-Request-ID:",), ("Connection: X-Request-ID",)])
def test__request_without_an_id__gets_a_new_one__which_all_share(pool, find_record, given):
    first, second = (pool.send("GET /", *given).read() for _ in range(2))
    assert re.fullmatch("[0-9a-f]{32}", made := find_record(first).id)
    assert f'"X-Request-ID": "{made}"'.encode() in first.body
    assert second.headers["X-Request-ID"] != made


@pytest.mark.parametrize(
    ("given", "kept"),
    [(["a\\1"], "a\\1"), (["a" * 300], "a" * 200), (["a\tb\x9b"], "a\\tb\\udc9b"), (["same", "same"], "same")],
)
def test__callers_id__reaches_the_member_unchanged__and_is_recorded_as_short_text(pool, find_record, given, kept):
    fields = [f"X-Request-ID: {each}" for each in given]
    assert find_record(pool.send("GET /", *fields).read()).id == kept
    assert pool.send("GET /", *fields).read_echo()["headers"]["X-Request-ID"] == given[0]


@pytest.mark.parametrize(("own", "beside"), [("mine", "callers"), ("callers", None)])
def test__members_own_id_and_timing__stay(pool, own, beside):
    raw = f"HTTP/1.1 200 OK\r\nx-request-id: {own}\r\nServer-Timing: db;dur=5\r\n\r\n"
    answer = pool.send("POST /raw", "X-Request-ID: callers", body=raw.encode()).read()
    assert (answer.headers.get_all("X-Request-ID"), answer.headers["Quaestor-Request-ID"]) == ([own], beside)
    assert answer.headers["Server-Timing"] == "db;dur=5"
    assert read_timing_s(answer)[1] > 0


@pytest.mark.parametrize(("line", "status"), [("POST /drop", 502), ("CONNECT who:secret@host:1", 501)])
def test__gateways_own_answer__has_the_id__and_so_has_its_log(pool, line, status):
    answer = pool.send(line, "X-Request-ID: lost").read()
    assert (answer.status, answer.headers["X-Request-ID"]) == (status, "lost")
    assert (read_timing_s(answer)[1] > 0) == (status == 502)
    pool.expect_log(rf"{status} for [A-Z]+ /\w* from 127.0.0.1 \(id lost\): ")


def test__timing__tells_the_wait_from_the_work(make_pool):
    pool = make_pool()
    assert pool.send("GET /").read().status == 200
    (first,) = pool.fill()
    second = pool.send("GET /")
    pool.expect_waiting(1)
    time.sleep(0.2)
    pool.members[0].released.set()
    (short_wait_s, long_work_s), (long_wait_s, short_work_s) = read_timing_s(first.read()), read_timing_s(second.read())
    assert min(long_work_s, long_wait_s) >= 0.2
    assert short_wait_s < long_wait_s
    assert short_work_s < long_work_s


@pytest.mark.parametrize("target", ["/a?secret", "/a#secret", "/a#b?secret", "http://who:secret@host/a?secret#secret"])
def test__queue__learns_only_the_path(pool, find_record, target):
    assert find_record(pool.send(f"GET {target}").read()).method == "GET /a"


def test__queue__learns_the_size__unless_the_body_still_comes(pool, find_record):
    chunked = pool.send("POST /dialogue", "Transfer-Encoding: chunked")
    wait_until(lambda: "/dialogue" in pool.members[0].requests, what="the request at its member")
    chunked.socket.sendall(b"1\r\na\r\n0\r\n\r\n")
    answers = chunked.read(), pool.send("GET /").read(), pool.send("POST /", body=b"abc").read()
    assert [find_record(each).size for each in answers] == [None, 0, 3]


@pytest.mark.parametrize(
    ("named", "caller"),
    [("10.0.0.7:5551", "10.0.0.7"), ("[fe80::1]:80", "fe80::1"), ("fe80::1:80", "fe80::1:80"), ("secret", "127.0.0.1")],
)
def test__proxy__names_only_an_address(pool, find_record, named, caller):
    assert find_record(pool.send("GET /", f"X-Forwarded-For: {named}").read()).caller == caller


def test__caller_header__gives_names_that_hide_the_value__and_last_as_long_as_the_cookie(
    make_pool, find_record, tmp_path, monkeypatch
):
    def name(*fields):
        return find_record(pool.send("POST /drop", *fields).read()).caller

    def start_with(cookie):
        (tmp_path / "cookie").touch(0o600)
        (tmp_path / "cookie").write_bytes(cookie * 32)
        pool.start_gateway(caller_header="Authorization")

    monkeypatch.setenv("QUAESTOR_MEMBER", f"{tmp_path}/agents/W-gateway.json W-gateway/1 1 8000")
    pool = make_pool(caller_header="Authorization")
    pool.expect_log("the next gateway will give the callers other names")

    start_with(b"a")
    first = name("authorization: secret")
    assert re.fullmatch(r"127\.0\.0\.1~[0-9a-f]{8}", first)
    assert name("Authorization: s\xe4cret") != first
    assert name() == name("Authorization:") == "127.0.0.1"
    pool.expect_log(first)
    assert "cret" not in pool.log

    start_with(b"a")
    assert name("Authorization: secret") == first
    start_with(b"b")
    assert name("Authorization: secret") != first
