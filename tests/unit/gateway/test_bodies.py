"""Slow callers hold no member, and cost little memory."""

import asyncio
import hashlib
import random
import signal
import socket
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.gateway.spool import Room, Spool
from quaestor_actors.gateway.upload import MAX_FULL_SPOOLS

CHUNKED = "Transfer-Encoding: chunked"


def read_peak_mb(process):
    return int(Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1000


def frame(piece):
    return b"%x\r\n%b\r\n" % (len(piece), piece)


@pytest.fixture
def spooling_pool(make_pool, tmp_path):
    (directory := tmp_path / "spool").mkdir()
    yield make_pool(environment={"TMPDIR": str(directory)})
    assert not list(directory.iterdir())


@given(
    st.lists(st.tuples(st.sampled_from([1, 20_000, 300_000]), st.booleans()), max_size=8),
    st.sampled_from([0, 400_000, 10**9]),
    st.booleans(),
)
def test__spool__gives_its_bytes_in_order__within_its_room(steps, max_disk_bytes, keeps):
    room, pieces = (
        Room(max_disk_bytes, lambda: True, lambda: None),
        [random.Random(size).randbytes(size) for size, _ in steps],
    )

    async def write(spool):
        for piece, (_, yields) in zip(pieces, steps, strict=True):
            await spool.wait_for_room()
            spool.append(piece)
            assert room.disk_bytes <= max_disk_bytes
            if yields:
                await asyncio.sleep(0)
        spool.end()

    async def read(spool):
        data = b""
        while piece := await spool.read():
            data += piece
        return data

    async def run():
        (spool := Spool(room)).keeps = keeps
        assert (await asyncio.gather(read(spool), write(spool)))[0] == b"".join(pieces)
        assert spool.is_whole or not keeps or max_disk_bytes < 10**9
        if spool.is_whole:
            spool.rewind()
            assert await read(spool) == b"".join(pieces)
        spool.clear()

    asyncio.run(run())
    assert (room.memory_bytes, room.disk_bytes, room.files, room.full_spools) == (0, 0, 0, 0)


def test__slow_upload__takes_no_slot__and_lies_in_a_file_without_a_name(spooling_pool):
    pool, body = spooling_pool, random.Random(0).randbytes(2_000_000)
    slow = pool.send("POST /slow", f"Content-Length: {len(body)}")
    slow.socket.sendall(body[:-1])
    wait_until(pool.list_spool_files, what="the file")
    assert pool.send("GET /other").read().status == 200
    slow.socket.sendall(body[-1:])
    assert slow.read_echo()["sha256"] == hashlib.sha256(body).hexdigest()
    assert pool.members[0].requests == ["/other", "/slow"]
    wait_until(lambda: not pool.list_spool_files(), what="the end of the file")


@pytest.mark.parametrize("is_chunked", [False, True])
def test__waiting_upload__is_read__so_that_a_hang_up_is_seen(spooling_pool, is_chunked):
    pool, body = spooling_pool, bytes(20_000_000)
    _held, caller = pool.fill(), pool.send("POST /", CHUNKED if is_chunked else f"Content-Length: {len(body)}")
    caller.socket.sendall(frame(body) if is_chunked else body)
    pool.expect_waiting(1)
    caller.close()
    pool.expect_waiting(0)
    wait_until(lambda: not pool.list_spool_files(), what="the end of the file")


def test__unread_answer__frees_its_slot__and_arrives_whole(spooling_pool):
    pool = spooling_pool
    before_mb, slow = read_peak_mb(pool.gateway), pool.send("GET /zeros/50")
    wait_until(lambda: pool.members[0].requests, what="the request")
    assert pool.send("GET /").read().status == 200
    pool.expect_results(answered=1)
    assert slow.read().body == bytes(50_000_000)
    pool.expect_results(answered=2)
    assert read_peak_mb(pool.gateway) < before_mb + 20


@pytest.mark.parametrize("framing", [CHUNKED, "Content-Length: 100000000"])
def test__large_upload__passes_in_little_memory(pool, framing):
    piece, digest, before_mb = bytes(range(250)) * 4_000, hashlib.sha256(), read_peak_mb(pool.gateway)
    caller = pool.send("POST /", framing)
    for _ in range(100):
        caller.socket.sendall(frame(piece) if framing == CHUNKED else piece)
        digest.update(piece)
    caller.socket.sendall(b"0\r\n\r\n" * (framing == CHUNKED))
    assert caller.read_echo()["sha256"] == digest.hexdigest()
    assert read_peak_mb(pool.gateway) < before_mb + 20


@pytest.mark.long
def test__burst_of_bodies__takes_little_memory(make_pool):
    pool, size = make_pool(), 200_000
    _held, callers = pool.fill(), [pool.send("POST /", f"Content-Length: {size}") for _ in range(300)]
    assert pool.send("GET /_quaestor/health").read().status == 200
    before_mb = read_peak_mb(pool.gateway)
    pool.gateway.send_signal(signal.SIGSTOP)
    for each in callers:
        each.socket.sendall(bytes(size))
    pool.gateway.send_signal(signal.SIGCONT)
    pool.expect_waiting(len(callers))
    assert read_peak_mb(pool.gateway) < before_mb + 20


@pytest.mark.long
def test__without_a_disk__bodies_are_streamed__until_too_many_wait(make_pool, tmp_path):
    pool, body = make_pool(environment={"TMPDIR": str(tmp_path / "missing")}), random.Random(0).randbytes(3_000_000)
    assert pool.send("POST /", body=body).read_echo()["sha256"] == hashlib.sha256(body).hexdigest()
    assert len(pool.send("GET /zeros/20").read().body) == 20_000_000
    pool.expect_log("cannot spool in")
    assert pool.log.count("cannot spool in") == 1

    _held = pool.fill()
    for number in range(1, MAX_FULL_SPOOLS + 1):
        pool.send("POST /", body=body[:270_000])
        pool.expect_waiting(number)
    refused = pool.send("POST /", body=body[:270_000]).read()
    assert (refused.status, refused.body) == (503, b"the gateway has no room on its disk for the body\n")
    pool.members[0].released.set()
    pool.expect_results(answered=MAX_FULL_SPOOLS + 3, refused=1)


@pytest.mark.long
def test__caller_that_stops_reading__loses_its_connection_and_its_slot__if_there_is_no_room(make_pool):
    pool = make_pool(max_spool_bytes=1_000_000, patience_s=1)
    before_mb, _stalled = read_peak_mb(pool.gateway), pool.send("GET /zeros/200")
    pool.expect_results(cancelled=1)
    assert read_peak_mb(pool.gateway) < before_mb + 20
    pool.expect_log("its socket has taken no byte for 1 s")


@pytest.mark.long
def test__caller_that_keeps_reading__is_not_cut_off__and_one_that_stops_is_not_counted_as_answered(make_pool):
    pool = make_pool(patience_s=1)
    _stalled, caller = pool.send("GET /zeros/20"), pool.send("GET /zeros/20")
    caller.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64_000)
    answer, size = caller.read_head(), 0
    # Too slow to wake the gateway's writer within its patience.
    for _ in range(40):
        size += len(answer.read(30_000))
        time.sleep(0.1)
    assert size + len(answer.read()) == 20_000_000
    pool.expect_results(answered=1, cancelled=1)


@pytest.mark.long
def test__slow_bodies__get_408(pool):
    callers = pool.send("POST /known", "Content-Length: 1000000"), pool.send("POST /unknown", CHUNKED)
    for _ in range(3):
        callers[0].socket.sendall(b"a")
        callers[1].socket.sendall(frame(b"a"))
        time.sleep(0.5)  # Far below the least rate.
    assert [each.read().status for each in callers] == [408, 408]
    assert "/known" not in pool.members[0].requests


@pytest.mark.long
def test__callers_that_a_member_waits_for__lose_their_requests_before_it_would_be_taken_for_stuck(make_pool):
    pool = make_pool(2, max_call_s=4, max_spool_bytes=0)
    began, _reader = time.monotonic(), pool.send("GET /zeros/200")
    assert pool.send("POST /", CHUNKED).read().status == 408
    pool.expect_results(cancelled=2)
    assert time.monotonic() < began + PATIENCE_S, "that is the limit for one pause"


@pytest.mark.long
@pytest.mark.parametrize("must_wait", [False, True])
def test__chunked_body_beyond_the_limit__gets_413__and_no_member_is_blamed(make_pool, must_wait):
    pool = make_pool(max_body_bytes=1_000_000)
    _held, caller = pool.fill() if must_wait else (), pool.send("POST /", CHUNKED)
    pool.expect_waiting(1) if must_wait else wait_until(lambda: pool.members[0].requests, what="the request")
    caller.socket.sendall(frame(bytes(1_000_001)))
    assert caller.read().status == 413
    pool.expect_results(cancelled=1)
