"""Measures a pool of HTTP servers, by its gateway and by `slot`, beside HAProxy, LitServe, mosec and Ray Serve.

It needs root, because it runs in namespaces with only loopback.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import heapq
import os
import random
import statistics
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from balancing import isolation
from balancing.children import Child, ChildError
from balancing.goals import Goal, is_broken
from balancing.statistic import quantile
from balancing.web_pool import (
    WORKERS,
    configure,
    describe_peers,
    install_peer,
    list_haproxy_programs,
    read_gateway_mb,
    run_cluster,
    run_programs,
)
from balancing.whole_run import BROKEN_GOAL, conditions, run_isolated, say
from measure import processes
from peers.peer import Launch
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

_PROGRAMS = Path(__file__).resolve().parent / "balancing"
_CONTENDERS = "gateway", "litserve", "mosec", "slot", "haproxy", "ray-queue", "ray"
_PEERS = "litserve", "mosec", "ray"
_RAY_ON_LOOPBACK = {
    "RAY_USAGE_STATS_ENABLED": "0",
    "RAY_USAGE_STATS_REPORT_URL": "http://127.0.0.1:9",  # It also reports that its reports are off.
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # Then it probes for no address of its own.
}
_CLIENTS, _CALLS, _WORK_S, _UTILISATION = 2, 500, 0.1, 0.8
_DEADLINE_S = 120.0
_UPLOAD_MB = 1_000


class _Call(NamedTuple):
    at: float
    work_s: float
    client: int


class _Figures(NamedTuple):
    mean: float
    """By that of the ideal queue, as is `p99`."""
    p99: float
    idle_ms: float
    cpu_ms: float
    memory_mb: float
    failed: float


def draw_calls(seed: int, count: int = _CALLS) -> list[_Call]:
    """Return exponential work and Poisson arrivals, scaled to exactly the mean and the utilisation."""
    chance = random.Random(seed)  # noqa: S311 - no secret
    work = [chance.expovariate(1) for _ in range(count)]
    scale, span_s = _WORK_S * count / sum(work), count * _WORK_S / WORKERS / _UTILISATION
    arrivals = sorted(chance.uniform(0, span_s) for _ in work)
    return [_Call(at, each * scale, chance.randrange(_CLIENTS)) for at, each in zip(arrivals, work, strict=True)]


def simulate(calls: Sequence[_Call]) -> list[float]:
    """Return the time of each call in a queue that costs nothing."""
    free_at, times = [0.0] * WORKERS, []
    for call in calls:
        heapq.heapreplace(free_at, end := max(call.at, free_at[0]) + call.work_s)
        times.append(end - call.at)
    return times


# The contenders


def _confine_ray(home: Path) -> dict[str, str]:
    """Return the environment of Ray's processes."""
    # Without this file, it asks the clouds' metadata addresses where it runs.
    (home / "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")
    return _RAY_ON_LOOPBACK | {"HOME": str(home), "PYTHONPATH": str(_PROGRAMS)}


def _list_programs(name: str, directory: Path, port: int) -> list[Launch]:
    if name == "haproxy":
        return list_haproxy_programs(directory, port)
    peer = name.partition("-")[0]
    program = str(install_peer(peer)), f"{_PROGRAMS}/{peer}_server.py"
    if peer == "ray":
        return [Launch(command=(*program, str(port), str(WORKERS), name), environment=_confine_ray(directory))]
    if name == "litserve":
        return [Launch(command=(*program, str(port), str(WORKERS)))]
    options = f"--address 127.0.0.1 --port {port} --timeout 15000 --path {directory}/m --log-level warning"
    return [Launch(command=(*program, *options.split()), environment={"WORKERS": str(WORKERS)})]


# The calls


def _start_client(name: str, directory: Path, port: int) -> Child:
    if name == "ray-queue":
        return Child("ray_client", install_peer("ray"), **_confine_ray(directory))
    return Child("web_client", ADDRESS=f"127.0.0.1:{port}", BY_SLOT="1" * (name == "slot"))


@contextmanager
def _connect(name: str, directory: Path, port: int) -> Iterator[list[Child]]:
    """Yield the clients when all workers answer, and connections and threads are warm."""
    with ExitStack() as stack:
        clients = [stack.enter_context(_start_client(name, directory, port)) for _ in range(_CLIENTS)]
        burst = [_Call(0, 0.2, number % _CLIENTS) for number in range(2 * WORKERS)]
        wait_until(lambda: len(_list_workers(_play(clients, burst))) == WORKERS, _DEADLINE_S, "all workers")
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


def _read_clocks() -> dict[int, int]:
    """Return the CPU time of each running process in nanoseconds. Ray ends spare processes at any time."""
    clocks = {}
    for pid in filter(processes.is_alive, processes.descendants(os.getpid())):
        with suppress(OSError):
            clocks[pid] = processes.clocked_ns([pid])
    return clocks


def _race(name: str, directory: Path, calls: Sequence[_Call]) -> _Figures:
    directory.mkdir()
    port = free_port()
    running = (
        run_cluster(directory, port, has_gateway=name != "slot")
        if name in {"gateway", "slot"}
        else run_programs(_list_programs(name, directory, port), directory)
    )
    with running, _connect(name, directory, port) as clients:
        time.sleep(8)  # Until a first configuration has passed its trial.
        before = _read_clocks()
        results = _play(clients, calls)
        after = _read_clocks()
        memory_mb = processes.proportional_bytes(after) / 1e6
    cpu_ms = sum(ns - before.get(pid, 0) for pid, ns in after.items()) / 1e6 / len(calls)
    good = sorted((each for each in results if "pid" in each), key=lambda each: (each["pid"], each["began"]))
    pairs = [(a, b) for a, b in pairwise(good) if a["pid"] == b["pid"] and b["due"] < a["ended"] - 0.02]
    idle_ms = 1000 * statistics.median(b["began"] - a["ended"] for a, b in pairs)
    times, ideal = [each["took_s"] for each in results], simulate(calls)
    mean, p99 = sum(times) / sum(ideal), quantile(times, 0.99) / quantile(ideal, 0.99)
    return _Figures(mean, p99, idle_ms, cpu_ms, memory_mb, len(results) - len(good))


def _count_lost_in_deploy(cluster: Cluster, port: int) -> int:
    with _connect("gateway", cluster.directory, port) as clients:
        _send(clients, draw_calls(1, 2 * _CALLS))
        configure(cluster, port, release=2)
        done = cluster.run("apply", "--yes")
        results = _receive(clients)
    if done.returncode or len(_list_workers(results)) != 2 * WORKERS:
        raise ChildError(f"the deploy has not replaced all members during the calls: {done.stdout}{done.stderr}")
    return sum("error" in each for each in results)


def _measure_upload_mb(cluster: Cluster, port: int) -> float:
    """Return how far the gateway's peak is above its memory before."""
    before_mb, size = read_gateway_mb(cluster, "VmRSS"), _UPLOAD_MB * 1_000_000
    with closing(HTTPConnection("127.0.0.1", port, timeout=_DEADLINE_S)) as connection:
        connection.request("PUT", "/", [bytes(1_000_000)] * _UPLOAD_MB, {"Content-Length": str(size)})
        if (answer := connection.getresponse().read()) != b"%d" % size:
            raise ChildError(f"the upload has failed: {answer!r}")
    return read_gateway_mb(cluster, "VmHWM") - before_mb


def _measure(directory: Path, *, rounds: int) -> int:
    print(f"{conditions()}\npeers: {describe_peers(*_PEERS)}")
    found: dict[str, list[_Figures]] = {name: [] for name in _CONTENDERS}
    for seed in range(1, rounds + 1):
        for name in _CONTENDERS[:: 1 if seed % 2 else -1]:
            found[name].append(figures := _race(name, directory / f"{name}-{seed}", draw_calls(seed)))
            say(f"round {seed}, {name}: " + ", ".join(f"{key} {value:.3f}" for key, value in figures._asdict().items()))
    with run_cluster(directory, port := free_port(), has_gateway=True) as cluster:
        lost, upload_mb = _count_lost_in_deploy(cluster, port), _measure_upload_mb(cluster, port)

    titles = "mean/ideal", "p99/ideal", "idle ms", "CPU ms", "memory MB", "failed"
    print(f"\n{'medians':10}", *(f"{title:>11}" for title in titles))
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
        Goal(title="sent beyond loopback", measured=isolation.count_packets_without_route(), limit=0, unit="packets"),
    ]
    print("\ntargets", *(each.line for each in goals), sep="\n")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--quick", action="store_true", help="one round instead of five")
    rounds = 1 if parser.parse_args().quick else 5
    return run_isolated(lambda directory: _measure(directory, rounds=rounds), lambda: describe_peers(*_PEERS))


if __name__ == "__main__":
    sys.exit(main())
