"""Three hosts work behind the firewall rules of the manual, and `doctor` names a port that is blocked."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed.firewall import MEMBER_PORTS, load_rules, why_impossible
from testbed.host_cluster import HostCluster, start_hosts
from testbed.host_networks import HostNetworks, host_networks
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

CLUSTER = f"""
cookieFile: cookie
hosts: {{a1: {{address: 10.77.0.1}}, a2: {{address: 10.77.0.2}}, a3: {{address: 10.77.0.3}}}}
etcd: {{dataDirectory: etcd}}
memberPorts: {MEMBER_PORTS}
actors: {{Relay: {{class: "relay:Relay"}}}}
"""

AGENTS = f"""
- agentType: Talker
  executablePath: {sys.executable}
  commandLineArguments: -u talker.py
  workingDirectory: .
  probe: none
"""

RELAY = """
from quaestor_actors.actor import Actor

class Relay(Actor):
    def receive(self, message, sender):
        match message:
            case ["via", other]:
                self.asker = sender
                self.tell(other, "name")
            case "name":
                self.reply(["answer", self.name])
            case ["answer", name]:
                self.tell(self.asker, name)
"""

TALKER = """
import signal, time
from quaestor_actors.cluster import Cluster

cluster = Cluster("talk", on_message=lambda message, sender: 1)
while len(cluster.members()) < 3:
    time.sleep(0.1)
print("answers:", sum(cluster.ask(each.identifier, "", timeout_s=30) for each in cluster.members()))
signal.pause()
"""

ASK = """
from quaestor_actors.remote import connect
print(connect().ask("Relay@a2", ["via", "Relay@a3"], timeout_s=60))
"""


@pytest.fixture
def networks() -> Iterator[HostNetworks]:
    if (why := why_impossible()) is not None:
        pytest.skip(why)
    with host_networks(3) as made:
        yield made


@pytest.fixture
def three(tmp_path: Path, networks: HostNetworks) -> Iterator[list[HostCluster]]:
    cookie, hosts = os.urandom(32), []
    for number, name in enumerate(("a1", "a2", "a3")):
        load_rules(networks, number)
        (directory := tmp_path / name).mkdir()
        (directory / "cookie").touch(mode=0o600)
        (directory / "cookie").write_bytes(cookie)
        (directory / "relay.py").write_text(RELAY)
        (directory / "talker.py").write_text(TALKER)
        host = HostCluster(directory, (), 0, host=name, prefix=networks.prefix(number))
        host.environment_extra["QUAESTOR_PEERS_DIR"] = str(directory / "peers")
        host.write(AGENTS, cluster_extra=CLUSTER)
        hosts.append(host)
    try:
        start_hosts(hosts)
        yield hosts
    finally:
        for host in hosts:
            host.clean_up()


def list_blocked_ports(host: HostCluster) -> set[str]:
    findings = json.loads(host.run("doctor", "-c", str(host.directory), "-o", "json").stdout)["findings"]
    return {each["what"] for each in findings if each["check"] == "ports"}


def test__three_hosts__need_only_the_documented_ports__and_doctor_names_a_blocked_one(
    three: list[HostCluster], networks: HostNetworks
) -> None:
    first, _, third = three
    wait_until(lambda: first.run("logs", "Talker").stdout.count("answers: 3") >= 3, what="messages of the group")
    command = [*first.prefix, sys.executable, "-c", ASK]
    assert subprocess.check_output(command, env=first.environment, text=True) == "Relay@a3\n"
    assert 20000 <= third.members()["Talker/1@a3"]["port"] <= 20999
    assert list_blocked_ports(first) == set()

    load_rules(networks, 0, "iif eth0 ct state new tcp dport 7171 reject with tcp reset")
    load_rules(networks, 2, "iif eth0 ct state new tcp dport 2380 drop")
    expected = {
        "a2 and a3 cannot reach port 7171 of a1, for messages of groups: connection refused",
        "a1 and a2 cannot reach port 2380 of a3, for etcd's members: no answer within 2 s",
    }
    wait_until(lambda: list_blocked_ports(first) == expected, what="doctor to name both ports")
