"""Clients that wait for stored requests, and download their answers."""

import gzip
import json
import os
import select
import zlib

import pytest
from testbed.waiting import wait_until
from unit.gateway.stored_host import ASYNC, WAIT, provide_hosts  # noqa: F401 - a fixture

from quaestor_actors.gateway.stored_waits import Waiter

COUNTING = """
import sys
from quaestor_actors.gateway.store import Store
answer = Store._answer
def count(store, question):
    print("a state" if question.secret else f"asked for {len(question.names)} places", file=sys.stderr)
    return answer(store, question)
Store._answer = count
"""


def store_answer(host, body, *headers):
    head = "\r\n".join(["HTTP/1.1 200 OK", f"Content-Length: {len(body)}", *headers, "\r\n"])
    return f"GET {host.submit('POST /raw', body=head.encode() + body)}/response"


@pytest.mark.parametrize("is_elsewhere", [False, pytest.param(True, marks=pytest.mark.long)])
def test__waiting_clients__ask_nothing_until_their_request_changes__and_share_one_question_for_places(
    make_host, is_elsewhere
):
    host = make_host().start(code=COUNTING)
    front = make_host().start(other_balancers=(host.address,)) if is_elsewhere else host
    host.hold()
    locations = [host.submit(f"POST /{each}") for each in range(20)]
    for_responses = [front.send(f"GET {each}/response", WAIT) for each in locations * 3]
    for_states = [front.send(f"GET {each}", WAIT) for each in locations[-7:]]

    def wait_for_rounds():
        before = host.log.count("for 7 places")
        wait_until(lambda: host.log.count("for 7 places") >= before + 2, what="two questions for the places")
        return host.log.count("a state")

    wait_until(lambda: wait_for_rounds() == wait_for_rounds(), what="a time without a question for a state")
    assert not select.select([each.socket for each in (*for_responses, *for_states)], [], [], 0)[0]
    for each in locations[:2]:
        host.ask(f"DELETE {each}")
    assert [json.loads(each.read().body)["place"] for each in for_states] == list(range(12, 19))
    host.member.released.set()
    assert [each.read().status for each in for_responses] == [404, 404, *[200] * 18] * 3


@pytest.mark.parametrize(
    ("first", "place", "has_moved"),
    [(10, 9, True), (500, 460, False), (500, 450, True), (None, 3, True), (3, None, False)],
)
def test__place__has_changed_when_it_has_moved_by_a_tenth(first, place, has_moved):
    (waiter := Waiter("", first, wants_place=True)).move(place)
    assert (waiter.has_news.is_set(), waiter.place) == (has_moved, place)


def test__download__resumes(make_host):
    host, body = make_host().start(), os.urandom(2_500_000)
    line = store_answer(host, body)
    whole = host.ask(line, WAIT)
    assert (whole.headers["Accept-Ranges"], whole.body) == ("bytes", body)
    for asked, start, stop in ("5-", 5, None), ("999000-2000100", 999_000, 2_000_101), ("-7", 2_499_993, None):
        part = host.ask(line, f"Range: bytes={asked}", f"If-Range: {whole.headers['ETag']}")
        assert (part.status, part.body) == (206, body[start:stop])
        assert part.headers["Content-Range"] == f"bytes {start}-{(stop or len(body)) - 1}/2500000"
    past = host.ask(line, "Range: bytes=2500000-")
    assert (past.status, past.headers["Content-Range"], past.body) == (416, "bytes */2500000", b"")
    for others in ("Range: bytes=0-1,5-6",), ("Range: bytes=5-", 'If-Range: "other"'):
        assert host.ask(line, *others).body == body
    assert json.loads(host.ask("GET /", f"{ASYNC}, wait=60", "Range: bytes=5-").body)["headers"]["Range"] == "bytes=5-"


def test__answer__can_be_read_by_any_client(make_host):
    host, text = make_host().start(), bytes(3_000_000) + os.urandom(1_500_000)
    seen = json.loads(host.fetch(host.submit("POST /", "Accept-Encoding: gzip, br")).body)
    assert seen["headers"]["Accept-Encoding"] == "identity"
    for coding, packed in ("gzip", gzip.compress(text[:9]) + gzip.compress(text[9:])), ("deflate", zlib.compress(text)):
        line = store_answer(host, packed, f"Content-Encoding: {coding}")
        for accepted in (), (f"Accept-Encoding: br, {coding};q=0",):
            answer = host.ask(line, WAIT, *accepted)
            assert (answer.headers["Content-Encoding"], answer.body == text) == (None, True)
        assert host.ask(line, "Accept-Encoding: gzip;q=0.5, deflate").body == packed
    with pytest.raises(ConnectionResetError):
        host.ask(store_answer(host, gzip.compress(text)[:-9], "Content-Encoding: gzip"), WAIT)


def test__stored_head__keeps_its_length(make_host):
    host = make_host().start()
    at_once = host.ask("HEAD /", f"{ASYNC}, wait=60", "Idempotency-Key: k")
    location = at_once.headers["Quaestor-Location"]
    assert host.ask(f"HEAD {location}/response").headers["Content-Length"] == at_once.headers["Content-Length"] != "0"
    assert host.fetch(location).body == b""
