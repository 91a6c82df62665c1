"""Measures a pool with stored requests under waiting clients, on a disk that hangs, and in a soak."""

from __future__ import annotations

import asyncio
import json
import random
import resource
import subprocess
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from http import HTTPStatus
from itertools import count, cycle
from operator import sub
from pathlib import Path
from statistics import fmean
from tempfile import mkdtemp
from typing import Any, NamedTuple
from uuid import uuid4

import aiohttp
from testbed.cluster import Cluster
from testbed.ports import free_port

from balancing.goals import Goal
from balancing.web_pool import SETTLE_S, WORKERS, run_cluster

WAITING_CLIENTS, HANG_S, PHASE_S = 2_000, 8, 30
_CALLERS, _WORK_S, _MAX_CALL_S, _MEASURED_S, _PLAIN_TIMEOUT_S, _PLAIN_TRIES = 20, 0.5, 6, 40, 10, 3
_WORKER = f"""
import sys, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
def note(name, text):
    with open(name, "a") as file:
        print(text, file=file)
class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_GET(self, body=b""):
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)
    def do_POST(self):
        note("runs", (body := self.rfile.read(int(self.headers["Content-Length"]))).decode())
        note("times", time.monotonic())
        time.sleep({_WORK_S})
        self.do_GET(body)
note("starts", "started")
ThreadingHTTPServer(("localhost", int(sys.argv[1])), Handler).serve_forever()
"""


class _Phase(NamedTuple):
    load: float
    """Of the pool's capacity."""
    busy_processes: int = 0
    stalls_s: tuple[float, ...] = ()
    """The disk hangs for each of these in turn, with pauses of 0.1 s."""


_SLOW = (0.3,) * 40 + (HANG_S,)
_PHASES = (
    *(_Phase(0.5), _Phase(1.5), _Phase(0.5, busy_processes=8), _Phase(0.5, stalls_s=_SLOW)),
    *(_Phase(0.3), _Phase(1.5, busy_processes=8, stalls_s=_SLOW), _Phase(0.3)),
)


def _write(cluster: Cluster, port: int | None) -> None:
    (cluster.directory / "worker.py").write_text(_WORKER)
    agent = {"executablePath": sys.executable, "commandLineArguments": "worker.py {Port}", "workingDirectory": "."}
    agent |= {"probe": "http", "processCount": str(WORKERS), "maxCallSeconds": str(_MAX_CALL_S)}
    service = {"queue": True, "gateway": {"port": port, "async": True}}
    configuration = {
        "clusterConfig": {"name": cluster.name},
        "agents": {"W": {**agent, "serviceNames": ["W"]}, "LoadBalancer": {}},
        "loadBalancerConfig": {"port": cluster.balancer_port, "services": {"W": service}},
    }
    (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))


class _Pool:
    """Its log directory, with the stored requests, is a disk of its own."""

    def __init__(self, cluster: Cluster, session: aiohttp.ClientSession) -> None:
        self.cluster, self._session = cluster, session

    def read(self, name: str) -> list[str]:
        return (self.cluster.directory / name).read_text().split()

    @asynccontextmanager
    async def hanging(self) -> AsyncIterator[None]:
        disk = self.cluster.directory / "log"
        try:
            await asyncio.to_thread(_run, "fsfreeze", "--freeze", disk)
            yield
        finally:
            _run("fsfreeze", "--unfreeze", disk)

    async def ask(self, method: str, path: str, number: int, timeout_s: float = 70, **given: Any) -> tuple[int, bytes]:
        """The status is 0 without an answer. A POST has the `number` as its body."""
        headers = {"X-Forwarded-For": f"192.0.2.{number % _CALLERS}", **given.get("headers", {})}
        body, timeout = b"%d" % number if method == "POST" else None, aiohttp.ClientTimeout(timeout_s)
        with suppress(aiohttp.ClientError, TimeoutError):
            async with self._session.request(method, path, data=body, headers=headers, timeout=timeout) as answer:
                return answer.status, await answer.read()
        return 0, b""

    async def insist(self, method: str, path: str, number: int, **headers: str) -> tuple[int, bytes]:
        while (answer := await self.ask(method, path, number, headers=headers))[0] in {0, 409, 503}:  # noqa: ASYNC110 - a retry
            await asyncio.sleep(1)
        return answer

    async def submit(self, number: int) -> str:
        headers = {"Prefer": "respond-async", "Idempotency-Key": str(uuid4())}
        return str(json.loads((await self.insist("POST", "/", number, **headers))[1])["location"])

    async def fetch(self, location: str, number: int) -> bool:
        """Return whether the request has its own response."""
        return await self.insist("GET", f"{location}/response", number, Prefer="wait=60") == (200, b"%d" % number)

    async def follow(self, location: str, number: int) -> bool:
        """Do as the guide's program does."""
        state = "waiting"
        while state in {"waiting", "running"}:
            state = json.loads((await self.insist("GET", location, number, Prefer="wait=30"))[1])["state"]
        return await self.fetch(location, number)


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, capture_output=True)


@asynccontextmanager
async def _run_pool(parent: Path) -> AsyncIterator[_Pool]:
    directory, port = Path(mkdtemp(dir=parent)), free_port()
    (directory / "log").mkdir()
    _run("mkfs.ext4", "-q", directory / "disk", "1G")
    _run("mount", "-o", "loop", directory / "disk", directory / "log")
    with ExitStack() as stack:
        stack.callback(_run, "umount", "--lazy", directory / "log")
        (directory / "log").chmod(0o700)
        cluster = stack.enter_context(run_cluster(directory, port, has_gateway=True, write=_write))
        await asyncio.sleep(SETTLE_S)
        async with aiohttp.ClientSession(
            f"http://127.0.0.1:{port}", connector=aiohttp.TCPConnector(limit=0)
        ) as session:
            yield _Pool(cluster, session)


async def _measure_waiting(directory: Path) -> list[Goal]:
    async with _run_pool(directory) as pool:
        locations = [await pool.submit(number) for number in range(WAITING_CLIENTS + 1_500)]

        async def measure_rate(wait: Callable[[str, int], Any] | None) -> float:
            numbers = count(len(pool.read("runs")))

            async def be_client() -> None:
                while wait is not None:
                    await wait(locations[number := next(numbers)], number)

            clients = [asyncio.create_task(be_client()) for _ in range(WAITING_CLIENTS)]
            await asyncio.sleep(5)
            before = len(pool.read("times"))
            await asyncio.sleep(_MEASURED_S)
            # A count would depend on whether the members' last calls have just begun.
            times = sorted(map(float, pool.read("times")[before:]))
            rate = WORKERS / fmean(map(sub, times[WORKERS:], times, strict=False))
            for each in clients:
                each.cancel()
            await asyncio.wait(clients)
            return rate

        alone, *rates = [await measure_rate(each) for each in (None, pool.fetch, pool.follow)]
    title = f"calls a second while {WAITING_CLIENTS} clients wait for {{}}, by {alone:.1f} with none"
    return [
        Goal(title=title.format(what), measured=rate / alone, limit=0.95, is_minimum=True)
        for what, rate in zip(("responses", "states and places"), rates, strict=True)
    ]


async def _measure_hang(directory: Path) -> list[Goal]:
    async with _run_pool(directory) as pool:
        locations = [await pool.submit(number) for number in range(100)]
        async with pool.hanging():
            began, answers = time.monotonic(), list[int]()
            for number in range(100, 100 + WORKERS):
                answers.append((await pool.ask("POST", "/", number, HANG_S / WORKERS))[0])
            asked = time.monotonic()
            status, _ = await pool.ask("POST", "/", 0, HANG_S, headers={"Prefer": "respond-async"})
            print(f"while the disk hangs, a submission gets {status} after {time.monotonic() - asked:.3f} s")
            await asyncio.sleep(began + HANG_S - time.monotonic())
        kept = [await pool.fetch(each, number) for number, each in enumerate(locations)]
    title = f"plain requests of {WORKERS} that are answered while the disk hangs for {HANG_S} s"
    return [
        Goal(title=title, measured=answers.count(HTTPStatus.OK), limit=WORKERS, is_minimum=True, unit=""),
        Goal(title="stored requests that fail by that", measured=kept.count(False), limit=0, unit=""),
    ]


@contextmanager
def _keep_busy(processes: int) -> Iterator[None]:
    with ExitStack() as stack:
        for _ in range(processes):
            stack.callback(stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"])).kill)
        yield


async def _stall(pool: _Pool, stalls_s: tuple[float, ...], until: float) -> None:
    for stall_s in cycle(stalls_s):
        if time.monotonic() >= until:
            return
        async with pool.hanging():
            await asyncio.sleep(stall_s)
        await asyncio.sleep(0.1)


async def _soak(directory: Path, minutes: float, seed: int) -> list[Goal]:
    chance, numbers, results = random.Random(seed), count(), Counter[tuple[str, bool]]()  # noqa: S311 - seeded on purpose

    async def call(pool: _Pool, number: int) -> None:
        if number % 2:
            results["stored", await pool.follow(await pool.submit(number), number)] += 1
            return
        for _ in range(_PLAIN_TRIES):
            if is_answered := await pool.ask("POST", "/", number, _PLAIN_TIMEOUT_S) == (200, b"%d" % number):
                break
        results["plain", is_answered] += 1

    async with _run_pool(directory) as pool:
        gateway, end = pool.cluster.member("W-gateway/1")["pid"], time.monotonic() + 60 * minutes
        async with asyncio.TaskGroup() as tasks:
            for phase in cycle(_PHASES):
                if (until := min(end, time.monotonic() + PHASE_S)) <= time.monotonic():
                    break
                stalling = tasks.create_task(_stall(pool, phase.stalls_s, until))
                with _keep_busy(phase.busy_processes):
                    while time.monotonic() < until:
                        tasks.create_task(call(pool, next(numbers)))
                        await asyncio.sleep(chance.expovariate(phase.load * WORKERS / _WORK_S))
                await stalling
        ended = len(pool.read("starts")) - WORKERS + (pool.cluster.member("W-gateway/1")["pid"] != gateway)
        runs = Counter(each for each in pool.read("runs") if int(each) % 2)
    for kind in "plain", "stored":
        print(f"in the soak, {results[kind, True]} of {results[kind, True] + results[kind, False]} {kind} are answered")
    return [
        Goal(title=f"members that are ended in a soak of {minutes:g} minutes", measured=ended, limit=0, unit=""),
        Goal(
            title="its stored requests that fail or are repeated",
            measured=results["stored", False] + runs.total() - len(runs),
            limit=0,
            unit="",
        ),
    ]


async def measure_load(directory: Path, soak_minutes: float, seed: int) -> list[Goal]:
    """That needs root, for the disk."""
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    waiting, hang = await _measure_waiting(directory), await _measure_hang(directory)
    return [*waiting, *hang, *await _soak(directory, soak_minutes, seed)]
