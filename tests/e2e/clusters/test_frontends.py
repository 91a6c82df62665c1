"""A balancer with several processes on one port."""

from __future__ import annotations

import os
import signal

import psutil
import pytest
from support.discovery import discovery
from testbed.cluster import Cluster
from testbed.waiting import wait_until

FRONTENDS = 3
NAMES = ["balancer", "balancer/2", "balancer/3"]


def listeners(cluster: Cluster) -> set[int]:
    """Return the pids of the processes that listen on the balancer's port."""
    return {
        connection.pid
        for connection in psutil.net_connections("tcp")
        if connection.status == psutil.CONN_LISTEN
        and connection.laddr.port == cluster.balancer_port
        and connection.pid is not None
    }


def frontends(cluster: Cluster) -> dict[str, int]:
    """Return the pids of the running frontends, by name."""
    actors = cluster.status()["actors"]
    return {actor["name"]: actor["pid"] for actor in actors if actor["name"] in NAMES and actor["state"] == "running"}


def set_frontends(cluster: Cluster, count: int) -> None:
    file = cluster.directory / "quaestor.loadbalancer.config.yml"
    kept = [line for line in file.read_text().splitlines() if "frontends:" not in line]
    kept.insert(kept.index("loadBalancerConfig:") + 1, f"  frontends: {count}")
    file.write_text("\n".join(kept) + "\n")


@pytest.mark.long
def test__frontends__share_the_port_and_replace_each_other(cluster: Cluster) -> None:
    cluster.configure()
    set_frontends(cluster, FRONTENDS)
    cluster.launch()
    before = frontends(cluster)
    assert list(before) == NAMES
    wait_until(lambda: listeners(cluster) == set(before.values()), what="all to listen")
    os.kill(before["balancer"], signal.SIGKILL)
    with discovery(cluster.balancer_port) as client:
        # The others answer meanwhile, but a new connection may still reach the dying one.
        wait_until(lambda: client.all_or_nothing() == sorted(cluster.worker_ports), what="an answer")
    wait_until(lambda: cluster.actor_is_replaced("balancer", before["balancer"]), what="the first one's successor")
    after = frontends(cluster)
    assert {**before, "balancer": after["balancer"]} == after
    wait_until(lambda: listeners(cluster) == set(after.values()), what="all to listen again")
