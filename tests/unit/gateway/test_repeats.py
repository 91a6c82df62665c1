"""Which requests a gateway lets the queue take for the same, and what their callers get."""

import json
import random
from itertools import pairwise

import pytest
from aiohttp.test_utils import make_mocked_request
from support.grpc_servers import registration
from testbed.waiting import wait_until

from quaestor_actors.gateway.digest import Digest


def compute_digest(*pieces, target="/convert", **headers):
    digest = Digest(
        make_mocked_request("POST", target, {name.replace("_", "-"): each for name, each in headers.items()})
    )
    for piece in pieces:
        digest.add(piece)
    return digest.finish()


def build_form(boundary, content=b"text"):
    return b'--%s\r\nContent-Disposition: form-data; name="f"\r\n\r\n%s\r\n--%s--\r\n' % (boundary, content, boundary)


def test__digest_of_a_form__depends_on_neither_its_boundary_nor_its_pieces():
    chance, digests = random.Random(1), set()
    for length in range(1, 70):
        boundary = "".join(chance.choices("-=_0123456789abcdefXYZ", k=length))
        body = build_form(boundary.encode())
        cuts = 0, *sorted(chance.sample(range(len(body)), length // 2)), len(body)
        pieces = (body[start:end] for start, end in pairwise(cuts))
        digests.add(compute_digest(*pieces, content_type=f'multipart/form-data; boundary="{boundary}"'))
    assert len(digests) == 1
    assert compute_digest(build_form(b"b", b"other"), content_type="multipart/form-data; boundary=b") not in digests


@pytest.mark.parametrize(
    ("change", "is_same"),
    [
        ({"x_request_id": "2", "x_stainless_retry_count": "1", "host": "other"}, True),
        ({"target": "/convert?to=png"}, False),
        ({"authorization": "Bearer other"}, False),
        ({"content_type": "text/csv"}, False),
    ],
)
def test__digest__follows_only_what_may_change_the_work(change, is_same):
    assert (compute_digest(b"body", **change) == compute_digest(b"body")) == is_same


@pytest.mark.parametrize("is_chunked", [False, True])
def test__request_that_has_cost_two_processes__gets_422__also_at_another_gateway(make_pool, is_chunked):
    pool = make_pool()

    def send():
        if not is_chunked:
            return pool.send("POST /drop", "Accept: application/json", body=b"bad").read()
        caller = pool.send("POST /drop", "Accept: application/json", "Transfer-Encoding: chunked")
        caller.socket.sendall(b"3\r\nbad\r\n0\r\n\r\n")
        return caller.read()

    for count in 1, 2:
        assert send().status == 502
        pool.expect_results(failed=count)
        pool.ask(crashed=((registration(pool.members[0].port).location.address, count, False),))
    pool.start_gateway()
    answer = send()
    assert (answer.status, json.loads(answer.body)["error"]["code"]) == (422, "bad_input")
    assert pool.send("POST /drop", body=b"other").read().status == 502


def test__connection_that_breaks_without_a_crash__refuses_nothing(make_pool):
    pool = make_pool()
    assert [pool.send("POST /drop", body=b"bad").read().status for _ in range(3)] == [502] * 3


def test__repeat_of_an_abandoned_request__waits_beside_a_free_member(make_pool):
    pool = make_pool(2)
    first = pool.send("POST /hold", body=b"slow")
    wait_until(lambda: any("/hold" in each.requests for each in pool.members), what="the first try")
    first.close()
    assert pool.send("POST /echo").read().status == 200
    repeat = pool.send("POST /hold", body=b"slow")
    pool.expect_waiting(1)
    assert pool.send("POST /echo").read().status == 200
    for member in pool.members:
        member.released.set()
    assert repeat.read().status == 200


@pytest.mark.long
def test__repeat_of_a_stream_that_was_closed__gets_a_free_member(make_pool):
    pool = make_pool(2)
    for _ in range(2):
        caller = pool.send("POST /deaf", body=b"prompt")
        assert caller.read_head().readline() == b"token\n"
        caller.close()
    assert [each.requests for each in pool.members] == [["/deaf"]] * 2


@pytest.mark.long
def test__request_beyond_its_limit__tells_clients_not_to_repeat_it(make_pool):
    answer = make_pool(max_call_s=0.1).send("POST /hold").read()
    assert (answer.status, answer.headers["X-Should-Retry"]) == (504, "false")
