"""The single configuration file of the original's older releases, run by both programs."""

from __future__ import annotations

import pytest
from testbed.cluster import WORKER, Cluster
from testbed.waiting import wait_until

FILE = """
serverConfig:
  hostName: 127.0.0.1
  port: {balancer}
clusterConfig:
  name: test
agents:
  Worker:
    executablePath: {worker}
    commandLineArguments: "Worker {{Port}}"
    processCount: {count}
    ports: {ports}
    serviceNames: [Worker]
    clusterShutdownAction: Kill
  LoadBalancer:
    executablePath: quaestor.exe
    commandLineArguments: load-balancer
    ports: [{balancer}]
"""


def write(cluster: Cluster, ports: tuple[int, ...]) -> None:
    for file in cluster.directory.glob("quaestor.*.config.yml"):
        file.unlink()
    text = FILE.format(balancer=cluster.balancer_port, worker=WORKER, count=len(ports), ports=list(ports))
    replacement = cluster.directory / "new"
    replacement.write_text(text)
    replacement.rename(cluster.directory / "quaestor.config.yml")


@pytest.mark.long
def test__cluster__uses_the_file_and_follows_its_changes(cluster: Cluster) -> None:
    write(cluster, cluster.worker_ports)
    cluster.launch()
    found = cluster.run("discover", "Worker").stdout
    assert all(str(port) in found for port in cluster.worker_ports)
    write(cluster, cluster.worker_ports[:1])
    wait_until(lambda: len(cluster.status()["members"]) == 1, what="the other member to end")
    answer = cluster.run("apply", "--yes")
    assert "nothing" in answer.stdout + answer.stderr
    assert cluster.stop() == 0


@pytest.mark.long
def test__load_balancer__offers_the_workers_of_the_file(cluster: Cluster) -> None:
    write(cluster, cluster.worker_ports)
    (cluster.directory / "launcher.out").write_text("")
    cluster.start_launcher("load-balancer", "-c", cluster.directory / "quaestor.config.yml")
    cluster.wait_for_output("Worker at localhost")
    applied = cluster.run("apply", "--yes")
    assert applied.returncode == 0, applied.stderr
    assert cluster.stop() == 0
