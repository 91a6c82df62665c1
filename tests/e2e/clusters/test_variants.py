"""Other ways to start a cluster: from Python, with the balancer as a process, and with problems at the start."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.discovery import discovery
from support.sample_ports import BALANCER_PORT, WORKER_PORTS, sample_ports
from testbed.cluster import QUAESTOR, ROOT, Cluster
from testbed.waiting import wait_until


@pytest.fixture
def sample(tmp_path: Path) -> Iterator[Cluster]:
    """Yield the sample as a cluster that tests can ask, and end it."""
    watching = Cluster(directory=tmp_path, worker_ports=WORKER_PORTS, balancer_port=BALANCER_PORT)
    with sample_ports():
        yield watching
        watching.clean_up()


@pytest.mark.long
def test__cluster_built_in_python__is_like_the_sample(sample: Cluster, tmp_path: Path) -> None:
    with (tmp_path / "launcher.out").open("wb") as output:
        sample.launcher = subprocess.Popen(
            [sys.executable, ROOT / "examples" / "hello_world" / "cluster.py"],
            env=sample.environment,
            stdout=output,
            stderr=output,
        )
    sample.wait_for_output("all 4 members serve")
    with discovery(sample.balancer_port) as client:
        wait_until(lambda: client.all() == list(WORKER_PORTS), what="four locations")
    assert sample.stop(signal.SIGINT) == 0


@pytest.mark.long
def test__load_balancer_with_an_executable__is_a_managed_process(cluster: Cluster, tmp_path: Path) -> None:
    inner = tmp_path / "inner"
    inner.mkdir()
    other = Cluster(directory=inner, worker_ports=cluster.worker_ports, balancer_port=cluster.balancer_port)
    other.configure_balancer()
    config = tmp_path / "quaestor.cluster.config.yml"
    managed = f"""  - agentType: LoadBalancer
    executablePath: {QUAESTOR.with_name("quaestor-loadbalancer")}
    commandLineArguments: "--configDir {inner}"
    ports: [{cluster.balancer_port}]
    hostName: 127.0.0.1
    serviceNames: [ServiceDiscoveryGrpc]
    clusterShutdownAction: Kill
"""
    config.write_text(config.read_text().replace("  - agentType: LoadBalancer\n", managed))
    cluster.launch(wait_for="all 3 members serve")
    assert cluster.member("LoadBalancer/1")["state"] == "serving"
    with discovery(cluster.balancer_port) as client:
        wait_until(lambda: client.all() == sorted(cluster.worker_ports), what="both locations")
    os.kill(cluster.member("LoadBalancer/1")["pid"], signal.SIGKILL)
    wait_until(lambda: cluster.member("LoadBalancer/1")["restarts"] >= 1, what="the restart")
    wait_until(lambda: cluster.member("LoadBalancer/1")["state"] == "serving", timeout_s=20, what="the balancer")
    assert cluster.stop() == 0


THIEF = """
import socket, sys
while True:
    try:
        server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
        break
    except OSError:
        continue
print("stolen", flush=True)
sys.stdin.read()
"""


def test__stolen_balancer_port__is_reported_and_used_again_when_free(running: Cluster) -> None:
    thief = [
        sys.executable,
        "-c",
        THIEF,
        str(running.balancer_port),
    ]
    members = {member["member"]: member["pid"] for member in running.status()["members"]}
    root = running.actor_pid("root")
    balancer = running.actor_pid("balancer")
    # The root cannot create another balancer before the port is stolen.
    os.kill(root, signal.SIGSTOP)
    with subprocess.Popen(thief, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdin is not None
        os.kill(balancer, signal.SIGKILL)
        assert process.stdout.readline() == "stolen\n"
        os.kill(root, signal.SIGCONT)

        def reason() -> str:
            balancer = next(actor for actor in running.status()["actors"] if actor["name"] == "balancer")
            return str(balancer["reason"]) if balancer["state"] == "backing_off" else ""

        assert f"port {running.balancer_port}" in wait_until(reason, timeout_s=15, what="the balancer's reason")
        process.stdin.close()
        process.wait(10)
    with discovery(running.balancer_port) as client:
        wait_until(lambda: client.all_or_nothing() == sorted(running.worker_ports), timeout_s=15, what="the answers")
    assert {member["member"]: member["pid"] for member in running.status()["members"]} == members
