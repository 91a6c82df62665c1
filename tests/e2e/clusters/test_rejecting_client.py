"""A client of a real cluster that rejects what it gets by xDS, as operators see it."""

from __future__ import annotations

import json

import pytest
from envoy.service.discovery.v3 import discovery_pb2
from support.ads_client import AdsClient
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.core.xds.stream import ResourceKind

TIMEOUT_S = 20.0
REASON = "errors validating Cluster resource: lb_policy\n03:15:00 balancer failed"
SHOWN = REASON.replace("\n", " ")


@pytest.mark.long
def test__rejection__is_named_by_all_commands_until_the_client_accepts(cluster: Cluster) -> None:
    port, file = free_port(), cluster.directory / "quaestor.loadbalancer.config.yml"
    extra = f"loadBalancerConfig:\n  frontends: 2\n  xds: {{port: {port}}}"
    file.write_text(file.read_text().replace("loadBalancerConfig:", extra))
    cluster.launch()
    cluster.wait_for_output("offered")

    def state() -> str:
        clients = json.loads(cluster.run("xds", "-o", "json").stdout)["clients"]
        return clients[0]["state"] if clients else ""

    with AdsClient(port) as client:
        client.follow(ResourceKind.CLUSTER, "Worker")
        response = client.receive(error=REASON)
        wait_until(lambda: state() == "rejects", TIMEOUT_S, "the rejection")
        cluster.wait_for_output(f"the cluster: {SHOWN}")
        for command in (("xds", "Worker"), ("explain", "Worker"), ("explain", "Worker/2"), ("events", "Worker")):
            assert SHOWN in cluster.run(*command).stdout, command
        assert "rejects the cluster Worker" in cluster.run("doctor").stdout
        client.send(
            discovery_pb2.DiscoveryRequest(
                type_url=response.type_url, resource_names=["Worker"], response_nonce=response.nonce
            )
        )
        wait_until(lambda: state() == "current", TIMEOUT_S, "the client to accept")
        assert SHOWN not in cluster.run("explain", "Worker/2").stdout
    wait_until(lambda: not state(), TIMEOUT_S, "the client to leave")
