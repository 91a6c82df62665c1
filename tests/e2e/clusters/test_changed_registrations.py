"""Changed registrations of a running cluster, with a real etcd."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest
from e2e.clusters.shared_registry import Site, expect, run_site
from testbed.cluster import Cluster
from testbed.etcd import run_etcd
from testbed.waiting import wait_until

from quaestor_actors.rpc import service_discovery_pb2


def change(site: Site, old: str, new: str) -> None:
    """Replace a text in the configuration."""
    file = site.cluster.directory / "quaestor.cluster.config.yml"
    text = file.read_text()
    assert text.count(old) == 1
    (site.cluster.directory / "new.yml").write_text(text.replace(old, new))
    (site.cluster.directory / "new.yml").rename(file)


def hosts(site: Site) -> list[str]:
    """Return the host of each location that a client gets."""
    request = service_discovery_pb2.DiscoverServicesRequest(service_name="Worker")
    return [location.host_name for location in site.client.stub.DiscoverServices(request, timeout=5).service_locations]


@pytest.mark.long
def test__excluded_and_moved_agent__changes_the_answers_and_etcd(tmp_path: Path) -> None:
    with run_etcd(tmp_path) as etcd, run_site(tmp_path / "a", "a", etcd.spec().endpoints) as site:

        def keys() -> list[str]:
            return sorted(etcd.ctl("get", "--prefix", "--keys-only", "services/").split())

        def expect_keys(host: str, ports: list[int]) -> None:
            wanted = [f"services//Worker/{host}/{port}/http" for port in ports]
            wait_until(lambda: keys() == wanted, timeout_s=30, what=f"{wanted} to be all that is in etcd")

        expect(site.client, site.ports)
        pids = site.pids(site.ports)
        change(site, "serviceNames: [Worker]", "serviceNames: [Worker]\n  excludeFromServiceRegistry: true")
        expect(site.client, [])
        expect_keys("localhost", [])
        change(site, "excludeFromServiceRegistry: true", "excludeFromServiceRegistry: false")
        expect(site.client, site.ports)
        assert site.pids(site.ports) == pids
        change(site, "serviceNames: [Worker]", "serviceNames: [Worker]\n  hostName: 127.0.0.1")
        expect_keys("127.0.0.1", site.ports)
        wait_until(lambda: hosts(site) == ["127.0.0.1"] * 2, timeout_s=30, what="one location for each member")


@pytest.mark.long
def test__moved_members__are_checked_at_their_old_address_until_they_are_replaced(cluster: Cluster) -> None:
    agent = f"""
    - agentType: Web
      executablePath: {sys.executable}
      commandLineArguments: "-m http.server --bind {{HostName}} {{Port}}"
      hostName: 127.0.0.1
      ports: {list(cluster.worker_ports)}
      processCount: {len(cluster.worker_ports)}
      probe: http
      probeIntervalSeconds: 0.2
      clusterShutdownAction: Kill
    """
    cluster.write(agent)
    cluster.launch()
    cluster.write(agent.replace("127.0.0.1", "127.0.0.2"))
    cluster.wait_for_output("replace  Web/2: hostName: 127.0.0.1 -> 127.0.0.2")
    moved = {"Web/1": ("127.0.0.2", 2), "Web/2": ("127.0.0.2", 2)}

    def there() -> dict[str, tuple[str, int]]:
        serving = (each for each in cluster.status()["members"] if each["state"] == "serving")
        return {each["member"]: (each["host"], each["incarnation"]) for each in serving}

    wait_until(lambda: there() == moved, timeout_s=60, what="both members to listen at the new address")
    events = json.loads(cluster.run("events", "-o", "json").stdout)["events"]
    changes = [(each["subject"], each["before"], each["after"]) for each in events]
    ends = [changes.index((name, None, "former stopping")) for name in ("Web/1", "Web/2")]
    taken = [changes.index((name, "serving", "serving")) for name in ("Web/1", "Web/2")]
    assert taken[0] < ends[0] < taken[1] < ends[1]
