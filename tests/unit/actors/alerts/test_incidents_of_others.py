"""Failed configurations, killed launchers and lost hosts, and the messages that a real server gets."""

from __future__ import annotations

import json
import signal
from pathlib import Path

import pytest
from support.alert_receivers import PATIENCE_S, told, webhook
from testbed.cluster import Cluster
from testbed.host_cluster import HostCluster, make_hosts, start_hosts
from testbed.ports import free_port
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

LIMITED = """
- agentType: Limited
  executablePath: /bin/sh
  commandLineArguments: "-c 'test -e repaired && exec sleep 10000; exit 4'"
  workingDirectory: DIRECTORY
  probe: none
  intensity: 1
  clusterShutdownAction: Kill
"""


@pytest.mark.before_release
def test__configuration_that_fails(tmp_path: Path) -> None:
    cluster = Cluster(directory=tmp_path, worker_ports=(), balancer_port=0, name="shop")
    agent = "{{agentType: A, executablePath: /bin/sleep, commandLineArguments: '{}', probe: none, settleSeconds: 1}}"
    with webhook() as server:
        notify = f"notify: {{ops: {{webhook: {{url: '{server.url}'}}, incidents: deploy_failed, unhealthySeconds: 3}}}}"
        cluster.write(f"- {agent.format(10000)}", cluster_extra=notify)
        try:
            cluster.launch()
            wait_until(
                lambda: '"good"' in cluster.run("history", "-o", "json").stdout, PATIENCE_S, "the first one to be good"
            )
            cluster.write(f"- {agent.format('forever')}", cluster_extra=notify)
            message = told(server, "deploy_failed")
            assert message["summary"] == "shop: the changed configuration has failed"
            assert "invalid time interval" in message["reason"]
            cluster.write(f"- {agent.format(20000)}", cluster_extra=notify)
            assert told(server, "deploy_failed", "resolve")["id"] == message["id"]
            cluster.write("- {agentTyp: A}", cluster_extra=notify)
            wait_until(lambda: len(server.documents) > 2, PATIENCE_S, "news of the refused file")
            assert "agentTyp: unknown key" in server.documents[2]["reason"]
        finally:
            cluster.clean_up()


def test__launcher_killed_between_incident_and_message(tmp_path: Path) -> None:
    port = free_port()
    cluster = Cluster(directory=tmp_path, worker_ports=(), balancer_port=0, name="shop")
    notify = f"notify: {{ops: {{webhook: {{url: 'http://127.0.0.1:{port}/'}}}}}}"
    cluster.write(LIMITED.replace("DIRECTORY", str(tmp_path)), cluster_extra=notify)
    try:
        cluster.launch(wait_for=None)
        wait_until(lambda: "not sent" in cluster.run("events", "notifier").stdout, PATIENCE_S, "a vain attempt")
        cluster.stop(signal.SIGKILL)
        with webhook(port=port) as server:
            cluster.launch(wait_for=None)
            message = told(server, "given_up")
            assert message["summary"] == "shop: Limited was given up"
            (tmp_path / "repaired").touch()
            wait_until(lambda: cluster.run("start", "Limited").returncode == 0, PATIENCE_S, "a start")
            assert told(server, "given_up", "resolve")["id"] == message["id"]
    finally:
        cluster.clean_up()


def silenced(host: HostCluster) -> list[str]:
    """Return the silences that a host itself has stored."""
    answer = host.run("notify", "-c", host.directory, "--host", host.host, "-o", "json")
    return [each["target"] for each in json.loads(answer.stdout)["silences"]]


@pytest.mark.before_release
def test__lost_host__is_told_by_the_first_of_the_others_when_its_silence_has_ended(tmp_path: Path) -> None:
    with webhook() as server:
        notify = f"notify: {{ops: {{webhook: {{url: '{server.url}'}}, unhealthySeconds: 3}}}}"
        hosts = make_hosts(tmp_path, cluster_extra=notify)
        try:
            start_hosts(hosts)
            first, second, third = hosts
            assert first.run("silence", "@a2", "--for", "1h").returncode == 0
            first.cut_power()
            assert "learns of it later: a1" in third.run("silence", "@a1", "@a3", "--for", "1h").stderr
            assert silenced(second) == ["@a1", "@a2", "@a3"]
            assert third.run("silence", "--end", "@a1", "@a2").returncode == 0
            message = told(server, "host_lost")
            assert (message["summary"], message["host"]) == ("many: host a1 is lost", "a2")
            # A host that is stopped in order is not lost.
            assert third.stop() == 0
            first.launch()
            wait_until(lambda: silenced(first) == ["@a3"], PATIENCE_S, "a1 to learn what it has missed")
            assert told(server, "host_lost", "resolve")["host"] == "a2"
            assert (len(server.documents), silenced(second)) == (2, ["@a3"])
        finally:
            for host in hosts:
                host.clean_up()
