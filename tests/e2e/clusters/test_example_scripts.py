"""examples/hello_world and examples/turning_unhealthy: each script says what it should, of a running cluster."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed.cluster import ROOT, Cluster, make_cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

SCRIPTS = ROOT / "examples" / "hello_world"


def run(script: str, *arguments: object) -> tuple[int, str]:
    """Run a script; return its exit code and all that it prints."""
    command = [sys.executable, SCRIPTS / script, *map(str, arguments)]
    ended = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    return ended.returncode, ended.stdout + ended.stderr


@pytest.mark.long
@pytest.mark.before_release
def test__scripts__tell_where_a_service_is_and_how_it_is(shared: Cluster) -> None:
    balancer = f"127.0.0.1:{shared.balancer_port}"
    first, second = sorted(f"localhost:{port}" for port in shared.worker_ports)
    all_locations = (0, f"{first}\n{second}\n")
    wait_until(lambda: run("discover_services.py", "Worker", balancer) == all_locations, what="both locations")
    assert {run("discover_top_service.py", "Worker", balancer) for _ in range(2)} == {
        (0, f"{first}\n"),
        (0, f"{second}\n"),
    }
    assert run("check_health.py", first) == (0, "SERVING\n")
    assert run("get_load_report.py", first) == (0, "0 of 1 requests\n")


@pytest.mark.long
def test__scripts__name_what_is_missing(shared: Cluster) -> None:
    balancer, worker = f"127.0.0.1:{shared.balancer_port}", f"localhost:{shared.worker_ports[0]}"
    nobody = f"127.0.0.1:{free_port()}"
    assert run("discover_services.py", "Baker", balancer) == (1, "")
    assert run("discover_top_service.py", "Baker", balancer) == (1, "no healthy location offers the service 'Baker'\n")
    assert run("check_health.py", worker, "Baker")[0] == 1
    assert run("get_load_report.py", worker, "Baker")[1].startswith("OUT_OF_RANGE: ")
    code, said = run("discover_services.py", "Worker", nobody)
    assert (code, nobody in said, "Traceback" in said) == (1, True, False)


@pytest.fixture
def unhealthy(tmp_path: Path) -> Iterator[Cluster]:
    """Yield the example's cluster with a shorter time and other ports, not started."""
    cluster = make_cluster(tmp_path)
    cluster.name = "turning-unhealthy"
    (tmp_path / "quaestor.loadbalancer.config.yml").unlink()
    text = (ROOT / "examples" / "turning_unhealthy" / "quaestor.cluster.config.yml").read_text()
    for old, new in (("..", str(ROOT / "examples")), ("} 100", "} 1"), ("5150", str(cluster.balancer_port))):
        assert old in text
        text = text.replace(old, new)
    (tmp_path / "quaestor.cluster.config.yml").write_text(text)
    yield cluster
    cluster.clean_up()


@pytest.mark.long
def test__worker_that_turns_unhealthy__is_restarted_beside_a_steady_one(unhealthy: Cluster) -> None:
    unhealthy.launch(wait_for='service "Worker" says NOT_SERVING')
    wait_until(lambda: unhealthy.member("Turning/1")["restarts"] > 0, what="the restart of the worker")
    assert unhealthy.member("Steady/1")["restarts"] == 0
