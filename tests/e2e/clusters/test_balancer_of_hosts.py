"""A balancer on any host offers the services that members on all hosts register, without an etcd of the user's."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from testbed.cluster import Cluster
from testbed.peer_hosts import PeerHost, PeerHosts, run_peer_hosts, why_impossible
from testbed.waiting import wait_until

pytestmark = pytest.mark.long

JOINING_WORKER = Path(__file__).with_name("joining_worker.py")
PORT = 5161


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[PeerHosts]:
    """Give two machines, or skip."""
    if (why := why_impossible()) is not None:
        pytest.skip(why)
    with run_peer_hosts(tmp_path, hosts=2) as found:
        yield found


@contextmanager
def worker(host: PeerHost, hosts: PeerHosts) -> Iterator[subprocess.Popen[bytes]]:
    """Run a service on a host."""
    arguments = {"hosts": hosts.addresses, "cookie_file": str(host.cookie), "timeout_s": 60}
    with subprocess.Popen(
        [*host.prefix, sys.executable, str(JOINING_WORKER), "shop", str(PORT), "Greeter"],
        env={
            **os.environ,
            "QUAESTOR_PEERS_DIR": str(host.folder),
            "ARGUMENTS": json.dumps(arguments),
            "LISTEN": host.address,
        },
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def test__balancers_name_the_services_of_all_hosts_at_addresses_that_work_everywhere(
    hosts: PeerHosts, cluster: Cluster
) -> None:
    first, second = hosts
    cluster.prefix, cluster.environment_extra = first.prefix, {"QUAESTOR_PEERS_DIR": str(first.folder)}
    cluster.write("[]")
    (cluster.directory / "quaestor.loadbalancer.config.yml").write_text(
        f"loadBalancerConfig:\n  hostName: 127.0.0.1\n  port: {cluster.balancer_port}\nagents: []"
    )
    cluster.launch("load-balancer", wait_for="running")

    def named() -> list[str]:
        answer = cluster.run("discover", "Greeter", "-o", "tsv").stdout.splitlines()[1:]
        return [line.split("\t")[1] for line in answer]

    with worker(first, hosts), worker(second, hosts) as there:
        for host in hosts:
            cluster.wait_for_output(f"Greeter at {host.address}:{PORT}: handed out")
        assert named() == [f"{host.address}:{PORT}" for host in hosts]
        there.kill()
        wait_until(lambda: named() == [f"{first.address}:{PORT}"], what="the end of the other one")
    assert cluster.stop() == 0
