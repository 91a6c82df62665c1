"""The cluster takes over servers on members' ports, and members whose state file is lost."""

from __future__ import annotations

from pathlib import Path

from support.workers import run_worker
from testbed.cluster import Cluster
from testbed.waiting import wait_until


def test__server_already_serving__is_taken_over_and_never_ended(cluster: Cluster) -> None:
    port = cluster.worker_ports[0]
    with run_worker(port=port) as worker:
        cluster.launch()
        member = cluster.member("Worker/1")
        assert member["pid"] == worker.process.pid
        assert "it serves, and is adopted" in member["reason"]
        assert cluster.member("Worker/2")["pid"] != worker.process.pid
        assert cluster.stop() == 0
        assert worker.process.poll() is None
        assert "its process is not this cluster's and keeps running" in cluster.output


def test__surviving_member_without_a_state_file__is_adopted(cluster: Cluster, tmp_path: Path) -> None:
    cluster.configure(shutdown_action="None")
    cluster.launch()
    before = cluster.member("Worker/1")["pid"]
    assert cluster.stop() == 0
    for file in tmp_path.glob("run/*/agents/*.json"):
        file.write_bytes(b'{"version":3,"boot":"another"}\n{"member": torn')
    cluster.launch()
    assert cluster.member("Worker/1")["pid"] == before
    # It belongs to this cluster again, which may therefore end it.
    assert cluster.run("restart", "Worker/1").returncode == 0
    wait_until(lambda: cluster.member("Worker/1")["pid"] not in {None, before}, what="the restart")
