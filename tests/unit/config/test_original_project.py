"""Files for the releases of the original project."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.config import (
    CLUSTER_FILE,
    LOAD_BALANCER_FILE,
    find_config_directory,
    find_main_config_file,
    load_cluster,
    load_standalone_balancer,
)
from quaestor_actors.errors import ConfigError

OF_BOTH = "quaestor.config.yml"

BEFORE_0_7 = r"""
serverConfig:
  hostName: localhost
  port: 25150
  certificate:
  serviceResponseTimeoutSeconds: 3

clusterConfig:
  name: example_cluster
  memberMaxShutdownTimeSeconds: 0
  memberRecyclingIntervalHours: 24

Logging:
  LogLevel: {Default: Warning}

agents:
  Worker:
    executablePath: bin\Worker.exe
    commandLineArguments: "{Port} 100"
    processCount: 2
    clusterShutdownAction: Kill
    environmentVariables:
      QUAESTOR_WORKER_EXIT_WHEN_UNHEALTHY: false
    hostName: localhost
    useTLS: false
    ports: [ 25161, 25162 ]
    serviceNames:
    - Worker
    startupWaitSeconds: 0

  LoadBalancer:
    executablePath: quaestor.exe
    commandLineArguments: "load-balancer"
    processCount: 1
    clusterShutdownAction: Kill
    environmentVariables:
      QUAESTOR_LOGFILE_SUFFIX: Load_Balancing
      TEMP: C:\Temp
    hostName: localhost
    ports:
    - 25150
    serviceNames:
    - ServiceDiscoveryGrpc
"""


def program(folder: Path, name: str) -> Path:
    path = folder / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("#!/bin/sh\n")
    path.chmod(0o755)
    return path


def test__one_file_for_both_programs__is_a_cluster(tmp_path: Path) -> None:
    (tmp_path / OF_BOTH).write_text(BEFORE_0_7)
    worker = program(tmp_path, "bin/Worker")
    assert find_main_config_file(None, cwd=tmp_path) == (tmp_path, CLUSTER_FILE)
    for named in (tmp_path, tmp_path / OF_BOTH):
        assert find_config_directory(named, CLUSTER_FILE, cwd=Path("/")) == tmp_path
    loaded = load_cluster(tmp_path, environ={})
    agent, balancer = loaded.spec.agents
    assert loaded.files == (tmp_path / OF_BOTH,)
    assert (agent.executable, agent.ports, agent.recycling.interval_s) == (str(worker), (25161, 25162), 24 * 3600)
    assert agent.startup_deadline_s == 8
    assert (balancer.executable, balancer.recycling.interval_s) == (None, 0)
    assert loaded.spec.balancer is not None
    assert (loaded.spec.balancer.port, loaded.spec.balancer.response_timeout_s) == (25150, 3)
    assert [line.partition(": ")[2] for line in loaded.warnings] == [
        "Logging: has no effect; use clusterConfig.logLevel",
        f"agents.Worker.executablePath: a Windows program; {worker} is started instead",
        "agents.LoadBalancer.executablePath: a Windows program; the built-in balancer runs instead",
    ]


def test__one_file_for_both_programs__is_a_balancer_alone(tmp_path: Path) -> None:
    (tmp_path / OF_BOTH).write_text(BEFORE_0_7)
    assert find_config_directory(tmp_path, LOAD_BALANCER_FILE, cwd=Path("/")) == tmp_path
    loaded = load_standalone_balancer(tmp_path, environ={})
    assert loaded.spec.balancer is not None
    assert loaded.spec.balancer.port == 25150
    assert [agent.ports for agent in loaded.spec.static_agents] == [(25161, 25162)]
    (warning,) = loaded.warnings
    assert "Logging: has no effect" in warning


def test__file_for_both__is_read_only_without_the_current_files(tmp_path: Path) -> None:
    (tmp_path / OF_BOTH).write_text(BEFORE_0_7)
    (tmp_path / CLUSTER_FILE).write_text("clusterConfig: {name: new}\nagents: [{agentType: LoadBalancer}]\n")
    loaded = load_cluster(tmp_path, environ={})
    assert loaded.spec.name == "new"
    assert loaded.spec.balancer is not None
    assert loaded.spec.balancer.port == 5150
    assert loaded.warnings == (
        f"{tmp_path / CLUSTER_FILE}: {OF_BOTH} is not read, because this file takes precedence; remove one of them",
    )
    with pytest.raises(ConfigError, match=rf"is not read, because {CLUSTER_FILE} takes precedence"):
        find_config_directory(tmp_path / OF_BOTH, CLUSTER_FILE, cwd=tmp_path)


def test__file_for_one_environment__is_a_warning(tmp_path: Path) -> None:
    (tmp_path / OF_BOTH).write_text("clusterConfig: {name: c}\nagents: []\n")
    (tmp_path / "quaestor.config.Production.yml").write_text("clusterConfig: {name: d}\n")
    (warning,) = load_cluster(tmp_path, environ={}).warnings
    assert warning.endswith("quaestor.config.Production.yml is not read; move its contents into this file")


def test__section_of_the_balancer__has_no_effect_beside_its_own_file(tmp_path: Path) -> None:
    text = "loadBalancerConfig: {port: 5999}\nclusterConfig: {name: c}\nagents: [{agentType: LoadBalancer}]\n"
    (tmp_path / CLUSTER_FILE).write_text(text)
    alone = load_cluster(tmp_path, environ={}).spec.balancer
    assert alone is not None
    assert alone.port == 5999
    (tmp_path / LOAD_BALANCER_FILE).write_text("loadBalancerConfig: {port: 5998}\n")
    beside = load_cluster(tmp_path, environ={})
    assert beside.spec.balancer is not None
    assert beside.spec.balancer.port == 5998
    (warning,) = beside.warnings
    assert warning.endswith(f"loadBalancerConfig: has no effect beside {LOAD_BALANCER_FILE}; remove one of them")


def fault(folder: Path) -> str:
    with pytest.raises(ConfigError) as caught:
        load_cluster(folder, environ={})
    (only,) = caught.value.faults
    return f"{only.path}: {only.message}"


def test__windows_program__without_a_program_of_that_name_here__has_a_remedy(tmp_path: Path) -> None:
    agent = r"agents: [{agentType: A, executablePath: ..\bin\Worker.exe}]"
    (tmp_path / CLUSTER_FILE).write_text(f"clusterConfig: {{name: c}}\n{agent}\n")
    what = "a Windows program, and there is no ../bin/Worker on this machine; name a program of this machine"
    assert fault(tmp_path) == f"agents[0].executablePath: {what}"


@pytest.mark.parametrize(
    "name", ["021f85bc637e33df8d8b1583ea2058e92c73335d", "02 1F 85 BC 63 7E 33 DF 8D 8B 15 83 EA 20 58 E9 2C 73 33 5D"]
)
def test__certificate_in_the_store_of_windows__has_a_remedy(tmp_path: Path, name: str) -> None:
    what = "names a certificate in the store of Windows; write the path of a PEM file"
    rest = "clusterConfig: {name: c}\nagents: [{agentType: LoadBalancer}]\n"
    (tmp_path / OF_BOTH).write_text(f"loadBalancerConfig: {{certificate: '{name}'}}\n{rest}")
    assert fault(tmp_path) == f"loadBalancerConfig.certificate: {what}"
    agent = "{agentType: A, executablePath: sh, useTLS: true, clientCertificate: 'CN=me, O=us'}"
    (tmp_path / OF_BOTH).write_text(f"clusterConfig: {{name: c}}\nagents: [{agent}]\n")
    with pytest.raises(ConfigError, match=rf"clientCertificate: {what}"):
        load_cluster(tmp_path, environ={"PATH": "/bin"})


def test__windows_path_in_arguments_and_variables__is_a_warning(tmp_path: Path) -> None:
    text = r"""
clusterConfig: {name: c}
agents:
- agentType: A
  executablePath: sh
  commandLineArguments: --url http://x --user DOMAIN/svc '--data-dir=C:\bin\data'
  environmentVariables: {TEMP: 'D:\Temp', SHARE: '\\files\all'}
"""
    (tmp_path / CLUSTER_FILE).write_text(text)
    lines = load_cluster(tmp_path, environ={"PATH": "/bin"}).warnings
    found = [line.split(": ", 2)[2].partition(" is a Windows path; ")[0] for line in lines]
    assert found == [r"C:\bin\data", r"D:\Temp", r"\\files\all"]
