"""The metrics of real clusters, read as by Prometheus."""

from __future__ import annotations

import os
import signal
import socket
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

TIMEOUT_S = 30.0


def scrape(port: int) -> dict[tuple[str, frozenset[str]], float]:
    """Return the value of each sample, by its name and the values of its labels."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=TIMEOUT_S) as answer:
        assert answer.headers["Content-Type"] == "text/plain; version=0.0.4; charset=utf-8"
        text = answer.read().decode()
    families = text_string_to_metric_families(text)
    return {
        (sample.name, frozenset(sample.labels.values())): sample.value
        for family in families
        for sample in family.samples
    }


def value(port: int, name: str, *labels: str) -> float:
    return scrape(port).get((name, frozenset(labels)), -1.0)


@pytest.fixture
def port(cluster: Cluster) -> int:
    """Configure metrics, and return their port."""
    found = free_port()
    cluster.configure(cluster_extra=f"  metrics: {{port: {found}}}")
    return found


@pytest.mark.long
def test__counters__survive_the_actors_that_count__and_an_answer_does_not_wait_for_one_that_hangs(
    cluster: Cluster, port: int
) -> None:
    cluster.launch()
    cluster.wait_for_output(f"metrics on http://127.0.0.1:{port}/metrics")
    assert value(port, "quaestor_members", "Worker", "serving") == 2
    wait_until(lambda: value(port, "quaestor_probe_duration_seconds_count", "Worker") >= 2, TIMEOUT_S, "checks")
    assert value(port, "quaestor_discover_empty_total", "balancer", "DiscoverServices") == 0
    wait_until(lambda: value(port, "quaestor_member_load", "Worker", "Worker/1", "Worker") == 0, TIMEOUT_S, "a load")
    assert value(port, "quaestor_member_memory_bytes", "Worker", "Worker/1") > 1_000_000
    cluster.run("discover", "Nobody")
    cluster.run("discover", "Worker", "--top", "1")
    assert value(port, "quaestor_discover_empty_total", "balancer", "DiscoverServices") == 1
    assert value(port, "quaestor_discover_duration_seconds_count", "balancer", "DiscoverTopServices") == 1
    os.kill(cluster.member("Worker/1")["pid"], signal.SIGKILL)
    ended = ("quaestor_member_restarts_total", "Worker", "Worker/1", "exited")
    wait_until(lambda: value(port, *ended) == 1, TIMEOUT_S, "the restart to be counted")
    for name in ("agent/Worker", "balancer", "metrics"):
        former = cluster.actor_pid(name)
        os.kill(former, signal.SIGKILL)
        wait_until(lambda: cluster.actor_is_replaced(name, former), TIMEOUT_S, f"{name} to be replaced")  # noqa: B023
        wait_until(lambda: value(port, "quaestor_actor_restarts_total", name) == 1, TIMEOUT_S, "it to be counted")  # noqa: B023
    assert value(port, *ended) == 1
    assert value(port, "quaestor_discover_duration_seconds_count", "balancer", "DiscoverTopServices") == 1

    load, serving = ("quaestor_member_load", "Worker", "Worker/1", "Worker"), ("quaestor_members", "Worker", "serving")
    wait_until(lambda: (value(port, *load), value(port, *serving)) == (0, 2), TIMEOUT_S, "a load")
    os.kill(balancer := cluster.actor_pid("balancer"), signal.SIGSTOP)
    assert (value(port, *load), value(port, *serving)) == (-1, 2)
    os.kill(balancer, signal.SIGCONT)
    os.kill(root := cluster.actor_pid("root"), signal.SIGSTOP)
    with pytest.raises(urllib.error.HTTPError, match="503") as refused:
        scrape(port)
    refused.value.close()
    os.kill(root, signal.SIGCONT)
    wait_until(lambda: value(port, *load) == 0, TIMEOUT_S, "the load to be back")


def test__port_taken_at_the_start__is_an_error_that_names_the_process(cluster: Cluster, port: int) -> None:
    with socket.create_server(("127.0.0.1", port)):
        answer = cluster.run("cluster", "-c", str(cluster.directory))
    assert answer.returncode == 5
    assert f"the metrics' port {port} on 127.0.0.1 is taken by pid {os.getpid()}" in answer.stderr
    assert "set another port of metrics" in answer.stderr


@pytest.mark.long
@pytest.mark.before_release
def test__changed_configuration__starts_moves_and_stops_the_endpoint(cluster: Cluster, port: int) -> None:
    cluster.configure()
    cluster.launch()
    with socket.create_server(("127.0.0.1", port)):
        cluster.configure(cluster_extra=f"  metrics: {{port: {port}}}")
        # A taken port delays only the metrics.
        cluster.wait_for_output(f"the metrics' port {port} on 127.0.0.1 is taken by pid {os.getpid()}")
        assert "the metrics' port" in cluster.run("events", "metrics").stdout
    cluster.wait_for_output(f"metrics on http://127.0.0.1:{port}/metrics")
    other = free_port()
    cluster.configure(cluster_extra=f"  metrics: {{port: {other}}}")
    cluster.wait_for_output(f"metrics on http://127.0.0.1:{other}/metrics")
    assert value(other, "quaestor_members", "Worker", "serving") == 2
    cluster.configure()
    wait_until(lambda: all(a["name"] != "metrics" for a in cluster.status()["actors"]), TIMEOUT_S, "them to end")


def test__balancer_alone__has_metrics_too(cluster: Cluster, port: int, tmp_path: Path) -> None:
    file = tmp_path / "quaestor.loadbalancer.config.yml"
    file.write_text(file.read_text().replace("  port:", f"  metrics: {{port: {port}}}\n  port:"))
    cluster.launch("load-balancer", wait_for="metrics on")
    # The metrics may be available before the registry.
    wait_until(lambda: value(port, "quaestor_registry_locations", "memory") == 2, TIMEOUT_S, "the registry")
    assert value(port, "quaestor_members", "Worker", "serving") == -1
