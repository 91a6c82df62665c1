"""Measures what the HTTP API costs, and how soon a client hears of a crash.

Ten clients follow the events of 300 members. The members are of one agent, and then of 300.

Exit code: 0 if every goal is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import socket
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from queue import SimpleQueue
from textwrap import dedent
from typing import Any

import psutil
from balancing.whole_run import BROKEN_GOAL, conditions, run, say
from measure import processes
from testbed.api_cluster import TOKENS, ApiClient, api_keys
from testbed.cluster import Cluster
from testbed.ports import free_port

MEMBERS = 300
CLIENTS = 10
REQUESTS = 200
CRASHES = 50
CRASH_EVERY_S = 0.2
_SETTLE_S = 10.0
"""After the launch, the tree still has something to do."""
_MB = 1_000_000
_START_S = 120.0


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


def _agents(count: int) -> str:
    """Return so many agents that have all members together."""
    return "".join(
        dedent(f"""
            - agentType: Sleeper{number}
              executablePath: /bin/sleep
              commandLineArguments: "100000"
              processCount: {MEMBERS // count}
              probe: none
              clusterShutdownAction: Kill
            """)
        for number in range(1, count + 1)
    )


@contextmanager
def _running(folder: Path, agents: int, *, has_api: bool = True) -> Iterator[tuple[Cluster, ApiClient]]:
    folder.mkdir()
    port = free_port()
    cluster = Cluster(directory=folder, worker_ports=(), balancer_port=0)
    cluster.write(_agents(agents), cluster_extra=api_keys(folder, port) if has_api else "")
    try:
        cluster.launch()
        time.sleep(_SETTLE_S)
        yield cluster, ApiClient(port)
    finally:
        cluster.clean_up()
        # The members are this program's zombies now, and the next cluster would read each of them when it measures.
        processes.reap()


class Client(AbstractContextManager["Client"]):
    """A client that follows the events, and notes when it hears of a failed process."""

    def __init__(self, port: int) -> None:
        """Connect, and read on a thread until the context ends."""
        self.heard: SimpleQueue[tuple[str, float]] = SimpleQueue()
        self._socket = socket.create_connection(("127.0.0.1", port))
        token = TOKENS["grafana"].split()[1]
        head = ("GET /v1/events?follow=true HTTP/1.1", "Host: localhost", "Accept: text/event-stream")
        self._socket.sendall("\r\n".join([*head, f"Authorization: Bearer {token}", "", ""]).encode())
        self._is_open = threading.Event()
        self._thread = threading.Thread(target=self._read)
        self._thread.start()
        self._is_open.wait(_START_S)

    def _read(self) -> None:
        with self._socket.makefile("rb") as stream:
            for line in stream:
                at = time.monotonic()
                if line.startswith(b"data: "):
                    events = json.loads(line.removeprefix(b"data: "))["events"]
                    for event in events:
                        if event["failed"]:
                            self.heard.put((event["subject"], at))
                elif line.startswith(b"id: "):
                    self._is_open.set()

    def __exit__(self, *_: object) -> None:
        """Disconnect."""
        self._socket.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._socket.close()


def _percent(pid: int, seconds: float, act: Callable[[], Any] | None = None) -> float:
    """Return how much of one processor a process takes while something goes on."""
    before, began = processes.scheduled_ns([pid]), time.monotonic()
    if act is not None:
        act()
    time.sleep(max(0.0, seconds - (time.monotonic() - began)))
    return (processes.scheduled_ns([pid]) - before) / (time.monotonic() - began) / 1e7


def _crash_some(cluster: Cluster, client: Client) -> list[float]:
    """Kill members one after the other, and return how many ms later the client heard of each."""
    members = [each for each in cluster.status()["members"] if each["state"] == "serving"][:CRASHES]
    delays_ms = []
    for member in members:
        began = time.monotonic()
        os.kill(member["pid"], signal.SIGKILL)
        while (heard := client.heard.get(timeout=_START_S))[0] != member["member"]:
            pass
        delays_ms.append((heard[1] - began) * 1000)
        time.sleep(CRASH_EVERY_S)
    return delays_ms


def _measured(cluster: Cluster, api: ApiClient, what: str, rest_s: float) -> Iterator[Figure]:
    pid = cluster.actor_pid("api")
    memory = psutil.Process(pid).memory_full_info()
    yield Figure(text=f"{what}: memory of the API's process, PSS, MB", value=memory.pss / _MB, goal=45)
    yield Figure(text=f"{what}: the same, its own pages, MB", value=memory.uss / _MB)
    yield Figure(text=f"{what}: the same, with all that it shares with other actors (RSS), MB", value=memory.rss / _MB)
    yield Figure(text=f"{what}: idle for {rest_s:g} s, % of a CPU", value=_percent(pid, rest_s), goal=0.05)
    before = processes.scheduled_ns([pid])
    for _ in range(REQUESTS):
        api.get("/v1/status")
    spent_ms = (processes.scheduled_ns([pid]) - before) / 1e6 / REQUESTS
    yield Figure(text=f"{what}: CPU time of a status request, ms", value=spent_ms)
    with ExitStack() as opened:
        before = processes.scheduled_ns([pid])
        clients = [opened.enter_context(Client(api.port)) for _ in range(CLIENTS)]
        spent_ms = (processes.scheduled_ns([pid]) - before) / 1e6 / CLIENTS
        yield Figure(text=f"{what}: CPU time to open the events for a client, ms", value=spent_ms)
        text = f"{what}: {CLIENTS} clients open for {rest_s:g} s, % of a CPU"
        yield Figure(text=text, value=_percent(pid, rest_s), goal=3)
        delays_ms: list[float] = []
        spent = _percent(pid, 0, lambda: delays_ms.extend(_crash_some(cluster, clients[0])))
        yield Figure(text=f"{what}: from a crash to a client, median ms", value=statistics.median(delays_ms), goal=200)
        yield Figure(text=f"{what}: the same, longest of {CRASHES}, ms", value=max(delays_ms), goal=200)
        text = f"{what}: {CLIENTS} clients while {CRASHES} members crash one after the other, % of a CPU"
        yield Figure(text=text, value=spent)
    memory = psutil.Process(pid).memory_full_info()
    yield Figure(text=f"{what}: memory afterwards, PSS, MB", value=memory.pss / _MB, goal=45)


def _tree(cluster: Cluster) -> float:
    """Return the memory of all processes of a cluster but its members, in MB."""
    members = {each["pid"] for each in cluster.status()["members"]}
    return processes.proportional_bytes({each.pid for each in cluster.processes()} - members) / _MB


def _without(folder: Path) -> Iterator[Figure]:
    """Compare a cluster that has an API with one that has none."""
    with _running(folder / "with", 1) as (cluster, _):
        its_mb = _tree(cluster)
    with _running(folder / "without", 1, has_api=False) as (cluster, _):
        assert all(each["name"] != "api" for each in cluster.status()["actors"])  # noqa: S101 - what is measured
        yield Figure(text="all actors of a cluster without an API, PSS, MB", value=(others_mb := _tree(cluster)))
    yield Figure(text="an API adds to that, MB", value=its_mb - others_mb, goal=45)


def measure(agents: Sequence[int], rest_s: float, folder: Path) -> int:
    """Measure, show each figure, and return the exit code."""
    say(conditions())
    print(conditions())
    figures = []

    def show(found: Iterator[Figure]) -> None:
        for figure in found:
            print(figure, flush=True)
            figures.append(figure)

    show(_without(folder))
    for count in agents:
        with _running(folder / str(count), count) as (cluster, api):
            show(_measured(cluster, api, f"{count} agent{'s' * (count > 1)}", rest_s))
    return BROKEN_GOAL if any(str(figure).startswith("FAIL") for figure in figures) else 0


def main() -> int:
    """Read the command line, and measure."""
    parser = argparse.ArgumentParser(
        description=(__doc__ or "").partition("\n")[0], epilog="example: make bench NAME=api"
    )
    parser.add_argument("--agents", type=int, nargs="*", default=[1, MEMBERS], help="default: %(default)s")
    parser.add_argument("--quick", action="store_true", help="with shorter rests, for a first look")
    chosen = parser.parse_args()
    return run(lambda folder: measure(chosen.agents, 10.0 if chosen.quick else 60.0, folder))


if __name__ == "__main__":
    sys.exit(main())
