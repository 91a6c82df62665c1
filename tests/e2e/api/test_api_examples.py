"""examples/api: both scripts deploy, wait, and roll back."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed import versioned_service
from testbed.api_cluster import TOKENS, ApiClient, running_api
from testbed.cluster import ROOT, Cluster
from testbed.ports import free_port

SCRIPTS = {"deploy.py": (sys.executable,), "deploy.sh": ("sh",)}
AGENTS = f"""
- agentType: {versioned_service.SERVICE}
  executablePath: {versioned_service.__file__}
  commandLineArguments: "v1 {{Port}} serve"
  startupWaitSeconds: 60
  clusterShutdownAction: Kill
"""
PATIENCE_S = 60
SHORT_S = 8
"""Less than the cluster waits for a member, and enough to bring a former version back."""


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, ApiClient]]:
    """Yield a cluster with a service whose versions behave differently."""
    with running_api(tmp_path_factory.mktemp("examples"), agents=AGENTS) as found:
        yield found


def deploy(
    script: str, cluster: Cluster, api: ApiClient, version: str, patience_s: int = PATIENCE_S
) -> tuple[int, str]:
    """Write another version into the configuration, and run a script; return its exit code and its output."""
    path = cluster.directory / "quaestor.cluster.config.yml"
    lines = [
        f'  commandLineArguments: "{version}"' if "commandLineArguments" in line else line
        for line in path.read_text().splitlines()
    ]
    path.write_text("\n".join(lines))
    return run(script, f"http://127.0.0.1:{api.port}", patience_s)


def run(script: str, address: str, patience_s: int = PATIENCE_S) -> tuple[int, str]:
    environment = {
        "QUAESTOR_API": address,
        "QUAESTOR_TOKEN": TOKENS["deploy-bot"].split()[1],
        "PATIENCE": str(patience_s),
    }
    ended = subprocess.run(
        [*SCRIPTS[script], ROOT / "examples" / "api" / script],
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    return ended.returncode, ended.stdout + ended.stderr


def arguments(cluster: Cluster) -> str:
    """Return what the service was started with."""
    pid = cluster.member(f"{versioned_service.SERVICE}/1")["pid"]
    return " ".join(Path(f"/proc/{pid}/cmdline").read_text().split("\0")[2:])


@pytest.mark.long
@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.before_release
def test__scripts__deploy_or_go_back(script: str, served: tuple[Cluster, ApiClient]) -> None:
    cluster, api = served
    code, said = deploy(script, cluster, api, f"{script} {{Port}} serve")
    assert (code, said.splitlines()[-1]) == (0, "deployed"), said
    assert arguments(cluster).startswith(script)
    code, said = deploy(script, cluster, api, "v2 {Port} exit")
    assert (code, "exited with code 3" in said) == (1, True), said
    code, said = deploy(script, cluster, api, "v3 {Port} hang", SHORT_S)
    assert (code, said.splitlines()[-1]) == (1, "rolled back"), said
    assert arguments(cluster).startswith(script)
    code, said = deploy(script, cluster, api, "v4 {Prt} serve")
    assert (code, "Prt" in said) == (1, True), said


@pytest.mark.parametrize("script", SCRIPTS)
def test__scripts__name_an_api_that_is_not_there(script: str) -> None:
    port = free_port()
    code, said = run(script, f"http://127.0.0.1:{port}")
    assert (code != 0, str(port) in said, "Traceback" in said) == (True, True, False), said
