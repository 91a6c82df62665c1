"""Adds and removes a thousand agents, jobs, groups and clients, and shows what each process keeps of them.

Exit code: 0 if every target is kept; 1 if one is not; 2 if something could not be measured; 130 after Ctrl+C.
"""

from __future__ import annotations

import argparse
import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, fields
from http.client import HTTPConnection
from pathlib import Path

from balancing.goals import Goal, is_broken
from balancing.whole_run import BROKEN_GOAL, conditions, run, say
from leading.peers_daemon import daemon_processes, peers_folder
from measure import processes
from measure.deployment import Deployment
from measure.follower import DeadlineError
from peers.ours import BALANCER_FILE, CLUSTER_FILE, Ours, program
from testbed.api_cluster import TOKENS, ApiClient
from testbed.ports import free_port

from quaestor_actors.cluster import Cluster

EXAMPLE = "example: .venv/bin/python benchmarks/churn.py --quick --measure agents"
MEMORY_LIMIT_MB = 1.0
"""The greatest growth of a process. Python's allocator takes memory in steps of this size."""

_BATCH = 50
_WARM_UP_BATCHES = 4
"""They load the code, and take each process to the size that one batch needs."""
_DEADLINE_S = 120.0
_REST_S = 12.0
"""Longer than idle connections, threads and the command server last."""
_SERVICE_KEYS = {"clusterShutdownAction": "Kill", "startupWaitSeconds": _DEADLINE_S}
_NOTIFIES = (
    "use Socket; socket(S, AF_UNIX, SOCK_DGRAM, 0); ($to = $ENV{NOTIFY_SOCKET}) =~ s/@/\\0/;"
    'send(S, "READY=1", 0, pack_sockaddr_un($to)); sleep'
)


@dataclass(frozen=True, slots=True)
class Usage:
    """What one process holds."""

    memory_mb: float
    """Its anonymous memory, resident or swapped. Unlike PSS, this does not change when it copies a shared page."""
    descriptors: int
    watches: int
    threads: int


@dataclass(frozen=True, slots=True)
class Census:
    """What a cluster and its peers daemon hold."""

    usage_by_process: Mapping[str, Usage]
    runtime_files: int
    metric_series: int


def _measure_usage(pid: int) -> Usage:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    descriptors = list(Path(f"/proc/{pid}/fdinfo").iterdir())
    watches = 0
    for each in descriptors:
        with suppress(FileNotFoundError):
            watches += each.read_text().count("inotify wd:")
    memory_kb = sum(int(status[name].split()[0]) for name in ("RssAnon", "VmSwap"))
    return Usage(memory_kb / 1000, len(descriptors), watches, int(status["Threads"]))


def _wait_until(what: str, is_so: Callable[[], bool]) -> None:
    deadline = time.monotonic() + _DEADLINE_S
    while not is_so():
        if time.monotonic() > deadline:
            raise DeadlineError(f"{what} within {_DEADLINE_S:g} s")
        time.sleep(0.1)


class ChurnedCluster:
    """A cluster with a balancer, metrics, an API and alerts, whose agents, groups and clients come and go."""

    def __init__(self, directory: Path) -> None:
        """Write the configuration, without starting anything."""
        self._directory = directory
        self._api, self._metrics_port, self._script = ApiClient(free_port()), free_port(), directory / "notifies.pl"
        launch = Ours().configure(directory)
        self._environment = {**os.environ, **launch.environment}
        self.deployment = Deployment(launch, directory=directory, is_member=lambda _: False)
        self._script.write_text(_NOTIFIES)
        (directory / "tokens").touch(mode=0o600)
        (directory / "tokens").write_text(f"{self._api.name} {TOKENS[self._api.name]}\n")
        balancer = {"loadBalancerConfig": {"hostName": "127.0.0.1", "port": free_port()}}
        (directory / BALANCER_FILE).write_text(json.dumps(balancer))
        self._write_configuration({})

    def _build_agent(self, name: str, number: int) -> dict[str, object]:
        if number % 2:
            return {"executablePath": "perl", "commandLineArguments": str(self._script), "probe": "notify"}
        checked = {"probe": "exec", "probeCommand": "true", "serviceNames": [name]}
        return {"executablePath": "sleep", "commandLineArguments": "1000000", **checked}

    def _write_configuration(self, agents: Mapping[str, Mapping[str, object]]) -> None:
        settings = {
            "name": "benchmark",
            "metrics": {"port": self._metrics_port},
            "api": {"port": self._api.port, "tokensFile": str(self._directory / "tokens")},
            "notify": {"nobody": {"program": "true"}},
        }
        staying = {f"Stays{number}": self._build_agent("Stays", number) for number in range(2)}
        listed = [
            {"agentType": name, **keys, **({} if "schedule" in keys else _SERVICE_KEYS)}
            for name, keys in (staying | dict(agents)).items()
        ]
        document = {"clusterConfig": settings, "agents": [*listed, {"agentType": "LoadBalancer"}]}
        (self._directory / "new").write_text(json.dumps(document))
        (self._directory / "new").replace(self._directory / CLUSTER_FILE)

    def _run_command(self, *words: str) -> None:
        done = subprocess.run([program(), *words], env=self._environment, capture_output=True, text=True, check=False)
        if done.returncode:
            raise OSError(f"quaestor {words[0]} ended with code {done.returncode}: {done.stdout}{done.stderr}")

    def _apply(self, agents: Mapping[str, Mapping[str, object]]) -> None:
        self._write_configuration(agents)
        self._run_command("apply", "--yes", "--timeout", str(_DEADLINE_S))

    def _scrape_metrics(self) -> list[str]:
        with closing(HTTPConnection("127.0.0.1", self._metrics_port, timeout=_DEADLINE_S)) as connection:
            connection.request("GET", "/metrics")
            return [line for line in connection.getresponse().read().decode().splitlines() if not line.startswith("#")]

    def churn_agents(self, names: Sequence[str]) -> None:
        """Add agents, restart their members, and remove them."""
        self._apply({name: self._build_agent(name, number) for number, name in enumerate(names)})
        self._run_command("restart", *names)
        self._scrape_metrics()
        self._apply({})

    def churn_jobs(self, names: Sequence[str]) -> None:
        """Add jobs, run each once, and remove them."""
        self._apply(dict.fromkeys(names, {"executablePath": "true", "schedule": "@yearly"}))  # noqa: RUF024 - only read
        self._run_command("run-now", *names)
        self._scrape_metrics()
        self._apply({})

    def churn_groups(self, names: Sequence[str]) -> None:
        """Form groups of two members that offer a service, exchange a message, and share a state."""
        with ExitStack() as groups:
            for name in names:
                groups.enter_context(Cluster(name, f"{name}-a", on_message=lambda *_: {}, serves={name: 1}))
                member = groups.enter_context(Cluster(name, f"{name}-b"))
                member.ask(f"{name}-a", {})
                state = member.state(name)
                state["key"] = 1
                del state["key"]
            self._scrape_metrics()

    def churn_clients(self, names: Sequence[str]) -> None:
        """Let each client scrape the metrics, ask the API, and leave a stream; some also run a command."""
        streams = ("events?follow=true&select={}", "logs?follow=true", "overview?follow=true", "logs?grep={}")
        for number, name in enumerate(names):
            self._scrape_metrics()
            self._api.get("/v1/status", select=name)
            with self._api.opened("GET", f"/v1/{streams[number % len(streams)].format(name)}"):
                socket.create_connection(("127.0.0.1", self._api.port)).close()
            if number % 5 == 0:
                self._run_command("status")

    @contextmanager
    def follow_streams(self) -> Iterator[None]:
        """Keep a client of each stream, as an open web page does. Their tables must not grow either."""
        authorization = f"Authorization: Bearer {TOKENS[self._api.name].split()[1]}"
        with ExitStack() as streams:
            for path in ("events", "overview"):
                connection = streams.enter_context(socket.create_connection(("127.0.0.1", self._api.port)))
                request = f"GET /v1/{path}?follow=true HTTP/1.1\r\nHost: 127.0.0.1\r\n{authorization}\r\n\r\n"
                connection.sendall(request.encode())
                if not (answer := connection.recv(4096)).startswith(b"HTTP/1.1 200"):
                    raise OSError(f"the API refuses a stream: {answer!r}")
                reader = streams.enter_context(
                    subprocess.Popen("/bin/cat", stdin=connection.fileno(), stdout=subprocess.DEVNULL)
                )
                streams.callback(reader.kill)
            yield

    def find_processes(self) -> dict[str, int]:
        """Return the pids of quaestor's own processes, by name."""
        found = {"launcher": self.deployment.top}
        for pid in sorted(self.deployment.tree() - {self.deployment.top}):
            title = " ".join(processes.command_line(pid)).strip()
            if "quaestor" in title:
                found["notify standby" if "notify_standby" in title else title.rpartition(": ")[2]] = pid
        daemons, _ = daemon_processes(self._directory / "peers")
        return found | {f"peers daemon {number}": pid for number, pid in enumerate(sorted(daemons), 1)}

    def take_census(self) -> Census:
        """Wait until the cluster is at rest, and measure it."""
        series = len(self._scrape_metrics())
        time.sleep(_REST_S)
        usage = {name: _measure_usage(pid) for name, pid in self.find_processes().items()}
        return Census(usage, sum(1 for _ in (self._directory / "run").rglob("*")), series)


def _compare(kind: str, before: Census, after: Census) -> list[Goal]:
    """Print two censuses side by side, and return the targets."""
    if before.usage_by_process.keys() != after.usage_by_process.keys():
        raise OSError(f"the processes have changed: {[*before.usage_by_process]}, then {[*after.usage_by_process]}")
    columns = [field.name for field in fields(Usage)]
    print(f"\n{kind:32}" + "".join(f"{column.replace('_mb', ' MB'):>18}" for column in columns))
    growth: dict[str, list[float]] = {column: [] for column in columns}
    for name, first in before.usage_by_process.items():
        pairs = {column: (getattr(first, column), getattr(after.usage_by_process[name], column)) for column in columns}
        print(f"{name:32}" + "".join(f"{f'{round(a, 1):g} -> {round(b, 1):g}':>18}" for a, b in pairs.values()))
        for column, (old, new) in pairs.items():
            growth[column].append(new - old)
    # Threads have no target: gRPC adds and ends some by itself.
    counts = {f"{column} of a process": max(growth[column]) for column in ("descriptors", "watches")} | {
        "runtime files": after.runtime_files - before.runtime_files,
        "metric series": after.metric_series - before.metric_series,
    }
    memory_mb = max(growth["memory_mb"])
    return [
        Goal(title=f"{kind}: more memory of a process", measured=memory_mb, limit=MEMORY_LIMIT_MB, unit="MB"),
        *(Goal(title=f"{kind}: more {what}", measured=more, limit=0, unit="") for what, more in counts.items()),
    ]


def _measure_kind(kind: str, count: int, directory: Path) -> list[Goal]:
    directory.mkdir()
    os.environ["QUAESTOR_PEERS_DIR"] = str(directory / "peers")
    cluster = ChurnedCluster(directory)
    churn: Callable[[Sequence[str]], None] = getattr(cluster, f"churn_{kind}")
    with cluster.deployment, ExitStack() as others:
        cluster.deployment.start()
        _wait_until("the members do not serve", lambda: cluster.deployment.has_said("members serve"))
        _wait_until("the API does not listen", lambda: cluster.deployment.has_said("api on"))
        if kind == "groups":
            others.enter_context(peers_folder(directory / "peers"))
            others.enter_context(Cluster("stays"))
        others.enter_context(cluster.follow_streams())
        censuses = []
        for batches in (range(_WARM_UP_BATCHES), range(_WARM_UP_BATCHES, _WARM_UP_BATCHES + count // _BATCH)):
            say(f"{len(batches) * _BATCH} {kind}")
            for batch in batches:
                churn([f"Gone{batch * _BATCH + number}" for number in range(_BATCH)])
            censuses.append(cluster.take_census())
    return _compare(f"{count:,} {kind}", *censuses)


def main() -> int:
    """Measure, and return the exit code."""
    kinds = ("agents", "jobs", "groups", "clients")
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0], epilog=EXAMPLE)
    parser.add_argument("--quick", action="store_true", help="200 of each kind: for a first look")
    parser.add_argument("--measure", choices=kinds, action="append", help="measure only this kind")
    arguments = parser.parse_args()

    def measure(directory: Path) -> int:
        print(conditions())
        count = 200 if arguments.quick else 1000
        goals = [goal for kind in arguments.measure or kinds for goal in _measure_kind(kind, count, directory / kind)]
        print("\n".join(["", "targets", *(goal.line for goal in goals)]))
        return BROKEN_GOAL if is_broken(goals) else 0

    return run(measure)


if __name__ == "__main__":
    sys.exit(main())
