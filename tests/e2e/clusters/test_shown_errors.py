"""A real member fails its calls, and people see it, although only another host has a balancer."""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.failing_member import calling, failing_agent
from testbed.etcd import run_etcd
from testbed.host_cluster import HostCluster, make_hosts, start_hosts
from testbed.ports import free_port
from testbed.waiting import wait_until

pytestmark = pytest.mark.long

OTHERS = """
- {{agentType: KeyValueStore, hostName: 127.0.0.1, ports: [{etcd}], processCount: 0}}
- {{agentType: LoadBalancer, hostName: 127.0.0.1, ports: [{balancer}], hosts: [a2]}}
- {{agentType: Idle, executablePath: /bin/sleep, commandLineArguments: '999', probe: none, clusterShutdownAction: Kill}}
"""


@pytest.fixture
def metrics_port() -> int:
    return free_port()


@pytest.fixture
def host(tmp_path: Path, metrics_port: int) -> Iterator[HostCluster]:
    """Yield the host of the members."""
    with run_etcd(tmp_path) as etcd:
        others = OTHERS.format(etcd=etcd.spec().endpoints[0][1], balancer=free_port())
        agents = failing_agent("Shop", tmp_path, keys="hosts: [a1]") + others
        hosts = make_hosts(tmp_path, addresses=("127.0.0.1", "127.0.0.2"), agents=agents, cluster_extra="METRICS")
        for each, port in zip(hosts, (metrics_port, free_port()), strict=True):
            file = each.directory / "quaestor.cluster.config.yml"
            notify = f"notify: {{ops: {{program: /usr/bin/tee -a {tmp_path}/alerts, unhealthySeconds: 1}}}}"
            file.write_text(file.read_text().replace("METRICS", f"metrics: {{port: {port}}}\n  {notify}"))
        try:
            start_hosts(hosts)
            yield hosts[0]
        finally:
            for each in hosts:
                each.clean_up()


def test__member_that_fails_its_calls__is_shown_as_ejected_until_it_recovers(
    host: HostCluster, metrics_port: int, tmp_path: Path
) -> None:
    ports = [host.member(f"Shop/{number}")["port"] for number in (1, 2)]
    fails, location = tmp_path / f"{ports[1]}.fails", f"Shop at 127.0.0.1:{ports[1]}"

    def has_event(state: str) -> bool:
        events = json.loads(host.run("events", "-o", "json").stdout)["events"]
        return any((each["subject"], each["after"]) == (location, state) for each in events)

    def is_in_metrics() -> bool:
        with urllib.request.urlopen(f"http://127.0.0.1:{metrics_port}/metrics", timeout=30) as answer:
            text, labels = answer.read().decode(), 'agent="Shop",member="Shop/2",service="Shop"'
        return (
            f"quaestor_member_ejected{{{labels}}} 1" in text and f'failed_calls_total{{{labels},balancer="a2"}}' in text
        )

    (alerts := tmp_path / "alerts").touch()
    with calling("Shop", ports):
        wait_until(lambda: host.member("Shop/2")["error_rate"] == 0, what="the first calls")
        fails.touch()
        wait_until(lambda: "calls failed" in host.member("Shop/2")["ejection"], what="the ejection")
        wait_until(lambda: "1 ejected" in host.run("status").stdout, what="it in the table")
        wait_until(lambda: host.run("explain").stdout.startswith("Shop/2@a1: ejected"), what="its explanation")
        wait_until(is_in_metrics, what="it in the metrics")
        wait_until(lambda: has_event("ejected"), what="its event")
        wait_until(lambda: "ejected with an error rate" in alerts.read_text(), what="its alert")
        fails.unlink()
        wait_until(lambda: has_event("restored"), what="its recovery")
        assert host.member("Shop/2")["ejected_at"] is None
