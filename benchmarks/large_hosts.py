"""Measures commands on three hosts with 1,000 agents each and on ten with 100, and what the hosts exchange at rest.

The hosts are trees on loopback addresses. Each has a notifier and a balancer, and all share an etcd and a floating
member. Three hosts with 10 agents each are the baseline for the cost at rest.

Exit code: 0 if every goal is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import re
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from balancing.children import ChildError
from balancing.whole_run import BROKEN_GOAL, conditions, run, say
from measure import processes
from testbed.etcd import run_etcd
from testbed.event_rings import events_in
from testbed.host_cluster import HostCluster, make_hosts, start_hosts
from testbed.ports import free_port
from testbed.shop import sleepers

COMMAND_LIMIT_S = 1.0
REST_RATIO_LIMIT = 2.0
"""By how much the cost at rest may exceed that of a hundredth of the agents."""
_SETTLE_S = 6.0
_DOCTOR_HAS_FINDINGS = 3
_FLOATING = (
    "- {agentType: Floater, executablePath: /bin/sleep, commandLineArguments: '100000', probe: none,"
    " floating: {count: 1}}\n"
    "- agentType: LoadBalancer\n"
)
COMMANDS = (
    "status",
    *(f"status -o {form}" for form in ("wide", "tsv", "json", "yaml")),
    "status Sleeper7",
    "tree",
    "explain Sleeper7/1@a2",
    "hosts",
    "top",
    "events",
    "logs",
    "logs Sleeper7/1@a2",
    "doctor",
    "plan",
    "restart Sleeper7/1@a2",
    "wait",
)


@dataclass(frozen=True, slots=True)
class Size:
    """The number of hosts, and of the agents of each."""

    hosts: int
    agents: int

    def __str__(self) -> str:
        return f"{self.hosts}x{self.agents}"


BASELINE, LARGE, WIDE = Size(3, 10), Size(3, 1000), Size(10, 100)


@dataclass(frozen=True, slots=True, kw_only=True)
class Figure:
    """One line of the table."""

    text: str
    value: float
    goal: float | None = None
    """The greatest value that is good."""

    def __str__(self) -> str:
        verdict = "" if self.goal is None else "PASS" if self.value <= self.goal else "FAIL"
        goal = "" if self.goal is None else f"<= {self.goal:g}"
        return f"{verdict:5}{self.value:9.2f}   {goal:8}{self.text}"


@contextmanager
def run_hosts(directory: Path, size: Size) -> Iterator[list[HostCluster]]:
    """Start all hosts at once, and yield them when all members serve."""
    agents = sleepers(size.agents, [f"Sleeper{number}" for number in range(size.agents)]) + _FLOATING
    addresses, port = [f"127.0.0.{number + 1}" for number in range(size.hosts)], free_port()
    # The path of a Unix socket must be short.
    with TemporaryDirectory() as etcd_directory, run_etcd(Path(etcd_directory)) as etcd:
        address, etcd_port = etcd.nodes[0].endpoint
        agents += f"- {{agentType: KeyValueStore, hostName: {address}, ports: [{etcd_port}], processCount: 0}}\n"
        keys = "notify: {nobody: {program: /bin/true}}"
        hosts = make_hosts(directory, addresses=addresses, agents=agents, cluster_extra=keys)
        for host in hosts:
            # The installed command, so that launchers and commands have the same code.
            host.prefix = ("env",)
            (host.directory / "quaestor.loadbalancer.config.yml").write_text(f"loadBalancerConfig: {{port: {port}}}\n")
        try:
            start_hosts(hosts)
            yield hosts
        finally:
            for host in hosts:
                host.clean_up()
            processes.reap()


def _count_bytes_between_hosts(hosts: Sequence[HostCluster]) -> dict[tuple[str, str], int]:
    """Return the bytes that each open TCP connection between two hosts has received, by its two ends."""
    command = ["ss", "--tcp", "--info", "--numeric", "--no-header", "--oneline", "state", "established"]
    addresses, found = {host.address for host in hosts}, {}
    for line in subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines():
        own, peer = line.split()[2:4]
        ends = {own.rpartition(":")[0], peer.rpartition(":")[0]}
        if len(ends & addresses) > 1 and (received := re.search(r"bytes_received:(\d+)", line)):
            found[own, peer] = int(received[1])
    return found


def _measure_rest(hosts: Sequence[HostCluster], seconds: float) -> tuple[float, float]:
    """Return the kB a second that a host receives from others, and the % of a CPU that its root and `hosts` take."""
    pids = [each["pid"] for each in hosts[0].status()["actors"] if each["name"] in {"root", "hosts"}]
    time.sleep(_SETTLE_S)
    before, before_ns, began = _count_bytes_between_hosts(hosts), processes.scheduled_ns(pids), time.monotonic()
    time.sleep(seconds)
    used_ns, after = processes.scheduled_ns(pids) - before_ns, _count_bytes_between_hosts(hosts)
    received = sum(count - before.get(ends, 0) for ends, count in after.items())
    divisor = (time.monotonic() - began) * len(hosts)
    return received / 1e3 / divisor, used_ns / 1e7 / divisor


def _time_command(host: HostCluster, command: str) -> float:
    files = ("-c", str(host.directory), "--host", host.host) if command in {"doctor", "plan"} else ()
    began = time.monotonic()
    answer = host.run_process(*command.split(), *files)
    took_s = time.monotonic() - began
    if answer.returncode not in {0, _DOCTOR_HAS_FINDINGS} or "does not answer" in answer.stdout + answer.stderr:
        raise ChildError(
            f"`quaestor {command}` exited with {answer.returncode}: {answer.stderr or answer.stdout[:500]}"
        )
    return took_s


def _count_losses(hosts: Sequence[HostCluster]) -> int:
    files = (file for host in hosts for file in (host.directory / "log").rglob("hosts.events"))
    return sum(event.after == "lost" for file in files for event in events_in(file))


def _measure_sizes(directory: Path, sizes: Sequence[Size], rounds: int, rest_s: float) -> Iterator[Figure]:
    baseline = None
    for size in (BASELINE, *sizes):
        say(f"starting {size}")
        (place := directory / str(size)).mkdir()
        with run_hosts(place, size) as hosts:
            costs = _measure_rest(hosts, rest_s)
            baseline = baseline or costs
            for what, cost, least in zip(
                ("kB/s from other hosts", "% of a CPU in root and hosts"), costs, baseline, strict=True
            ):
                yield Figure(text=f"{size}: at rest, {what}, for each host", value=cost)
                if size == LARGE:
                    yield Figure(text=f"{size}: the same, to {BASELINE}", value=cost / least, goal=REST_RATIO_LIMIT)
            if size == BASELINE:
                continue
            for command in COMMANDS:
                took_s = statistics.median(_time_command(hosts[0], command) for _ in range(rounds))
                yield Figure(text=f"{size}: quaestor {command}, median s", value=took_s, goal=COMMAND_LIMIT_S)
            yield Figure(text=f"{size}: hosts taken for lost, since the start", value=_count_losses(hosts), goal=0)


def measure(directory: Path, sizes: Sequence[Size], rounds: int, rest_s: float) -> int:
    """Measure, show each figure, and return the exit code."""
    print(conditions())
    is_broken = False
    for figure in _measure_sizes(directory, sizes, rounds, rest_s):
        print(figure, flush=True)
        is_broken |= figure.goal is not None and figure.value > figure.goal
    return BROKEN_GOAL if is_broken else 0


def main() -> int:
    """Read the command line, and measure."""
    sizes = {str(each): each for each in (LARGE, WIDE)}
    parser = argparse.ArgumentParser(
        description=(__doc__ or "").partition("\n")[0], epilog="example: make bench NAME=large_hosts"
    )
    parser.add_argument("--quick", action="store_true", help="with fewer rounds and shorter rests, for a first look")
    parser.add_argument("--only", choices=sizes, help="one size: hosts x agents")
    chosen = parser.parse_args()
    rounds, rest_s = (3, 10.0) if chosen.quick else (7, 30.0)
    wanted = [sizes[chosen.only]] if chosen.only else list(sizes.values())
    return run(lambda directory: measure(directory, wanted, rounds, rest_s))


if __name__ == "__main__":
    sys.exit(main())
