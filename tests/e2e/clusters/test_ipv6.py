"""A cluster on an IPv6 address, which is in brackets wherever a port follows."""

from __future__ import annotations

import json

import pytest
from testbed.cluster import Cluster
from testbed.ports import free_port


@pytest.mark.long
def test__ipv6_address__works_for_members_balancer_metrics_and_commands(cluster: Cluster) -> None:
    metrics = free_port()
    cluster.configure(agent_extra='    hostName: "::1"', cluster_extra=f'  metrics: {{host: "::1", port: {metrics}}}')
    file = cluster.directory / "quaestor.loadbalancer.config.yml"
    file.write_text(f'loadBalancerConfig: {{hostName: "::1", port: {cluster.balancer_port}}}\n')
    cluster.launch()
    cluster.wait_for_output("handed out to clients")
    one = f"[::1]:{cluster.worker_ports[0]}"
    assert f"serving      {one}, pid" in cluster.output
    assert f"metrics on http://[::1]:{metrics}/metrics" in cluster.output
    assert cluster.status()["balancer_address"] == f"[::1]:{cluster.balancer_port}"
    found = cluster.run("discover", "Worker", "-o", "json")
    assert found.returncode == 0, found.stderr
    assert one in {f"[{each['host']}]:{each['port']}" for each in json.loads(found.stdout)["locations"]}
    assert f"{one}, incarnation 1" in cluster.run("explain", "Worker/1").stdout
    assert cluster.run("health", one).returncode == 0
    assert cluster.run("doctor").returncode == 0
