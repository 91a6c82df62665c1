"""The `gateway` of a service becomes an agent."""

import shlex

import pytest

from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, load_cluster, load_standalone_balancer
from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.errors import ConfigError
from quaestor_actors.util import records


def load(directory, service, *, probe="http", others=""):
    agents = f"W: {{executablePath: sh, serviceNames: [Ocr], probe: {probe}}}, LoadBalancer: {{}}, {others}"
    balancer = f"loadBalancerConfig: {{port: 5150, services: {{Ocr: {service}}}}}"
    (directory / CLUSTER_FILE).write_text(f"clusterConfig: {{name: c}}\nagents: {{{agents}}}\n{balancer}\n")
    return load_cluster(directory, environ={"PATH": "/usr/bin:/bin"})


def test__gateway__is_an_agent_on_loopback(tmp_path):
    loaded = load(tmp_path, "{queue: true, gateway: {port: 8000}}")
    agent = loaded.spec.agents[-1]
    assert (agent.agent_type, agent.ports, loaded.warnings) == ("Ocr-gateway", (8000,), ())
    assert records.loads(GatewaySpec, shlex.split(agent.arguments)[-1]) == GatewaySpec(
        port=8000, host="127.0.0.1", service="Ocr", balancer="localhost:5150"
    )


@pytest.mark.parametrize(
    ("service", "others", "message"),
    [
        ("{gateway: {port: 8000}}", "", "gateway: needs the service's queue; add queue: true"),
        ("{queue: true, gateway: {}}", "", "write {port: 8000}"),
        ("{queue: true, gateway: {port: 5150}}", "", "5150"),
        ("{queue: true, gateway: {port: 8000}}", "Web: {executablePath: sh, ports: [8000]}", "8000"),
        ("{queue: true, gateway: {port: 8000}}", "Ocr-gateway: {executablePath: sh}", "another has that name"),
    ],
)
def test__gateway_that_could_not_work__is_refused(tmp_path, service, others, message):
    with pytest.raises(ConfigError, match=message):
        load(tmp_path, service, others=others)


def test__gateway_before_grpc_servers__is_warned_of(tmp_path):
    (warning,) = load(tmp_path, "{queue: true, gateway: {port: 8000}}", probe="grpc").warnings
    assert "forwards only HTTP/1.1, but W has probe grpc" in warning


def test__balancer_without_a_cluster__refuses_a_gateway(tmp_path):
    services = "{Ocr: {queue: true, gateway: {port: 8000}}}"
    (tmp_path / LOAD_BALANCER_FILE).write_text(f"loadBalancerConfig: {{services: {services}}}\nagents: []\n")
    with pytest.raises(ConfigError, match="use `quaestor cluster`"):
        load_standalone_balancer(tmp_path, environ={})
