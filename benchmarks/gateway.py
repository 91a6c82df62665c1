"""Measures a pool of HTTP servers, by its gateway and by `slot`, beside LitServe, mosec and HAProxy.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import heapq
import json
import os
import random
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from balancing.children import Child, ChildError
from balancing.goals import Goal, is_broken
from balancing.proxies import web_haproxy
from balancing.whole_run import BROKEN_GOAL, NOTHING_MEASURED, conditions, run, say
from measure import processes
from peers.packages import cache_directory, python_program
from peers.peer import Launch, UnavailableError
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

_PROGRAMS = Path(__file__).resolve().parent / "balancing"
_CONTENDERS = "gateway", "litserve", "mosec", "slot", "haproxy"
_WORKERS, _CLIENTS, _CALLS, _WORK_S, _UTILISATION = 4, 2, 500, 0.1, 0.8
_DEADLINE_S = 120.0
_UPLOAD_MB = 1_000


class _Call(NamedTuple):
    at: float
    work_s: float
    client: int


class _Figures(NamedTuple):
    mean: float
    """By that of the ideal queue."""
    idle_ms: float
    cpu_ms: float
    failed: float


def draw_calls(seed: int, count: int = _CALLS) -> list[_Call]:
    """Return exponential work and Poisson arrivals, scaled to exactly the mean and the utilisation."""
    chance = random.Random(seed)  # noqa: S311 - no secret
    work = [chance.expovariate(1) for _ in range(count)]
    scale, span_s = _WORK_S * count / sum(work), count * _WORK_S / _WORKERS / _UTILISATION
    arrivals = sorted(chance.uniform(0, span_s) for _ in work)
    return [_Call(at, each * scale, chance.randrange(_CLIENTS)) for at, each in zip(arrivals, work, strict=True)]


def simulate(calls: Sequence[_Call]) -> float:
    """Return the mean time in a queue that costs nothing."""
    free_at, total_s = [0.0] * _WORKERS, 0.0
    for call in calls:
        heapq.heapreplace(free_at, end := max(call.at, free_at[0]) + call.work_s)
        total_s += end - call.at
    return total_s / len(calls)


# The contenders


def _configure(cluster: Cluster, gateway_port: int | None, release: int = 1) -> None:
    agent = {
        "executablePath": sys.executable,
        "commandLineArguments": f"{_PROGRAMS}/web_worker.py {{Port}} {release}",
        "hostName": "127.0.0.1",
        "serviceNames": ["W"],
        "processCount": _WORKERS,
        "probe": "http",
        "settleSeconds": 2,
    }
    service = {"queue": True, "requestCapacity": 1} | ({"gateway": {"port": gateway_port}} if gateway_port else {})
    configuration = {
        "clusterConfig": {"name": "pool", "applyChanges": "manual"},
        "agents": {"W": agent, "LoadBalancer": {}},
        "loadBalancerConfig": {"hostName": "127.0.0.1", "port": cluster.balancer_port, "services": {"W": service}},
    }
    (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))


@contextmanager
def _run_cluster(directory: Path, port: int, *, has_gateway: bool) -> Iterator[Cluster]:
    cluster = Cluster(directory, worker_ports=(), balancer_port=free_port() if has_gateway else port, prefix=("env",))
    cluster.name = "pool"
    _configure(cluster, port if has_gateway else None)
    try:
        cluster.launch()
        yield cluster
    finally:
        cluster.clean_up()


def _list_programs(name: str, directory: Path, port: int) -> list[Launch]:
    if name == "haproxy":
        ports = [free_port() for _ in range(_WORKERS)]
        workers = [Launch(command=(sys.executable, f"{_PROGRAMS}/web_worker.py", str(each))) for each in ports]
        return [*workers, web_haproxy(directory, port=port, locations=ports)]
    python = python_program(name, package=name, cache=cache_directory(), install=True).with_name("python")
    program = str(python), f"{_PROGRAMS}/{name}_server.py"
    if name == "litserve":
        return [Launch(command=(*program, str(port), str(_WORKERS)))]
    options = f"--address 127.0.0.1 --port {port} --timeout 15000 --path {directory}/m --log-level warning"
    return [Launch(command=(*program, *options.split()), environment={"WORKERS": str(_WORKERS)})]


@contextmanager
def _run_peer(name: str, directory: Path, port: int) -> Iterator[None]:
    with (directory / "log").open("w") as log:
        started = [
            subprocess.Popen(each.command, env=os.environ | each.environment, cwd=directory, stdout=log, stderr=log)
            for each in _list_programs(name, directory, port)
        ]
    try:
        yield
    finally:
        processes.kill_descendants(of=os.getpid())
        for each in started:
            each.wait()


# The calls


@contextmanager
def _connect(port: int, *, by_slot: bool = False) -> Iterator[list[Child]]:
    """Yield the clients when all workers answer, and connections and threads are warm."""
    with ExitStack() as stack:
        environment = {"ADDRESS": f"127.0.0.1:{port}", "BY_SLOT": "1" * by_slot}
        clients = [stack.enter_context(Child("web_client", **environment)) for _ in range(_CLIENTS)]
        burst = [_Call(0, 0.2, number % _CLIENTS) for number in range(2 * _WORKERS)]
        wait_until(lambda: len(_list_workers(_play(clients, burst))) == _WORKERS, _DEADLINE_S, "all workers")
        _play(clients, draw_calls(0, 100))
        yield clients


def _send(clients: Sequence[Child], calls: Sequence[_Call]) -> None:
    zero = time.monotonic() + 0.1
    for number, client in enumerate(clients):
        client.tell(calls=[(zero + each.at, each.work_s) for each in calls if each.client == number])


def _receive(clients: Sequence[Child]) -> list[dict[str, Any]]:
    return [result for each in clients for result in each.hear(deadline_s=_DEADLINE_S)]


def _play(clients: Sequence[Child], calls: Sequence[_Call]) -> list[dict[str, Any]]:
    _send(clients, calls)
    return _receive(clients)


def _list_workers(results: Sequence[dict[str, Any]]) -> set[int]:
    return {each["pid"] for each in results if "pid" in each}


# The measurements


def _race(name: str, directory: Path, calls: Sequence[_Call]) -> _Figures:
    directory.mkdir()
    port, is_ours = free_port(), name in {"gateway", "slot"}
    running = _run_cluster(directory, port, has_gateway=name != "slot") if is_ours else _run_peer(name, directory, port)
    with running, _connect(port, by_slot=name == "slot") as clients:
        time.sleep(8)  # Until a first configuration has passed its trial.
        pids = set(filter(processes.is_alive, processes.descendants(os.getpid())))
        before_ns = processes.clocked_ns(pids)
        results = _play(clients, calls)
        cpu_ms = (processes.clocked_ns(pids) - before_ns) / 1e6 / len(calls)
    good = sorted((each for each in results if "pid" in each), key=lambda each: (each["pid"], each["began"]))
    pairs = [(a, b) for a, b in pairwise(good) if a["pid"] == b["pid"] and b["due"] < a["ended"] - 0.02]
    idle_ms = 1000 * statistics.median(b["began"] - a["ended"] for a, b in pairs)
    mean = statistics.fmean(each["took_s"] for each in results) / simulate(calls)
    return _Figures(mean, idle_ms, cpu_ms, len(results) - len(good))


def _count_lost_in_deploy(cluster: Cluster, port: int) -> int:
    with _connect(port) as clients:
        _send(clients, draw_calls(1, 2 * _CALLS))
        _configure(cluster, port, release=2)
        done = cluster.run("apply", "--yes")
        results = _receive(clients)
    if done.returncode or len(_list_workers(results)) != 2 * _WORKERS:
        raise ChildError(f"the deploy has not replaced all members during the calls: {done.stdout}{done.stderr}")
    return sum("error" in each for each in results)


def _measure_upload_mb(cluster: Cluster, port: int) -> float:
    """Return how far the gateway's peak is above its memory before."""
    status = Path(f"/proc/{cluster.member('W-gateway/1')['pid']}/status")

    def read_mb(name: str) -> float:
        return int(status.read_text().partition(f"{name}:")[2].split()[0]) * 1024 / 1e6

    before_mb, size = read_mb("VmRSS"), _UPLOAD_MB * 1_000_000
    with closing(HTTPConnection("127.0.0.1", port, timeout=_DEADLINE_S)) as connection:
        connection.request("PUT", "/", [bytes(1_000_000)] * _UPLOAD_MB, {"Content-Length": str(size)})
        if (answer := connection.getresponse().read()) != b"%d" % size:
            raise ChildError(f"the upload has failed: {answer!r}")
    return read_mb("VmHWM") - before_mb


def _measure(directory: Path, *, rounds: int) -> int:
    print(conditions())
    found: dict[str, list[_Figures]] = {name: [] for name in _CONTENDERS}
    for seed in range(1, rounds + 1):
        for name in _CONTENDERS[:: 1 if seed % 2 else -1]:
            found[name].append(figures := _race(name, directory / f"{name}-{seed}", draw_calls(seed)))
            say(f"round {seed}, {name}: " + ", ".join(f"{key} {value:.3f}" for key, value in figures._asdict().items()))
    with _run_cluster(directory, port := free_port(), has_gateway=True) as cluster:
        lost, upload_mb = _count_lost_in_deploy(cluster, port), _measure_upload_mb(cluster, port)

    print(f"\n{'medians':10}{'mean/ideal':>12}{'idle ms':>12}{'CPU ms':>12}{'failed':>12}")
    for name, figures_of_rounds in found.items():
        print(f"{name:10}", *(f"{statistics.median(each):11.3f}" for each in zip(*figures_of_rounds, strict=True)))

    def compare(ours: str, peer: str, figure: str) -> float:
        pairs = zip(found[ours], found[peer], strict=True)
        return statistics.median(getattr(a, figure) / getattr(b, figure) for a, b in pairs)

    goals = [
        Goal(title="the gateway's mean, by LitServe's", measured=compare("gateway", "litserve", "mean"), limit=1.02),
        Goal(title="its CPU time, by LitServe's", measured=compare("gateway", "litserve", "cpu_ms"), limit=1),
        Goal(title="the mean with slot, by HAProxy's", measured=compare("slot", "haproxy", "mean"), limit=1.03),
        Goal(title=f"lost to a deploy, of {2 * _CALLS}", measured=lost, limit=0, unit="requests"),
        Goal(title="added to the gateway by an upload of 1 GB", measured=upload_mb, limit=20, unit="MB"),
    ]
    print("\ntargets", *(each.line for each in goals), sep="\n")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--quick", action="store_true", help="one round instead of five")
    rounds = 1 if parser.parse_args().quick else 5
    try:
        return run(lambda directory: _measure(directory, rounds=rounds), in_memory=True)
    except UnavailableError as error:
        say(f"a peer is missing: {error}")
        return NOTHING_MEASURED


if __name__ == "__main__":
    sys.exit(main())
