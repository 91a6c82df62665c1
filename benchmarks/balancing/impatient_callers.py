"""Callers of `web_worker.py` that hang up after a while, and do not announce when."""

from __future__ import annotations

import asyncio
import json
import math
import random
import socket
import time
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from ipaddress import IPv4Address
from typing import NamedTuple

_UTILISATION = 1.5
_PATIENCE = 5.5
"""In mean durations of the work."""
_FIRST_CALLER = IPv4Address("127.0.1.1")


class Load(NamedTuple):
    work_s: float
    """The mean."""
    body_bytes: int = 0
    callers: int = 1


def build_request(work_s: float, body_bytes: int = 0, **further: float) -> bytes:
    body = f"\n{json.dumps({'work_s': work_s} | further)}".encode().rjust(body_bytes)
    return b"POST /do HTTP/1.1\r\nHost: pool\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)


def connect(port: int, caller: int = 0) -> socket.socket:
    """Each caller has its own loopback address."""
    return socket.create_connection(("127.0.0.1", port), timeout=30, source_address=(str(_FIRST_CALLER + caller), 0))


async def _exchange(port: int, caller: int, request: bytes) -> dict[str, float] | None:
    loop = asyncio.get_running_loop()
    with socket.socket() as connection:
        connection.setblocking(False)  # noqa: FBT003 - it takes no keyword
        connection.bind((str(_FIRST_CALLER + caller), 0))
        await loop.sock_connect(connection, ("127.0.0.1", port))
        await loop.sock_sendall(connection, request)
        answer = b""
        while piece := await loop.sock_recv(connection, 4_096):
            answer += piece
            if not answer.startswith(b"HTTP/1.1 200"):
                break
            if answer.endswith(b"}"):
                return dict(json.loads(answer.partition(b"\r\n\r\n")[2]))
        return None


async def ask(port: int, request: bytes, *, patience_s: float, caller: int = 0) -> dict[str, float] | None:
    """Return the worker's answer, or None if the call fails or takes longer than the patience."""
    with suppress(OSError):
        async with asyncio.timeout(patience_s):
            return await _exchange(port, caller, request)
    return None


async def measure_useful_share(port: int, load: Load, *, slots: int, capacity: int) -> float:
    """Send the same calls each time, for as long as the slots need for `capacity` answers.

    Return the answers that reach a waiting caller within that time, divided by `capacity`.
    """
    chance = random.Random(1)  # noqa: S311 - no secret
    work = [chance.expovariate(1) for _ in range(round(_UTILISATION * capacity))]
    scale, span_s = load.work_s * len(work) / sum(work), capacity * load.work_s / slots
    arrivals = sorted(chance.uniform(0, span_s) for _ in work)
    loop = asyncio.get_running_loop()
    zero = loop.time() + 0.1

    async def call(at: float, work_s: float, caller: int) -> bool:
        await asyncio.sleep(zero + at - loop.time())
        patience_s = zero + min(at + _PATIENCE * load.work_s, span_s) - loop.time()
        return bool(await ask(port, build_request(work_s, load.body_bytes), patience_s=patience_s, caller=caller))

    calls = [call(at, each * scale, chance.randrange(load.callers)) for at, each in zip(arrivals, work, strict=True)]
    return sum(await asyncio.gather(*calls)) / capacity


def time_health_ms(port: int, *, times: int, patience_s: float) -> float:
    """Return the longest time of `GET /health`, or infinity if one is refused or takes longer than the patience."""
    longest_s = 0.0
    for _ in range(times):
        began = time.monotonic()
        with closing(HTTPConnection("127.0.0.1", port, timeout=patience_s)) as connection:
            try:
                connection.request("GET", "/health")
                if connection.getresponse().status != HTTPStatus.OK:
                    return math.inf
            except TimeoutError:
                return math.inf
        longest_s = max(longest_s, time.monotonic() - began)
    return 1000 * longest_s
