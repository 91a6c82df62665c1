"""A cluster and its balancer as two programs, like the sample of the original: commands mean the cluster."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest
from testbed.cluster import Cluster
from testbed.waiting import wait_until


@pytest.fixture
def beside(cluster: Cluster) -> Iterator[Cluster]:
    """Yield a running cluster without a balancer, and run a balancer alone beside it."""
    file = cluster.directory / "quaestor.cluster.config.yml"
    file.write_text(file.read_text().replace("  - agentType: LoadBalancer\n", ""))
    cluster.launch()
    alone = replace(cluster, launcher=None)
    alone.start_launcher("load-balancer", "-c", cluster.directory)
    alone.wait_for_output("handed out to clients")
    yield cluster
    assert alone.stop() == 0


@pytest.mark.long
def test__balancer_alone__commands_without_a_name_mean_the_cluster(beside: Cluster) -> None:
    for command in (("status",), ("tree",), ("wait",), ("apply", "--yes"), ("events",), ("logs", "Worker"), ("hosts",)):
        answer = beside.run(*command)
        assert answer.returncode == 0, answer.stderr
    assert beside.run("stop", "Worker/2").stdout == "stop Worker/2: stopped\n"

    def discovered() -> int:
        return len(beside.run("discover", "Worker", "-o", "tsv").stdout.splitlines()) - 1

    wait_until(lambda: discovered() == 1, what="one location")
    alone = f"loadbalancer-{beside.balancer_port}"
    assert f"cluster {alone}: 0/0 members" in beside.run("status", "--cluster", alone).stdout
