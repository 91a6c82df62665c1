"""Measures stored requests: what kills, deploys, waiting clients and a slow disk cost, and 10,000 of them.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import signal
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

import psutil
from balancing.children import ChildError
from balancing.goals import Goal, is_broken
from balancing.stored_load import measure_load
from balancing.web_pool import SETTLE_S, read_gateway_mb, run_cluster
from balancing.whole_run import BROKEN_GOAL, conditions, run
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

_FEW, _ROUNDS, _REQUESTS, _KILLS, _CALLERS = 100, 300, 1_000, 20, 20
_GATEWAY, _ASYNC, _BODY = "W-gateway/1", {"Prefer": "respond-async"}, b"x" * 1_000
_WORKER = """
import os, sys, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_GET(self, body=b""):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        with open("runs", "ab") as file:
            file.write(body[:10] + b"\\n")
        time.sleep(float(self.path[1:]))
        while os.path.exists("hold"):
            time.sleep(0.1)
        self.do_GET(body)
ThreadingHTTPServer(("localhost", int(sys.argv[1])), Handler).serve_forever()
"""


def _write(cluster: Cluster, port: int | None, *, release: int = 0) -> None:
    """Each release replaces the members and the gateway."""
    (cluster.directory / "worker.py").write_text(_WORKER)
    agent = {"executablePath": sys.executable, "commandLineArguments": f"worker.py {{Port}} {release}", "probe": "http"}
    agent |= {"workingDirectory": ".", "processCount": "2", "maxCallSeconds": str(900 + release), "settleSeconds": "1"}
    service = {"queue": True, "requestCapacity": 1, "maxWaitingCalls": 10_000, "gateway": {"port": port, "async": True}}
    configuration = {
        "clusterConfig": {"name": cluster.name, "applyChanges": "manual"},
        "agents": {"W": {**agent, "serviceNames": ["W"]}, "LoadBalancer": {}},
        "loadBalancerConfig": {"port": cluster.balancer_port, "services": {"W": service}},
    }
    (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))


def _run_pool(parent: Path, port: int) -> AbstractContextManager[Cluster]:
    return run_cluster(Path(mkdtemp(dir=parent)), port, has_gateway=True, write=_write)


def _ask(
    port: int,
    method: str,
    path: str,
    body: bytes | None = None,
    headers: Mapping[str, str] = frozendict(),
    caller: int = 0,
) -> tuple[int, bytes]:
    """Repeat the request until it gets an answer other than 503."""

    def once() -> tuple[int, bytes] | None:
        connection = HTTPConnection("127.0.0.1", port, timeout=60, source_address=(f"127.0.1.{caller + 1}", 0))
        with suppress(OSError, HTTPException), closing(connection):
            connection.request(method, path, body, dict(headers))
            answer = connection.getresponse()
            return None if answer.status == HTTPStatus.SERVICE_UNAVAILABLE else (answer.status, answer.read())
        return None

    return wait_until(once, 120, "an answer of the gateway") or (0, b"")


def _submit(port: int, caller: int = 0, *, work_s: float = 0.0, body: bytes = _BODY, key: str = "") -> str:
    status, text = _ask(port, "POST", f"/{work_s}", body, _ASYNC | {"Idempotency-Key": key}, caller % _CALLERS)
    if status != HTTPStatus.ACCEPTED:
        raise ChildError(f"a request is not accepted: {text!r}")
    return str(json.loads(text)["location"])


def _show(port: int, location: str) -> Any:
    return json.loads(_ask(port, "GET", location, headers={"Accept": "application/json"})[1])


# Kills and deploys


def _kill(cluster: Cluster, what: str) -> None:
    if what == "everything":
        cluster.clean_up()
        cluster.launch()
    else:
        is_gateway = what == "gateway"
        pid = cluster.wait_for_member(_GATEWAY, "serving")["pid"] if is_gateway else cluster.actor_pid("balancer")
        os.kill(pid, signal.SIGKILL)


def _deploy(cluster: Cluster, port: int, release: int) -> None:
    cluster.wait_for_member(_GATEWAY, "serving")
    _write(cluster, port, release=release)
    if (result := cluster.run("apply", "--yes")).returncode:
        raise ChildError(f"a deploy has failed: {result.stdout}{result.stderr}")


def _measure_faults(directory: Path, seed: int) -> Iterator[Goal]:
    chance, port = random.Random(seed), free_port()  # noqa: S311 - seeded on purpose
    with _run_pool(directory, port) as cluster, ThreadPoolExecutor(4) as threads:

        def submit(number: int) -> str:
            time.sleep(0.4)
            return _submit(port, number, work_s=0.25, body=b"%d" % number, key=f"key-{number}")

        accepted = threads.map(submit, range(_REQUESTS))
        kinds = ["gateway"] * (_KILLS - 6) + ["balancer", "everything"] * 3
        faults = [partial(_kill, cluster, each) for each in chance.sample(kinds, len(kinds))]
        for release in 1, 2:
            faults.insert(release * _KILLS // 3, partial(_deploy, cluster, port, release))
        for fault in faults:
            time.sleep(chance.uniform(1, 5))
            fault()
        locations = list(accepted)
        answers = [_ask(port, "GET", f"{each}/response", headers={"Prefer": "wait=50"})[1] for each in locations]
        states = [_show(port, each).get("state") for each in locations]
        runs = Counter((cluster.directory / "runs").read_text().split())
    kept = [at for at, each in enumerate(states) if each == "interrupted" or answers[at] == b"%d" % at]
    print(f"after {_KILLS} kills and two deploys: {dict(Counter(states))}; {runs.total()} runs at members")
    yield Goal(title=f"requests of {_REQUESTS} that are lost", measured=_REQUESTS - len(kept), limit=0, unit="")
    yield Goal(title="requests that have run twice", measured=runs.total() - len(runs), limit=0, unit="")


# Many requests


def _time_ms(action: Callable[[], object]) -> float:
    began = time.perf_counter()
    action()
    return 1000 * (time.perf_counter() - began)


def _time_requests(port: int, polled: str) -> tuple[float, float]:
    """The new request is deleted again."""
    new: list[str] = []
    accept_ms = _time_ms(lambda: new.append(_submit(port)))
    _ask(port, "DELETE", new[0])
    return accept_ms, _time_ms(partial(_show, port, polled))


def _time_start_s(cluster: Cluster, port: int, location: str) -> float:
    """From the start of the process to its first answer about a stored request."""
    killed = psutil.Process(cluster.member(_GATEWAY)["pid"])
    killed.kill()
    _show(port, location)
    answered_s = time.clock_gettime(time.CLOCK_BOOTTIME)
    ticks = (
        Path(f"/proc/{cluster.member(_GATEWAY)['pid']}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[19]
    )
    return answered_s - int(ticks) / os.sysconf("SC_CLK_TCK")


def _compare(pools: Mapping[int, Cluster], locations: Mapping[int, list[str]], state: str) -> Iterator[Goal]:
    time.sleep(SETTLE_S)
    rounds = [[_time_requests(port, random.choice(locations[port])) for port in pools] for _ in range(_ROUNDS)]  # noqa: S311 - any
    title = f"with {len(list(locations.values())[1])} {state} requests"
    for at, name in enumerate(("accepting one", "a poll")):
        few, many = (statistics.median(each[pool][at] for each in rounds) for pool in (0, 1))
        print(f"{name}: {many:.2f} ms {title}, {few:.2f} ms with {_FEW}")
        yield Goal(title=f"{name}, {title}", measured=many / few, limit=2)
    few, many = (read_gateway_mb(each, "VmRSS") for each in pools.values())
    yield Goal(title=f"the gateway's growth {title}, from {few:.0f} MB", measured=many - few, limit=50, unit="MB")
    few, many = (_time_start_s(cluster, port, locations[port][-1]) for port, cluster in pools.items())
    yield Goal(title=f"its start {title}; with {_FEW}: {few:.2f} s", measured=many, limit=2, unit="s")


def _measure_many(directory: Path, count: int) -> Iterator[Goal]:
    ports = free_port(), free_port()
    with (
        _run_pool(directory, ports[0]) as small,
        _run_pool(directory, ports[1]) as large,
        ThreadPoolExecutor(4) as threads,
    ):
        pools, locations = dict(zip(ports, (small, large), strict=True)), dict[int, list[str]]()
        for (port, cluster), size in zip(pools.items(), (_FEW, count), strict=True):
            (cluster.directory / "hold").touch()
            locations[port] = list(threads.map(partial(_submit, port), range(size)))
        yield from _compare(pools, locations, "waiting")
        for cluster in pools.values():
            (cluster.directory / "hold").unlink()
        for cluster in pools.values():
            wait_until(
                lambda cluster=cluster: not cluster.status()["services"][0]["stored"]["waiting"], count, "answers"
            )
        yield from _compare(pools, locations, "answered")


def _measure(directory: Path, count: int, soak_minutes: float, seed: int) -> int:
    print(conditions())
    goals = [*_measure_faults(directory, seed), *_measure_many(directory, count)]
    goals += asyncio.run(measure_load(directory, soak_minutes, seed))
    print("\ntargets", *(each.line for each in goals), sep="\n")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument(
        "--count", type=int, default=10_000, help="the stored requests of the large pool (default: 10000)"
    )
    parser.add_argument("--soak-minutes", type=float, default=20, help="the length of the soak (default: 20)")
    parser.add_argument("--seed", type=int, default=1, help="for the times of kills and calls (default: 1)")
    given = parser.parse_args()
    return run(lambda directory: _measure(directory, given.count, given.soak_minutes, given.seed))


if __name__ == "__main__":
    sys.exit(main())
