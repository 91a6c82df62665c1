"""The expectations of the original's tests of its balancer, with real workers and real gRPC."""

from __future__ import annotations

from contextlib import ExitStack

import pytest
from support.discovery import Discovery, discovery
from support.workers import run_worker
from testbed.cluster import Cluster
from testbed.waiting import wait_until

A_LONG_TIME_S = "3600"


@pytest.mark.long
def test__ranking_of_the_original__finds_workers_by_their_full_service_name__the_least_loaded_first(
    cluster: Cluster,
) -> None:
    with ExitStack() as stack:
        ports = [stack.enter_context(run_worker(A_LONG_TIME_S, requests)).port for requests in "201"]
        other = stack.enter_context(run_worker(service="Worker2")).port
        (cluster.directory / "quaestor.loadbalancer.config.yml").write_text(f"""
loadBalancerConfig: {{hostName: 127.0.0.1, port: {cluster.balancer_port}, ranking: original}}
agents:
  - {{agentType: Worker, ports: {ports}}}
  - {{agentType: Worker, ports: [{other}], serviceNames: [Worker2]}}
""")
        cluster.launch("load-balancer", wait_for="running")
        wait_until(lambda: cluster.output.count(": handed out to clients") == 4, what="the locations")
        client = stack.enter_context(discovery(cluster.balancer_port))
        assert client.top(0) == [ports[1], ports[2], ports[0]]
        assert (client.all(), len(client.top(2))) == (sorted(ports), 2)
        assert Discovery(client.stub, "Worker2").top(0) == [other]
        for unknown in ("Work", "worker", ""):
            assert Discovery(client.stub, unknown).all() == []
