"""The disk with the balancer's certificate is mounted late: the rest of the cluster runs."""

from __future__ import annotations

from pathlib import Path

from support.certificates import Authority
from testbed.cluster import Cluster
from testbed.waiting import wait_until


def test__balancer_with_a_late_certificate__members_serve_meanwhile(cluster: Cluster) -> None:
    (cluster.directory / "new").mkdir()
    certificate, key = map(Path, Authority(cluster.directory / "new").issue("localhost"))
    disk = cluster.directory / "disk"
    file = cluster.directory / "quaestor.loadbalancer.config.yml"
    named = f"  certificate: disk/{certificate.name}\n  privateKeyFile: disk/{key.name}\n"
    file.write_text(file.read_text().replace("  hostName", f"{named}  hostName", 1))
    cluster.launch(wait_for="Worker/1     serving")
    cluster.wait_for_member("Worker/2", "serving")
    assert f"{file}:3:16: loadBalancerConfig.certificate: there is no file {disk / certificate.name}" in cluster.output
    assert cluster.status()["balancer_address"] is None
    certificate.parent.rename(disk)
    wait_until(lambda: cluster.status()["balancer_address"], timeout_s=30, what="the balancer to listen")
