"""Measures the small costs that the manual refers to: ranking, metrics, an import, and the memory of each process.

Exit code: 0 if everything was measured; 2 if something could not be; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import random
import resource
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import psutil
from balancing.whole_run import conditions, run
from measure import processes
from peers.ours import program
from testbed.cluster import Cluster, make_cluster
from testbed.ports import free_port

from quaestor_actors.adapters.records.counter_file import MetricCounterFile
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.ranking import Candidate, IncrementalRanking, LeastLoaded, RankingUpdate
from quaestor_actors.core.location import Location
from quaestor_actors.core.metrics.counter_files import DISCOVER_LATENCY_BUCKETS

PROGRAMS = 600
BYSTANDERS = 1000
"""Further processes on the machine, which each scrape has to look at."""

_ROUNDS = 7
_MB = 1_000_000

Figure = tuple[float, str]


def _cpu_us(action: Callable[[], object], times: int, clock_s: Callable[[], float] = time.process_time) -> float:
    """Return the CPU time of one action: the median over some rounds of so many."""
    samples = []
    for _ in range(_ROUNDS):
        begin = clock_s()
        for _ in range(times):
            action()
        samples.append((clock_s() - begin) / times * 1e6)
    return statistics.median(samples)


def _ranking(count: int) -> Iterator[Figure]:
    draw = random.Random(count)  # noqa: S311 - no secret
    candidates = [
        Candidate(
            location=Location(service_name="Worker", host_name=f"host{number % 4}", port=5000 + number),
            report=LoadReport(request_capacity=100, current_requests=draw.randrange(100)),
        )
        for number in range(count)
    ]
    ranking = LeastLoaded()
    yield _cpu_us(lambda: ranking.rank(candidates, now=0.0), 50), f"us  sort {count:,} locations"
    order = IncrementalRanking(ranking)
    order.update((RankingUpdate(each.location, each) for each in candidates), now=0.0)

    def hand_out() -> None:
        (best,) = order.list_best(1, now=0.0)
        order.update([RankingUpdate(best.location, best.handed_out_to(best.handed_out + 1, now=0.0))], now=0.0)

    yield _cpu_us(hand_out, 2000), f"us  hand out the best of {count:,} locations that are kept sorted"


def _counting(directory: Path) -> Figure:
    tally = MetricCounterFile(directory / "answers.tally")
    return _cpu_us(
        lambda: tally.record_duration_in_histogram(DISCOVER_LATENCY_BUCKETS, 0.001), 20_000
    ), "us  count one answer of the balancer"


def _command_cpu_s(*arguments: object) -> float:
    def used_s() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    before = used_s()
    subprocess.run([str(program()), *map(str, arguments)], check=True, capture_output=True)
    return used_s() - before


def _importing(directory: Path) -> Iterator[Figure]:
    directory.mkdir()
    source = directory / "supervisord.conf"
    source.write_text("".join(f"[program:p{number}]\ncommand=sleep {number}\n" for number in range(PROGRAMS)))
    yield _command_cpu_s("import", source, "-c", directory), f"s   import {PROGRAMS} programs of supervisord"
    yield _command_cpu_s("check", "-c", directory), "s   check the result, which the import also does"


def _scraping(cluster: Cluster, port: int) -> Iterator[Figure]:
    actors = [each["pid"] for each in cluster.status()["actors"] if each["pid"]]
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def scrape() -> None:
        with direct.open(f"http://127.0.0.1:{port}/metrics") as response:
            response.read()

    def scrape_us() -> float:
        return _cpu_us(scrape, 10, lambda: processes.scheduled_ns(set(actors)) / 1e9)

    alone = scrape_us()
    yield alone, f"us  one scrape of the metrics, with {len(processes.all_pids())} processes on the machine"
    with ExitStack() as stack:
        for _ in range(BYSTANDERS):
            stack.callback(stack.enter_context(subprocess.Popen(["/bin/sleep", "1000"])).kill)
        yield (scrape_us() - alone) / BYSTANDERS, "us  each further process on the machine adds to a scrape"


def _memory(cluster: Cluster) -> Iterator[Figure]:
    # The launcher forks the process `commands` for the first command that it runs.
    cluster.run_process("status")
    for process in psutil.Process(cluster.status()["launcher_pid"]).children(recursive=True):
        title = " ".join(process.cmdline()).strip()
        if title.startswith("quaestor: "):
            yield process.memory_full_info().uss / _MB, f"MB  private memory of {title.rpartition(': ')[2]}"


def _running_cluster(directory: Path) -> Iterator[Figure]:
    directory.mkdir()
    cluster, port = make_cluster(directory, workers=4), free_port()
    cluster.configure(cluster_extra=f"  metrics: {{port: {port}}}")
    try:
        cluster.launch()
        yield from _scraping(cluster, port)
        yield from _memory(cluster)
    finally:
        cluster.clean_up()


def measure(directory: Path) -> int:
    """Print all figures."""
    print(conditions())
    parts = (_ranking(10), _ranking(1000), [_counting(directory)], _importing(directory / "import"))
    for part in (*parts, _running_cluster(directory / "cluster")):
        for value, text in part:
            print(f"{value:9.1f} {text}", flush=True)
    return 0


def main() -> int:
    """Read the command line, and measure."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--quick", action="store_true", help="changes nothing: a whole run takes half a minute")
    parser.parse_args()
    return run(measure, in_memory=True)


if __name__ == "__main__":
    sys.exit(main())
