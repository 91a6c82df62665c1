"""Frontends that notify each other of their hand-outs: real sockets, one loop."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from support.grpc_servers import TinyServer, load_response, registration
from support.running_balancer import RunningBalancer
from testbed.waiting import wait_until

from quaestor_actors.adapters.balancing.hand_outs import HandOutExchange
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.traffic import ClientReport
from quaestor_actors.core.location import Location, Registration

DEADLINE_S = 10


class Frontend:
    """One frontend's exchange, and the hand-outs that it has received."""

    def __init__(self, directory: Path, number: int, *, count: int) -> None:
        self.exchange = HandOutExchange(directory, number=number, count=count)
        self.heard: asyncio.Queue[Sequence[Location]] = asyncio.Queue()
        self.exchange.start(self.heard.put_nowait, self.heard.put_nowait)

    async def next(self) -> Sequence[Location]:
        return await asyncio.wait_for(self.heard.get(), DEADLINE_S)


@asynccontextmanager
async def frontends(directory: Path, count: int) -> AsyncIterator[list[Frontend]]:
    started = [Frontend(directory, number, count=count) for number in range(1, count + 1)]
    yield started
    for one in started:
        one.exchange.close()


def location(port: int, *, scope: str = "", use_tls: bool = False) -> Location:
    return Location(scope=scope, service_name="Wörker", host_name="a.example", port=port, use_tls=use_tls)


async def tell_all(directory: Path) -> None:
    async with frontends(directory, 3) as (first, second, third):
        handed_out = [location(1, scope="s"), location(2, scope="s", use_tls=True)]
        second.exchange.broadcast(handed_out)
        assert await first.next() == await third.next() == tuple(handed_out)
        assert second.heard.empty()


def test__hand_outs__are_sent_unchanged_to_all_others(tmp_path: Path) -> None:
    asyncio.run(tell_all(tmp_path))


def test__report_of_a_client__reaches_the_others_in_parts_that_do_not_replace_each_other(tmp_path: Path) -> None:
    calls = {location(port): CallCounts(port, 1) for port in range(1, 151)}
    running = {location(200, use_tls=True): 3}

    async def pass_on() -> None:
        async with frontends(tmp_path, 2) as (first, second):
            first.exchange.forward_client_report(
                ClientReport("c", ("", "Wörker"), calls, running, has_caller_errors=True)
            )
            one, two = await second.next(), await second.next()
        assert (one.client != two.client, two.has_caller_errors) == (True, True)
        assert {each: found for each, found in (one.ended_calls | two.ended_calls).items() if found.ended} == calls
        assert {each: count for each, count in (one.running_calls | two.running_calls).items() if count} == running

    asyncio.run(pass_on())


async def tell_many(directory: Path) -> None:
    async with frontends(directory, 2) as (first, second):
        handed_out = [location(port) for port in range(1, 1001)]
        first.exchange.broadcast(handed_out)
        heard: list[Location] = []
        while len(heard) < len(handed_out):
            heard += await second.next()
        assert heard == handed_out
        first.exchange.broadcast([])


def test__many_hand_outs_at_once__are_all_sent(tmp_path: Path) -> None:
    # The path of this directory is longer than the path of a socket may be.
    deep = tmp_path / ("d" * 120)
    deep.mkdir()
    asyncio.run(tell_many(deep))


async def restart(directory: Path) -> None:
    first = Frontend(directory, 1, count=2)
    first.exchange.broadcast([location(1)])
    killed = Frontend(directory, 2, count=2)
    killed.exchange.close()
    first.exchange.broadcast([location(2)])
    successor = Frontend(directory, 2, count=2)
    first.exchange.broadcast([location(3)])
    assert await successor.next() == (location(3),)
    successor.exchange.close()
    first.exchange.close()


def test__missing_frontend__blocks_nobody_and_is_received_again_later(tmp_path: Path) -> None:
    asyncio.run(restart(tmp_path))


async def lose_the_folder(directory: Path) -> None:
    folder = directory / "agents"
    folder.mkdir()
    async with frontends(folder, 2) as (first, second):
        shutil.rmtree(folder)
        await asyncio.sleep(0)
        first.exchange.broadcast([location(1)])
        folder.mkdir()
        while not (heard := [] if second.heard.empty() else await second.next()):
            first.exchange.broadcast([location(2)])
            await asyncio.sleep(0.05)
        assert heard == (location(2),)


def test__removed_directory__frontends_receive_again_as_soon_as_it_is_back(tmp_path: Path) -> None:
    asyncio.run(asyncio.wait_for(lose_the_folder(tmp_path), DEADLINE_S))


async def flood(directory: Path) -> None:
    async with frontends(directory, 2) as (first, second):
        # The loop does not run meanwhile, so the other frontend does not read.
        for _ in range(5_000):
            first.exchange.broadcast([location(1)])
        assert await second.next() == (location(1),)


def test__frontend_that_does_not_read__blocks_nobody(tmp_path: Path) -> None:
    asyncio.run(flood(tmp_path))


def test__balancer__sends_its_hand_outs_and_counts_those_of_others(tmp_path: Path) -> None:
    with TinyServer(report_load=lambda: load_response(capacity=8)) as worker:
        one = registration(worker.port)
        running = RunningBalancer(directory=tmp_path, frontends=2)
        running.register(one)
        running.expect_offered(one)

        async def be_the_second() -> None:
            async with second_frontend(tmp_path) as second:
                second.exchange.broadcast([one.location])
                assert await asyncio.to_thread(wait_until, lambda: handed_out(running, one) == 1)
                assert await asyncio.to_thread(running.top, max_count=1) == [worker.port]
                assert await second.next() == (one.location,)

        asyncio.run(be_the_second())
        running.close()


@asynccontextmanager
async def second_frontend(directory: Path) -> AsyncIterator[Frontend]:
    one = Frontend(directory, 2, count=2)
    yield one
    one.exchange.close()


def handed_out(running: RunningBalancer, one: Registration) -> int:
    status = running.status_of(one)
    assert status is not None
    return status.handed_out
