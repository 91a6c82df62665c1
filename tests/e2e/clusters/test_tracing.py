"""One trace leads from a client through a member of a cluster to another one, with the SDK of OpenTelemetry."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from testbed.cluster import Cluster
from testbed.groups import run_groups
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.client import Balancers, balanced_channel

pytestmark = pytest.mark.long

TRACE = "0af7651916cd43dd8448eb211c80319c"
HEADER = (("traceparent", f"00-{TRACE}-b7ad6b7169203331-01"),)


@pytest.fixture
def traced(cluster: Cluster, tmp_path: Path) -> Iterator[Cluster]:
    """Run two members whose calls ask each other."""
    with run_groups(tmp_path / "peers") as groups:
        cluster.environment_extra["QUAESTOR_PEERS_DIR"] = str(groups.folder)
        cluster.write(
            f"""
            - agentType: Traced
              executablePath: {Path(__file__).with_name("traced_worker.py")}
              commandLineArguments: "{{Port}} traced {tmp_path}/{{Port}}.spans"
              ports: {list(cluster.worker_ports)}
              processCount: 2
              serviceNames: [Traced]
              environmentVariables: {{OTEL_RESOURCE_ATTRIBUTES: deployment.environment=test}}
            - agentType: LoadBalancer
              hostName: 127.0.0.1
              ports: [{cluster.balancer_port}]
            """
        )
        cluster.launch()
        yield cluster


def spans_in(folder: Path) -> dict[str, dict[str, Any]]:
    """Return the spans of the trace, by name."""
    lines = [line for file in folder.glob("*.spans") for line in file.read_text().splitlines()]
    spans = [span for span in map(json.loads, lines) if span["context"]["trace_id"] == f"0x{TRACE}"]
    return {span["name"]: span for span in spans}


def test__one_trace__leads_from_the_client_to_a_peer_of_the_member(traced: Cluster, tmp_path: Path) -> None:
    with (
        Balancers([f"127.0.0.1:{traced.balancer_port}"]) as balancers,
        balanced_channel("Traced", balancers) as channel,
    ):
        assert channel.unary_unary("/Traced/Ask")(b"hello", timeout=PATIENCE_S, metadata=HEADER) == b"HELLO"
    spans = wait_until(lambda: len(found := spans_in(tmp_path)) == 2 and found, what="both spans")
    called, answered = spans["/Traced/Ask"], spans["answer"]
    assert called["parent_id"] == "0xb7ad6b7169203331"
    assert answered["parent_id"] == called["context"]["span_id"]
    resources = [span["resource"]["attributes"] for span in (called, answered)]
    assert {resource["quaestor.member"] for resource in resources} == {"Traced/1", "Traced/2"}
    for resource in resources:
        assert resource["service.name"] == "Traced"
        assert resource["service.namespace"] == "test"
        assert resource["deployment.environment"] == "test"


def test__instrumented_member__answers_health_checks_while_it_is_busy(traced: Cluster) -> None:
    asked = health_pb2.HealthCheckRequest(service="Traced")
    with grpc.insecure_channel(f"localhost:{traced.worker_ports[0]}") as channel:
        health = health_pb2_grpc.HealthStub(channel)
        watched = [health.Watch(asked, timeout=PATIENCE_S) for _ in range(3)]
        assert {next(each).status for each in watched} == {health_pb2.HealthCheckResponse.SERVING}
        assert channel.stream_unary("/Traced/Wait")(iter([b"a", b"b"]), timeout=PATIENCE_S) == b"ab"
