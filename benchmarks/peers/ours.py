"""quaestor, as installed beside the Python that runs the benchmark."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import yaml

from peers.peer import Launch, UnavailableError, Workload

CLUSTER_FILE = "quaestor.cluster.config.yml"
BALANCER_FILE = "quaestor.loadbalancer.config.yml"
SAMPLE = Path(__file__).resolve().parents[2] / "conf"
_SAMPLE_WORKER = {
    "executablePath": str(SAMPLE.parent / "examples" / "hello_world" / "worker.py"),
    "processCount": 1,
    "clusterShutdownAction": "Kill",
}


class Ours:
    """`quaestor cluster`, with health checks off: a process that lives serves, as with every peer."""

    name = "ours"

    def prepare(self, cache: Path, *, install: bool) -> None:  # noqa: ARG002 - the protocol's arguments
        """Find the command."""
        if not os.access(program(), os.X_OK):
            raise UnavailableError("run this with the Python that has quaestor: .venv/bin/python, after `make run`")

    def configure(self, directory: Path, *workloads: Workload) -> Launch:
        """Write one agent for each workload."""
        cluster = {"clusterConfig": {"name": "benchmark"}, "agents": [_agent(workload) for workload in workloads]}
        _write(directory / CLUSTER_FILE, cluster)
        return _launch(directory)

    def configure_services(self, directory: Path, *workloads: Workload, services: Sequence[str]) -> tuple[Launch, int]:
        """Write agents without health checks, one for each gRPC service of these names, and a balancer.

        Return the port of the balancer as well. The services are the project's sample worker.
        """
        workers = [
            {"agentType": name, "serviceNames": [name], "commandLineArguments": f"{name} {{Port}}", **_SAMPLE_WORKER}
            for name in services
        ]
        agents = [*(_agent(workload) for workload in workloads), *workers, {"agentType": "LoadBalancer"}]
        _write(directory / CLUSTER_FILE, {"clusterConfig": {"name": "benchmark"}, "agents": agents})
        (door,) = find_free_ports(1)
        _write(directory / BALANCER_FILE, {"loadBalancerConfig": {"hostName": "127.0.0.1", "port": door}})
        return _launch(directory), door

    def configure_registered(self, directory: Path, *workloads: Workload, balancer_port: int) -> Launch:
        """Write one agent for each workload, with a service of its name and a port in `PORT`, and a balancer."""
        agents = [
            {**_agent(each), "serviceNames": [each.name], "environmentVariables": {"PORT": "{Port}"}}
            for each in workloads
        ]
        _write(
            directory / CLUSTER_FILE,
            {"clusterConfig": {"name": "benchmark"}, "agents": [*agents, {"agentType": "LoadBalancer"}]},
        )
        _write(directory / BALANCER_FILE, {"loadBalancerConfig": {"hostName": "127.0.0.1", "port": balancer_port}})
        return _launch(directory)

    def configure_sample(self, directory: Path) -> Launch:
        """Copy the project's sample, with free ports instead of its own, which may be in use."""
        cluster = yaml.safe_load((SAMPLE / CLUSTER_FILE).read_text(encoding="utf-8"))
        balancer = yaml.safe_load((SAMPLE / BALANCER_FILE).read_text(encoding="utf-8"))
        worker = cluster["agents"][0]
        worker["executablePath"] = str((SAMPLE / worker["executablePath"]).resolve())
        door, *ports = find_free_ports(1 + worker["processCount"])
        worker["ports"] = ports
        balancer["loadBalancerConfig"]["port"] = door
        balancer["agents"][0]["ports"] = ports
        _write(directory / CLUSTER_FILE, cluster)
        _write(directory / BALANCER_FILE, balancer)
        return _launch(directory)


def _agent(workload: Workload) -> dict[str, object]:
    keys: dict[str, object] = {
        "agentType": workload.name,
        "executablePath": workload.command[0],
        "commandLineArguments": " ".join(workload.command[1:]),
        "processCount": workload.count,
        "probe": "none",
        "clusterShutdownAction": "Kill",
    }
    return {**keys, "backoffInitialSeconds": 0} if workload.immediate else keys


def program() -> Path:
    """Return the path of the command, beside the running Python."""
    return Path(sys.executable).with_name("quaestor")


def _launch(directory: Path) -> Launch:
    # Nothing of a cluster that runs on this machine already is touched.
    environment = {
        "QUAESTOR_RUNTIME_DIR": str(directory / "run"),
        "QUAESTOR_LOG_DIR": str(directory / "log"),
        # An installed package has its bytecode; without it each process would compile what it imports.
        "PYTHONDONTWRITEBYTECODE": "",
    }
    return Launch(command=(str(program()), "cluster", "-c", str(directory)), environment=environment)


def _write(path: Path, content: object) -> None:
    path.write_text(yaml.safe_dump(content, sort_keys=False), encoding="utf-8")


def find_free_ports(count: int) -> list[int]:
    """Return different ports of the loopback address on which nobody listens now."""
    with ExitStack() as held:
        sockets = [held.enter_context(socket.socket()) for _ in range(count)]
        for one in sockets:
            one.bind(("127.0.0.1", 0))
        return [int(one.getsockname()[1]) for one in sockets]
