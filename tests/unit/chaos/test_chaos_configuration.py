"""The copy of a configuration for `quaestor chaos`: other folders and ports, the same settings."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from quaestor_actors.chaos.configuration import copy_configuration
from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, load_cluster

TEXT = """
clusterConfig: {name: läden}
agents:
  - agentType: Worker
    executablePath: sh\t# comes with the machine
    commandLineArguments: "-c 'exec sleep 100'"
    environmentVariables: {VERSION: 1.10, ANSWER: no, QUOTED: "1.10", GREETING: Grüße}
    processCount: '3'
    ports: PORTS
  - agentType: LoadBalancer
"""


@pytest.mark.parametrize("ports", ["5161-5163", "[5161, 5162, 5163]", "'5161, 5162-5163'"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test__copy__has_other_ports_and_the_same_settings(tmp_path: Path, ports: str, encoding: str) -> None:
    original, folder = tmp_path / "original", tmp_path / "copy"
    original.mkdir()
    folder.mkdir()
    (original / CLUSTER_FILE).write_text(TEXT.replace("PORTS", ports), encoding=encoding)
    services = "S: {queue: true, gateway: {port: 8000}}, T: {queue: true, gateway: {port: 8000, pathPrefix: /t}}"
    balancer = f"loadBalancerConfig: {{port: '5150', services: {{{services}}}}}\n"
    (original / LOAD_BALANCER_FILE).write_text(balancer, encoding=encoding)
    environ = {"PATH": "/bin"}
    copy = copy_configuration(original, folder, name="copy", environ=environ)
    before, after = load_cluster(original, environ=environ).spec, copy.cluster_spec
    assert after.name == "copy"
    assert after.balancer is not None
    assert not {5150, 5161, 5162, 5163, 8000} & {after.balancer.port, *after.agents[0].ports, *after.agents[-1].ports}
    assert (len(set(after.agents[0].ports)), len(after.agents)) == (3, len(before.agents))
    assert after.agents[0].environment == before.agents[0].environment
    assert after.agents[0].arguments == before.agents[0].arguments
    assert copy.valid_variant() != copy.intact_text != copy.invalid_variant()


def test__copy__alerts_nobody_and_leaves_the_ports_of_api_and_metrics_alone(tmp_path: Path) -> None:
    original, folder = tmp_path / "original", tmp_path / "copy"
    original.mkdir()
    folder.mkdir()
    (original / CLUSTER_FILE).write_text(
        "clusterConfig: {name: c, Notify: {ops: {program: /bin/true}}, api: {port: 25180}, metrics: {port: 29150}}\n"
        "agents: {Worker: {executablePath: /bin/sleep, commandLineArguments: '9', probe: none}}\n"
    )
    before = load_cluster(original, environ=os.environ).spec
    after = copy_configuration(original, folder, name="copy", environ=os.environ).cluster_spec
    assert all((before.notify, before.api, before.metrics))
    assert not any((after.notify, after.api, after.metrics))


ONE_FILE = """
serverConfig: {port: 25150}
clusterConfig: {name: c}
agents:
  Worker: {executablePath: /bin/sleep, commandLineArguments: "9", processCount: 2, ports: [25161, 25162]}
  LoadBalancer: {executablePath: quaestor.exe, ports: [25150]}
"""


def test__one_file_for_cluster_and_balancer__is_copied_with_other_ports(tmp_path: Path) -> None:
    original, folder = tmp_path / "original", tmp_path / "copy"
    original.mkdir()
    folder.mkdir()
    (original / "quaestor.config.yml").write_text(ONE_FILE)
    spec = copy_configuration(original, folder, name="copy", environ=os.environ).cluster_spec
    assert spec.balancer is not None
    ports = {spec.balancer.port, *spec.agents[0].ports}
    assert len(ports) == 3
    assert not ports & {25150, 25161, 25162}


@pytest.mark.parametrize("own", ["", "agents: {Own: {ports: 25160}}"])
def test__copy__has_the_included_agents_with_their_defaults_and_secrets__but_no_jobs(tmp_path, own):
    original, folder = tmp_path / "original", tmp_path / "copy"
    original.mkdir()
    folder.mkdir()
    defaults = "agentDefaults: {executablePath: sh, envFile: [a.env, {path: a.env, format: raw}]}"
    (original / CLUSTER_FILE).write_text(f"clusterConfig: {{name: c}}\n{defaults}\ninclude: '*.yml'\n{own}")
    (original / "a.yml").write_text("agents:\n  Web: {ports: '{env:PORT}'}\n  Backup: {schedule: '@daily'}")
    (original / "empty.yml").touch()
    (original / "a.env").write_text("A=1 #2")
    (original / "a.env").chmod(0o600)
    agents = copy_configuration(
        original, folder, name="copy", environ={"PATH": "/bin", "PORT": "25161"}
    ).cluster_spec.agents
    assert [agent.agent_type for agent in agents] == [*(["Own"] if own else []), "Web"]
    assert all(agent.secrets == (("A", "1 #2"),) and agent.ports[0] not in {25160, 25161} for agent in agents)
