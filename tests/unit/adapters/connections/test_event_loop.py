"""The background loop: it runs calls and tasks, and reports every error."""

from __future__ import annotations

import asyncio
import errno
import socket
import subprocess
import sys
import threading
from collections.abc import Coroutine, Iterator
from typing import Any

import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.connections.event_loop import LoopThread

DEADLINE_S = 10.0


@pytest.fixture
def crashes() -> list[BaseException]:
    return []


@pytest.fixture
def loop(crashes: list[BaseException]) -> Iterator[LoopThread]:
    thread = LoopThread(name="under test", on_crash=crashes.append)
    thread.start()
    yield thread
    thread.stop()


def fail() -> None:
    raise ZeroDivisionError


async def fail_later() -> None:
    fail()


def spawn(loop: LoopThread, coroutine: Coroutine[Any, Any, None]) -> None:
    def on_loop() -> None:
        loop.spawn(coroutine)

    loop.post(on_loop)


def test__call__returns_the_result_from_the_loop_s_thread(loop: LoopThread) -> None:
    async def where() -> str:
        return threading.current_thread().name

    assert loop.call(where()).result(DEADLINE_S) == "under test"


def test__call__error__goes_to_the_caller_only(loop: LoopThread, crashes: list[BaseException]) -> None:
    with pytest.raises(ZeroDivisionError):
        loop.call(fail_later()).result(DEADLINE_S)
    assert crashes == []


def test__post__keeps_the_order(loop: LoopThread) -> None:
    seen: list[int] = []
    for number in range(100):
        loop.post(lambda number=number: seen.append(number))  # type: ignore[misc] # a bound default
    wait_until(lambda: len(seen) == 100, DEADLINE_S, "all callbacks")
    assert seen == list(range(100))


def test__post__error__is_a_crash(loop: LoopThread, crashes: list[BaseException]) -> None:
    loop.post(fail)
    wait_until(lambda: crashes, DEADLINE_S, "the crash")
    assert isinstance(crashes[0], ZeroDivisionError)


def test__spawn__error__is_a_crash(loop: LoopThread, crashes: list[BaseException]) -> None:
    spawn(loop, fail_later())
    wait_until(lambda: crashes, DEADLINE_S, "the crash")
    assert isinstance(crashes[0], ZeroDivisionError)


def test__stop__cancels_running_tasks_without_a_crash(crashes: list[BaseException]) -> None:
    loop = LoopThread(name="under test", on_crash=crashes.append)
    loop.start()
    started, cleaned = threading.Event(), threading.Event()

    async def wait_for_ever() -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            cleaned.set()

    spawn(loop, wait_for_ever())
    assert started.wait(DEADLINE_S)
    loop.stop()
    assert cleaned.is_set()
    assert not loop.is_running
    assert crashes == []
    loop.stop()


@pytest.mark.parametrize(("number", "is_crash"), [(errno.EBADF, False), (errno.EIO, True)])
def test__stop__a_socket_that_grpc_has_closed_is_no_crash(
    crashes: list[BaseException], number: int, *, is_crash: bool
) -> None:
    loop = LoopThread(name="under test", on_crash=crashes.append)
    loop.start()
    started = threading.Event()

    def read() -> None:
        raise OSError(number, "of gRPC")

    async def wait_for_ever() -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            asyncio.get_running_loop().call_soon(read)
            await asyncio.sleep(0)

    spawn(loop, wait_for_ever())
    assert started.wait(DEADLINE_S)
    loop.stop()
    assert bool(crashes) is is_crash


STOP_WITH_CALLS = """
import asyncio, socket, grpc
from quaestor_actors.adapters.connections.event_loop import LoopThread

async def call(channel):
    await channel.unary_unary("/a/b")(b"", wait_for_ready=True)

async def begin(port):
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}")
    for _ in range(1000):
        loop.spawn(call(channel))
    for _ in range(10):
        await asyncio.sleep(0)

loop = LoopThread(name="under test", on_crash=print)
loop.start()
with socket.create_server(("127.0.0.1", 0)) as silent:
    loop.call(begin(silent.getsockname()[1])).result()
    loop.stop()
"""


def test__stop__with_many_open_calls__ends_the_thread() -> None:
    # In a process of its own, because a hang of grpc.aio would fail all later tests of this one.
    command = [sys.executable, "-c", STOP_WITH_CALLS]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stdout) == (0, ""), ended.stderr


READ_AFTER_LAST_CHANNEL = """
import asyncio, errno, gc, grpc
from quaestor_actors.adapters.connections.event_loop import LoopThread

def fail():
    raise OSError(errno.EBADF, "not of gRPC")

async def read_too_late():
    running, readers = asyncio.get_running_loop(), []
    running.add_reader = lambda _socket, read: readers.append(read)
    await grpc.aio.insecure_channel("127.0.0.1:1").close()
    gc.collect()
    (read,) = readers
    running.call_soon(read)
    running.call_soon(fail)
    await asyncio.sleep(0)

loop = LoopThread(name="under test", on_crash=print)
loop.start()
loop.call(read_too_late()).result()
loop.stop()
"""


def test__grpc_reads_its_socket_after_its_last_channel__is_no_crash() -> None:
    # In a process of its own, which has no other channel.
    command = [sys.executable, "-c", READ_AFTER_LAST_CHANNEL]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stdout) == (0, "[Errno 9] not of gRPC\n"), ended.stderr


def test__not_started__raises_with_the_reason(crashes: list[BaseException]) -> None:
    loop = LoopThread(name="under test", on_crash=crashes.append)
    with pytest.raises(RuntimeError, match="was not started"):
        loop.time()
    loop.stop()


def test__loop_cannot_be_made__start_raises_with_the_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    def without_descriptors() -> asyncio.AbstractEventLoop:
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(asyncio.events, "new_event_loop", without_descriptors)
    with pytest.raises(OSError, match="Too many open files"):
        LoopThread(name="under test", on_crash=print).start()


EVENT_OF_AN_ENDED_LOOP = """
import asyncio, grpc, socket, threading
from quaestor_actors.adapters.connections.event_loop import LoopThread

async def call(port):
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}")
    return channel, channel.unary_unary("/Any/Method")(b"")

def note(frame, _event, _argument):
    if frame.f_code.co_name == "call_soon_threadsafe" and frame.f_locals["self"] is ended:
        is_delivered.set()

ended, is_delivered = asyncio.new_event_loop(), threading.Event()
with socket.create_server(("127.0.0.1", 0)) as silent:
    port = silent.getsockname()[1]
    pending = ended.run_until_complete(call(port))
    ended.close()
threading.setprofile(note)
loop = LoopThread(name="under test", on_crash=print)
loop.start()
own = loop.call(call(port)).result()
assert is_delivered.wait(30)
loop.stop()
"""


def test__late_event_of_grpc_for_a_loop_that_has_ended__is_no_crash_of_the_next_one() -> None:
    command = [sys.executable, "-c", EVENT_OF_AN_ENDED_LOOP]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stdout) == (0, ""), ended.stderr


def test__socket_is_closed_just_after_it_became_readable__the_loop_goes_on(
    loop: LoopThread, crashes: list[BaseException]
) -> None:
    reader, writer = socket.socketpair()
    is_closed = threading.Event()

    def read_like_grpc() -> None:
        running = asyncio.get_running_loop()
        select = running._selector.select

        def select_and_close(timeout):
            events = select(timeout)
            # What the garbage collector does, on any thread, with gRPC's last channel.
            running.remove_reader(reader)
            reader.close()
            running._selector.select = select
            is_closed.set()
            return events

        running.add_reader(reader, reader.recv, 1)
        running._selector.select = select_and_close

    with reader, writer:
        writer.send(b"1")
        loop.post(read_like_grpc)
        assert is_closed.wait(DEADLINE_S)
    assert (loop.call(asyncio.sleep(0, "awake")).result(DEADLINE_S), crashes) == ("awake", [])
