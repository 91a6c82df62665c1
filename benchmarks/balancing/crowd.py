"""Client processes that call a service until this one's input ends.

Question: `{"sdk": ADDRESS, "work_s": SECONDS, "processes": 200}` for synchronous clients with one call at a time.
With `"blocks_s": SECONDS` instead of `"processes"`, one asyncio client makes six calls at once, and then blocks its
loop for so long, again and again. Answer: null, when each has made a call.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import multiprocessing
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import grpc

from balancing.children import answer
from balancing.deployed_balancer import SERVICE_NAME
from balancing.work import WORK, WORK_PATH
from quaestor_actors import client
from quaestor_actors.client import aio

_TIMEOUT_S = 60.0
_CALLS_AT_ONCE = 6
_BEFORE_BLOCKING_S = 0.1


def _call(question: Any, on_answer: Callable[[], None]) -> None:
    method: Any = client.balanced_channel(SERVICE_NAME, client.Balancers([question["sdk"]])).unary_unary(WORK_PATH)
    for number in itertools.count():
        with suppress(grpc.RpcError):
            method(WORK.pack(question["work_s"]), timeout=_TIMEOUT_S)
        if not number:
            on_answer()


async def _call_and_block(question: Any, on_answer: Callable[[], None]) -> None:
    method: Any = aio.balanced_channel(SERVICE_NAME, aio.Balancers([question["sdk"]])).unary_unary(WORK_PATH)
    await method(WORK.pack(0), timeout=_TIMEOUT_S)
    on_answer()
    while True:
        calls = [method(WORK.pack(question["work_s"]), timeout=_TIMEOUT_S) for _ in range(_CALLS_AT_ONCE)]
        await asyncio.sleep(_BEFORE_BLOCKING_S)
        time.sleep(question["blocks_s"])  # noqa: ASYNC251 - this is the fault
        await asyncio.gather(*calls)


def _run(question: Any, on_answer: Callable[[], None]) -> None:
    if "blocks_s" in question:
        asyncio.run(_call_and_block(question, on_answer))
    else:
        _call(question, on_answer)


def main() -> None:
    """Fork the clients, which is cheap: this process has imported gRPC, but not used it."""
    question, context = json.loads(sys.stdin.readline()), multiprocessing.get_context("fork")
    answered, count = context.Semaphore(0), question.get("processes", 1)
    clients = [context.Process(target=_run, args=(question, answered.release), daemon=True) for _ in range(count)]
    for each in clients:
        each.start()
    for _ in clients:
        while not answered.acquire(timeout=1):
            if codes := {each.exitcode for each in clients} - {None}:
                sys.exit(f"clients have ended, with {codes}")
    answer(None)
    sys.stdin.read()


if __name__ == "__main__":
    main()
