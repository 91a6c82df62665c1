"""Programs with asyncio send each other messages."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from typing import Any

import pytest
from opentelemetry import trace
from support.programs import one_daemon
from testbed.groups import Groups

from quaestor_actors.cluster import MessageError, Sender
from quaestor_actors.cluster.aio import Cluster


@pytest.fixture(scope="module", autouse=True)
def groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Groups]:
    with one_daemon(tmp_path_factory.mktemp("messages")) as found:
        yield found


def test__functions_and_coroutines_answer_many_messages_at_once() -> None:
    async def talk() -> None:
        all_here = asyncio.Event()
        waiting: list[Any] = []

        async def answer(message: Any, sender: Sender) -> Any:
            waiting.append(message)
            if len(waiting) == 100:
                all_here.set()
            await all_here.wait()
            return [message, sender.identifier]

        async with Cluster("aio", "a") as first, Cluster("aio", "b", on_message=answer) as second:
            assert await asyncio.gather(*(first.ask("b", n, timeout_s=60) for n in range(100))) == [
                [n, "a"] for n in range(100)
            ]
            second.on_message(lambda message, _: message)
            assert await first.ask("b", b"bytes") == b"bytes"
            # It leads, and asks itself.
            first.on_message(lambda message, _: message + 1)
            assert await first.ask_leader(1) == 2

    asyncio.run(talk())


def test__a_cancelled_answer_and_a_closed_loop_are_failures_at_once() -> None:
    async def talk() -> None:
        begun = asyncio.Event()

        async def answer(message: Any, _: Sender) -> None:
            if message == "cancel":
                task = asyncio.current_task()
                assert task is not None
                task.cancel()
            begun.set()
            await asyncio.Event().wait()

        async with Cluster("ending-aio", "a") as first:
            async with Cluster("ending-aio", "b", on_message=answer):
                with pytest.raises(MessageError, match="b has failed: CancelledError"):
                    await first.ask("b", "cancel", timeout_s=60)

            joined, may_end = threading.Event(), threading.Event()

            async def join() -> Cluster:
                return await Cluster("ending-aio", "c", on_message=answer).join()

            def run() -> None:
                member = asyncio.run(join())
                joined.set()
                may_end.wait()
                asyncio.run(member.leave())

            other = threading.Thread(target=run)
            other.start()
            await asyncio.to_thread(joined.wait)
            try:
                with pytest.raises(MessageError, match="c has failed: RuntimeError: Event loop is closed"):
                    await first.ask("c", 1, timeout_s=60)
            finally:
                may_end.set()
                other.join()

    asyncio.run(talk())


@pytest.mark.long
def test__a_member_continues_the_trace_of_the_sender() -> None:
    def found() -> int:
        return trace.get_current_span().get_span_context().trace_id

    async def answer(_message: Any, _sender: Sender) -> list[int]:
        before = found()
        await asyncio.sleep(0)
        return [before, found()]

    async def talk() -> None:
        traced = trace.SpanContext(trace_id=1, span_id=2, is_remote=False, trace_flags=trace.TraceFlags(1))
        async with Cluster("traced-aio", "a") as first, Cluster("traced-aio", "b", on_message=answer):
            with trace.use_span(trace.NonRecordingSpan(traced)):
                assert await first.ask("b", None) == [1, 1]
            assert await first.ask("b", None) == [0, 0]

    asyncio.run(talk())
