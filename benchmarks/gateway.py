"""Measures a pool of HTTP servers, by its gateway and by `slot`, beside HAProxy.

It needs root, because it runs in namespaces with only loopback.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import statistics
import sys
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

from balancing import isolation, plain_race, web_pool
from balancing.children import Child, ChildError
from balancing.goals import Goal, is_broken
from balancing.plain_race import CALLS, DEADLINE_S, draw_plain, start_web_client
from balancing.simulation import take_fastest_free
from balancing.statistic import quantile
from balancing.web_calls import Call
from balancing.web_pool import WORKERS, RunPool, Site, configure, describe_peers, read_gateway_mb, run_cluster
from balancing.whole_run import BROKEN_GOAL, conditions, run_isolated, say
from testbed.cluster import Cluster

_CONTENDERS: dict[str, tuple[RunPool, Callable[[Site], Child]]] = {
    "gateway": (lambda site: run_cluster(site.directory, site.port, has_gateway=True), start_web_client),
    "slot": (
        lambda site: run_cluster(site.directory, site.port, has_gateway=False),
        partial(start_web_client, by_slot=True),
    ),
    "haproxy": (web_pool.run_haproxy, start_web_client),
}
"""What runs the pool, and what starts a client."""
_UPLOAD_MB = 1_000


class _Figures(NamedTuple):
    mean: float
    """By that of the ideal queue, as is `p99`."""
    p99: float
    idle_ms: float
    cpu_ms: float
    memory_mb: float
    failed: float


def _race(name: str, parent: Path, calls: Sequence[Call]) -> _Figures:
    run_pool, start_client = _CONTENDERS[name]
    with run_pool(site := Site.create(parent)):
        race = plain_race.race(partial(start_client, site), calls)
    times, ideal = [each["took_s"] for each in race.results], take_fastest_free(calls, [1] * WORKERS)
    mean, p99 = sum(times) / sum(ideal), quantile(times, 0.99) / quantile(ideal, 0.99)
    failed = sum("error" in each for each in race.results)
    return _Figures(mean, p99, race.idle_ms, race.cpu_ms, race.memory_mb, failed)


def _count_lost_in_deploy(cluster: Cluster, site: Site) -> int:
    with plain_race.connect(partial(start_web_client, site)) as clients:
        plain_race.send(clients, draw_plain(1, 2 * CALLS))
        configure(cluster, site.port, release=2)
        done = cluster.run("apply", "--yes")
        results = plain_race.receive(clients)
    if done.returncode or len(plain_race.list_workers(results)) != 2 * WORKERS:
        raise ChildError(f"the deploy has not replaced all members during the calls: {done.stdout}{done.stderr}")
    return sum("error" in each for each in results)


def _measure_upload_mb(cluster: Cluster, port: int) -> float:
    """Return how far the gateway's peak is above its memory before."""
    before_mb, size = read_gateway_mb(cluster, "VmRSS"), _UPLOAD_MB * 1_000_000
    with closing(HTTPConnection("127.0.0.1", port, timeout=DEADLINE_S)) as connection:
        connection.request("PUT", "/", [bytes(1_000_000)] * _UPLOAD_MB, {"Content-Length": str(size)})
        if (answer := connection.getresponse().read()) != b"%d" % size:
            raise ChildError(f"the upload has failed: {answer!r}")
    return read_gateway_mb(cluster, "VmHWM") - before_mb


def _measure(directory: Path, *, rounds: int) -> int:
    print(f"{conditions()}\npeers: {describe_peers()}")
    found: dict[str, list[_Figures]] = {name: [] for name in _CONTENDERS}
    for seed in range(1, rounds + 1):
        for name in list(_CONTENDERS)[:: 1 if seed % 2 else -1]:
            found[name].append(figures := _race(name, directory, draw_plain(seed)))
            say(f"round {seed}, {name}: " + ", ".join(f"{key} {value:.3f}" for key, value in figures._asdict().items()))
    site = Site.create(directory)
    with run_cluster(site.directory, site.port, has_gateway=True) as cluster:
        lost, upload_mb = _count_lost_in_deploy(cluster, site), _measure_upload_mb(cluster, site.port)

    titles = "mean/ideal", "p99/ideal", "idle ms", "CPU ms", "memory MB", "failed"
    print(f"\n{'contender':10}", *(f"{title:>11}" for title in titles))
    for name, figures_of_rounds in found.items():
        *others, failed = zip(*figures_of_rounds, strict=True)
        print(f"{name:10}", *(f"{each:11.3f}" for each in (*map(statistics.median, others), sum(failed))))

    goals = [
        Goal(title=f"lost to a deploy, of {2 * CALLS}", measured=lost, limit=0, unit="requests"),
        Goal(title="added to the gateway by an upload of 1 GB", measured=upload_mb, limit=20, unit="MB"),
        isolation.judge_packets(),
    ]
    print("\ntargets", *(each.line for each in goals), sep="\n")
    return BROKEN_GOAL if is_broken(goals) else 0


def main() -> int:
    """Run the measurements."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--quick", action="store_true", help="one round instead of three")
    rounds = 1 if parser.parse_args().quick else 3
    return run_isolated(lambda directory: _measure(directory, rounds=rounds), describe_peers)


if __name__ == "__main__":
    sys.exit(main())
