"""gRPC servers that do not implement `grpc.health.v1.Health`."""

from __future__ import annotations

import sys

import pytest
from support.discovery import discovery
from testbed.cluster import Cluster
from testbed.waiting import wait_until

SERVER = """
import sys, grpc
from concurrent.futures import ThreadPoolExecutor
server = grpc.server(ThreadPoolExecutor(2))
server.add_insecure_port(f"127.0.0.1:{sys.argv[1]}")
server.start()
server.wait_for_termination()
"""


@pytest.mark.long
def test__another_probe__is_advised_by_the_reason_and_makes_the_service_discoverable(cluster: Cluster) -> None:
    (cluster.directory / "server.py").write_text(SERVER)

    def configure(probe: str) -> None:
        cluster.write(
            f"""
  - agentType: Bare
    executablePath: {sys.executable}
    commandLineArguments: "{cluster.directory}/server.py {{Port}}"
    hostName: 127.0.0.1
    serviceNames: [Worker]
    startupWaitSeconds: 1
    clusterShutdownAction: Kill
    {probe}
  - agentType: LoadBalancer
"""
        )

    cluster.configure_balancer()
    configure("")
    cluster.launch(
        wait_for="does not implement grpc.health.v1.Health; let it answer health checks, or set `probe: tcp`"
    )
    configure("probe: tcp")
    port = cluster.wait_for_member("Bare/1", "serving")["port"]
    with discovery(cluster.balancer_port) as found:
        wait_until(lambda: port in found.all_or_nothing(), what="the server to be named")
        assert found.top() == []
