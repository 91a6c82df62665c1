"""Timeouts of a process that may be suspended: its clock jumps, but the others had no time to answer."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from quaestor_actors.adapters.connections.awake_timeout import SLICES, AwakeTimeout, sleep_awake
from quaestor_actors.adapters.health.plain_probes import CommandProbe, PlainTarget
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.probe import ProbeKind, ProbeSpec

NAP_S = 100.0
"""Too long to pass in real time during a test."""


class JumpingLoop(asyncio.SelectorEventLoop):
    """A loop whose clock a test can move forward."""

    moved_s = 0.0

    def time(self) -> float:
        return super().time() + self.moved_s

    async def jump(self, seconds: float) -> None:
        self.moved_s += seconds
        for _ in range(5):
            await asyncio.sleep(0)


def run(story: Callable[[JumpingLoop], Coroutine[Any, Any, None]]) -> None:
    loop = JumpingLoop()
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(story(loop))


def test__sleep_awake__counts_only_the_time_in_which_the_process_ran() -> None:
    async def story(loop: JumpingLoop) -> None:
        sleeping = asyncio.create_task(sleep_awake(SLICES * NAP_S))
        await loop.jump(0.0)
        for _ in range(SLICES - 1):
            await loop.jump(NAP_S)
        await loop.jump(1000 * NAP_S)
        assert not sleeping.done(), "the machine slept"
        await loop.jump(NAP_S)
        assert sleeping.done()

    run(story)


def test__awake_timeout__cancels_a_block_that_takes_too_long() -> None:
    async def story(loop: JumpingLoop) -> None:
        async def wait_for_ever() -> None:
            async with AwakeTimeout(SLICES * NAP_S):
                await asyncio.Event().wait()

        waiting = asyncio.create_task(wait_for_ever())
        await loop.jump(0.0)
        await loop.jump(1000 * NAP_S)
        assert not waiting.done()
        for _ in range(SLICES):
            await loop.jump(NAP_S)
        with pytest.raises(TimeoutError):
            await waiting

    run(story)


def test__awake_timeout__ends_with_the_block_or_earlier() -> None:
    async def story(loop: JumpingLoop) -> None:
        async with AwakeTimeout(SLICES * NAP_S):
            pass
        async with AwakeTimeout(SLICES * NAP_S) as patience:
            patience.cancel()
            for _ in range(2 * SLICES):
                await loop.jump(NAP_S)

    run(story)


def test__command_probe__has_its_full_time_although_the_machine_slept() -> None:
    async def story(loop: JumpingLoop) -> None:
        spec = ProbeSpec(kind=ProbeKind.EXEC, command="sleep 600")
        probe = CommandProbe(PlainTarget(probe_spec=spec, host_name="localhost", interval_s=1, timeout_s=1))
        checking = asyncio.create_task(probe.run_check(timeout_s=SLICES * NAP_S))
        await loop.jump(0.0)
        await loop.jump(1000 * NAP_S)
        assert not checking.done()
        for _ in range(SLICES):
            await loop.jump(NAP_S)
        assert (await checking).health is Health.TIMEOUT

    run(story)
