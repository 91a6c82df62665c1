"""`quaestor xds-bootstrap`: what clients get from each configuration."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.certificates import Authority
from support.simple_launcher import read_without_forking
from testbed.command_line import quaestor

from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.spec import LOAD_BALANCER, AgentSpec, BalancerSpec, ClusterSpec, HostSpec, XdsSpec
from quaestor_actors.core.xds.bootstrap import (
    BOOTSTRAP_VARIABLE,
    ControlPlaneTarget,
    build_bootstrap_variable,
    build_control_plane_target,
    format_multi_address_target,
)

SAMPLE = """
clusterConfig: {name: demo}
agents: [{agentType: LoadBalancer}]
loadBalancerConfig: {xds: {port: 18000}}
"""
HOSTS = tuple(HostSpec(name=f"a{number}", address=f"10.0.0.{number}") for number in (1, 2, 3))


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the current folder, which has a configuration; no cluster runs."""
    monkeypatch.setenv("QUAESTOR_RUNTIME_DIR", str(tmp_path / "run"))
    read_without_forking(monkeypatch)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "quaestor.cluster.config.yml").write_text(SAMPLE)
    return tmp_path


def printed(*arguments: str) -> dict[str, Any]:
    answer = quaestor("xds-bootstrap", *arguments)
    assert (answer.code, answer.err) == (0, "")
    document: dict[str, Any] = yaml.safe_load(answer.out)
    return document


def test__bootstrap__is_json_alone() -> None:
    document = json.loads(quaestor("xds-bootstrap", "--node", "web").out)
    (server,) = document["xds_servers"]
    assert (server["server_uri"], server["channel_creds"]) == ("localhost:18000", [{"type": "insecure"}])
    assert document["node"] == {"id": "web", "cluster": "demo", "locality": {}}
    assert "certificate_providers" not in document


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("--address 10.0.0.1 --address 10.0.0.2:7", ["ipv4:10.0.0.1:18000,10.0.0.2:7", "10.0.0.2:7"]),
        ("--address [::1] --address 10.0.0.2:7", ["ipv6:[::1]:18000,[::ffff:10.0.0.2]:7", "10.0.0.2:7"]),
        ("--address 10.0.0.1 --address 10.0.0.2:7 --java", ["10.0.0.1:18000", "10.0.0.2:7"]),
        ("--address b2 --address 10.0.0.1:7 --address [::1]", ["b2:18000", "10.0.0.1:7", "[::1]:18000"]),
    ],
)
def test__addresses__are_joined_or_else_a_name_is_advised(options: str, expected: list[str]) -> None:
    answer = quaestor("xds-bootstrap", *options.split())
    assert [each["server_uri"] for each in json.loads(answer.out)["xds_servers"]] == expected
    assert ("one DNS name" in answer.err) is not expected[0].startswith("ipv")


def test__balancers_with_tls_and_those_of_members__are_not_joined() -> None:
    plane = ControlPlaneTarget(servers=("10.0.0.1:1", "10.0.0.2:1"), cluster="demo")
    assert format_multi_address_target(replace(plane, has_tls=True)) is None
    assert "ipv4" not in build_bootstrap_variable(plane, "Worker/1")[BOOTSTRAP_VARIABLE]


def test__bootstrap_for_envoy_and_java__is_wrong_usage() -> None:
    assert quaestor("xds-bootstrap", "--envoy", "--java").code == 2


@pytest.mark.parametrize("address", ["::1", "b2:0", "b2:99999", "http://b2", ""])
def test__address_that_is_none__is_wrong_usage(address: str) -> None:
    answer = quaestor("xds-bootstrap", "--address", address)
    assert (answer.code, answer.out) == (2, "")


def test__files__are_for_the_balancer_and_for_services(folder: Path) -> None:
    (folder / "link.pem").symlink_to("renewed.pem")
    document = printed("--ca-certificate", "/etc/ca.pem", "--client-certificate", "link.pem")
    own = str(folder / "link.pem")
    files = {"ca_certificate_file": "/etc/ca.pem", "certificate_file": own, "private_key_file": own}
    files["refresh_interval"] = "600s"
    assert document["certificate_providers"] == {"quaestor": {"plugin_name": "file_watcher", "config": files}}


def test__key_without_certificate__is_wrong_usage() -> None:
    assert "--client-key needs a --client-certificate" in quaestor("xds-bootstrap", "--client-key", "key.pem").err


@pytest.mark.parametrize(
    ("text", "place", "remedy"),
    [
        (SAMPLE.replace("xds: {port: 18000}", "port: 5150"), "loadBalancerConfig.xds", "add `xds: {port: 18000}`"),
        (SAMPLE.replace("{agentType: LoadBalancer}", ""), "agents", "no LoadBalancer runs on this host"),
    ],
)
def test__configuration_without_xds__names_the_key_to_add(folder: Path, text: str, place: str, remedy: str) -> None:
    file = folder / "quaestor.cluster.config.yml"
    file.write_text(text)
    answer = quaestor("xds-bootstrap")
    assert (answer.code, answer.out) == (2, "")
    assert answer.err.startswith(f"quaestor: {file}: {place}: ")
    assert remedy in answer.err


def test__envoy__leaves_a_balancer_that_is_down() -> None:
    document = printed("--envoy", "--address", "a1", "--address", "a2")
    (plane,) = document["static_resources"]["clusters"]
    (service,) = document["dynamic_resources"]["ads_config"]["grpc_services"]
    assert service["envoy_grpc"]["cluster_name"] == plane["name"]
    assert [each["priority"] for each in plane["load_assignment"]["endpoints"]] == [0, 1]
    assert "health_checks" in plane


def servers_of(spec: ClusterSpec, balancer: BalancerSpec) -> list[str]:
    return list(build_control_plane_target(spec, balancer, XdsSpec(port=1), system_roots=lambda: None).servers)


@pytest.mark.parametrize(
    ("host_name", "of_balancer", "expected"),
    [
        ("10.0.0.2", (), ["10.0.0.2:1", "10.0.0.1:1", "10.0.0.3:1"]),
        ("0.0.0.0", ("a2", "a3"), ["10.0.0.2:1", "10.0.0.3:1"]),  # noqa: S104 - nothing is bound
        ("localhost", (), ["localhost:1"]),
        ("balancer.example.com", (), ["balancer.example.com:1"]),
    ],
)
def test__several_hosts__the_nearest_balancer_first(
    host_name: str, of_balancer: tuple[str, ...], expected: list[str]
) -> None:
    balancer = BalancerSpec(host_name=host_name)
    agent = AgentSpec(agent_type=LOAD_BALANCER, hosts=of_balancer)
    spec = ClusterSpec(name="demo", hosts=HOSTS, host="a2", balancer=balancer, agents=(agent,))
    assert servers_of(spec, balancer) == expected


def worker(ca_certificate_file: str | None) -> AgentSpec:
    return AgentSpec(agent_type="Worker", use_tls=True, tls=ClientTls(ca_certificate_file=ca_certificate_file))


@pytest.mark.parametrize(
    ("agents", "own", "expected"),
    [
        ((), None, "balancer.pem"),
        ((worker("ours.pem"),), None, "ours.pem"),
        ((worker("ours.pem"),), ClientTls(ca_certificate_file="mine.pem"), "mine.pem"),
        ((worker(None),), None, "system.pem"),
    ],
)
def test__authorities_of_services__are_those_of_the_agents(
    agents: tuple[AgentSpec, ...], own: ClientTls | None, expected: str
) -> None:
    balancer = BalancerSpec(ca_certificate_file="balancer.pem")
    spec = ClusterSpec(name="demo", agents=agents, balancer=balancer)
    plane = build_control_plane_target(spec, balancer, XdsSpec(port=1), system_roots=lambda: "system.pem", own=own)
    assert plane.service_tls.ca_certificate_file == expected


def test__services_that_need_more__are_named_beside_the_bootstrap(folder: Path) -> None:
    authority = Authority(folder)
    chain, key = authority.issue("client")
    other = Authority(folder, file_name="other.pem")
    agents = "".join(
        f"  - {{agentType: {name}, executablePath: /bin/true, useTLS: true, caCertificateFile: {file}{more}}}\n"
        for name, file, more in (
            ("Shop", authority.root_file, f", clientCertificate: {chain}, clientPrivateKeyFile: {key}"),
            ("Store", other.root_file, ""),
        )
    )
    text = SAMPLE.replace("agents: [{agentType: LoadBalancer}]", f"agents:\n  - agentType: LoadBalancer\n{agents}")
    (folder / "quaestor.cluster.config.yml").write_text(text)
    answer = quaestor("xds-bootstrap")
    assert json.loads(answer.out)["certificate_providers"]
    asking, authorities = answer.err.splitlines()
    assert "Shop may ask clients for a certificate: name it with --client-certificate" in asking
    assert "put all into one file, and name it with --ca-certificate" in authorities
