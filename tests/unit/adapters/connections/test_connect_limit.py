"""The limit for simultaneous connects, and its queue."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

import pytest

from quaestor_actors.adapters.connections.server_connection import ConnectLimiter

Enter = Callable[[str, int], asyncio.Task[None]]


async def settle() -> None:
    """Let the loop run everything that is ready."""
    for _ in range(10):
        await asyncio.sleep(0)


def story(
    tell: Callable[[ConnectLimiter, Enter, list[str]], Awaitable[None]],
    *,
    limit: int,
    stall_timeout_s: float = 600,
) -> None:
    """Run a story with a limit, a function that enters it, and the list of the names that have entered."""

    async def run() -> None:
        connect_limit = ConnectLimiter(limit, stall_timeout_s=stall_timeout_s)
        inside: list[str] = []

        async def go_in(name: str, size: int) -> None:
            try:
                await connect_limit.acquire(name, size)
            except asyncio.CancelledError:
                connect_limit.release(name)
                raise
            inside.append(name)

        await tell(connect_limit, lambda name, size: asyncio.create_task(go_in(name, size)), inside)

    asyncio.run(run())


def test__limit_of_two__the_third_waits_until_one_leaves() -> None:
    async def tell(connect_limit: ConnectLimiter, enter: Enter, inside: list[str]) -> None:
        tasks = [enter(name, 1) for name in ("one", "two", "three")]
        await settle()
        assert inside == ["one", "two"]
        connect_limit.release("one")
        await asyncio.gather(*tasks)
        assert inside == ["one", "two", "three"]

    story(tell, limit=2)


def test__larger_than_the_limit__enters_alone_and_is_not_overtaken() -> None:
    async def tell(connect_limit: ConnectLimiter, enter: Enter, inside: list[str]) -> None:
        tasks = [enter("small", 1), enter("large", 5), enter("late", 1)]
        await settle()
        assert inside == ["small"]
        connect_limit.release("small")
        await settle()
        assert inside == ["small", "large"]
        connect_limit.release("large")
        await asyncio.gather(*tasks)
        assert inside == ["small", "large", "late"]

    story(tell, limit=2)


def test__reduced_size__makes_room_for_another() -> None:
    async def tell(connect_limit: ConnectLimiter, enter: Enter, inside: list[str]) -> None:
        tasks = [enter("first", 2), enter("second", 2)]
        await settle()
        assert inside == ["first"]
        connect_limit.reduce("first", 1)
        await asyncio.gather(*tasks)

    story(tell, limit=3)


def test__cancelled_while_waiting__occupies_nothing() -> None:
    async def tell(connect_limit: ConnectLimiter, enter: Enter, inside: list[str]) -> None:
        first, cancelled, last = enter("first", 1), enter("cancelled", 1), enter("last", 1)
        await settle()
        cancelled.cancel()
        connect_limit.release("first")
        await asyncio.gather(first, last)
        assert inside == ["first", "last"]
        with pytest.raises(asyncio.CancelledError):
            await cancelled

    story(tell, limit=1)


def test__cancelled_just_after_entering__lets_the_next_one_enter() -> None:
    async def tell(connect_limit: ConnectLimiter, enter: Enter, inside: list[str]) -> None:
        first, cancelled, last = enter("first", 1), enter("cancelled", 1), enter("last", 1)
        await settle()
        connect_limit.release("first")
        cancelled.cancel()
        await asyncio.gather(first, last)
        assert inside == ["first", "last"]

    story(tell, limit=1)


def test__none_finishes__larger_batches_enter_until_one_does() -> None:
    async def tell(connect_limit: ConnectLimiter, enter: Enter, inside: list[str]) -> None:
        tasks = [enter(str(number), 1) for number in range(13)]
        counts = []
        for number in (0, 1, 3, 7):
            await tasks[number]
            counts.append(len(inside))
        connect_limit.release("7")
        await tasks[11]
        assert [*counts, len(inside)] == [1, 3, 7, 11, 13]

    story(tell, limit=1, stall_timeout_s=0.02)


def test__none_finishes_while_the_process_is_busy__no_more_enter() -> None:
    async def tell(_connect_limit: ConnectLimiter, enter: Enter, inside: list[str]) -> None:
        tasks = [enter(name, 1) for name in ("first", "second")]
        await settle()
        until = time.process_time() + 0.2
        while time.process_time() < until:
            pass
        await settle()
        assert inside == ["first"]
        await asyncio.gather(*tasks)

    story(tell, limit=1, stall_timeout_s=0.2)
