"""An incident of each kind in a real cluster, and the messages that a real server gets."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import timedelta

import pytest
from support.alert_receivers import PATIENCE_S, Webhook, told, webhook
from support.certificates import Authority
from testbed.cluster import Cluster
from testbed.etcd import EtcdCluster, run_etcd
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

AGENTS = """
- {agentType: Good, executablePath: /bin/sleep, commandLineArguments: "10000", probe: none, clusterShutdownAction: Kill}
- agentType: Crashing
  executablePath: /bin/sh
  commandLineArguments: "-c 'test -e repaired && exec sleep 10000; echo KeyError: EUR >&2; exit 3'"
  workingDirectory: DIRECTORY
  processCount: 3
  probe: none
  backoffMaxSeconds: 1
  clusterShutdownAction: Kill
- agentType: Limited
  executablePath: /bin/sh
  commandLineArguments: "-c 'test -e repaired && exec sleep 10000; exit 4'"
  workingDirectory: DIRECTORY
  probe: none
  intensity: 1
  clusterShutdownAction: Kill
- agentType: Secured
  executablePath: /bin/sleep
  commandLineArguments: "10000"
  probe: none
  useTLS: true
  clientCertificate: DIRECTORY/own.pem
  clientPrivateKeyFile: DIRECTORY/own.key
  clusterShutdownAction: Kill
- {agentType: KeyValueStore, processCount: 0, ports: [ETCD]}
"""


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with run_etcd(
        tmp_path_factory.mktemp("etcd"), "--quota-backend-bytes=3000000", "--backend-batch-limit=1", size=1
    ) as running:
        yield running


@pytest.fixture(scope="module")
def server() -> Iterator[Webhook]:
    with webhook() as running:
        yield running


@pytest.fixture(scope="module")
def chat() -> Iterator[Webhook]:
    with webhook() as running:
        running.answers.append((413, {}, "too long"))
        yield running


@pytest.fixture(scope="module")
def cluster(
    tmp_path_factory: pytest.TempPathFactory, server: Webhook, chat: Webhook, etcd: EtcdCluster
) -> Iterator[Cluster]:
    """Yield a cluster in which much goes wrong at once."""
    directory = tmp_path_factory.mktemp("cluster")
    Authority(directory).issue("localhost", file_name="own", valid_for=timedelta(minutes=3))
    found = Cluster(directory=directory, worker_ports=(), balancer_port=0, name="shop")
    ((_, port),) = etcd.spec().endpoints
    agents = AGENTS.replace("DIRECTORY", str(directory)).replace("ETCD", str(port))
    receivers = {
        "ops": {"webhook": {"url": server.url}, "unhealthySeconds": 5},
        "chat": {"webhook": {"url": chat.url}, "agents": ["Limited"], "repeatSeconds": 30},
    }
    found.write(agents, cluster_extra=f"notify: {json.dumps(receivers)}")
    try:
        found.launch(wait_for=None)
        wait_until(lambda: found.run("status", "-o", "json").returncode == 0, PATIENCE_S, "the cluster")
        yield found
    finally:
        found.clean_up()


def test__member_that_crashes_again_and_again(cluster: Cluster, server: Webhook) -> None:
    message = told(server, "unhealthy")
    assert message["summary"] == "shop: Crashing/1, Crashing/2 and Crashing/3 are unhealthy"
    assert message["reason"] == "KeyError: EUR; exited with code 3"
    assert message["output"].endswith("KeyError: EUR")
    assert cluster.run(*message["command"].split()[1:]).returncode == 0


def test__agent_that_gives_up(cluster: Cluster, server: Webhook) -> None:
    message = told(server, "given_up")
    assert message["summary"] == "shop: Limited was given up"
    assert "2 restarts within 60 s (limit 1)" in message["reason"]
    assert cluster.run(*message["command"].split()[1:]).returncode == 0


@pytest.mark.usefixtures("cluster")
def test__certificate_that_expires_soon(server: Webhook) -> None:
    message = told(server, "certificate")
    assert message["summary"].endswith("/own.pem has to be renewed")
    assert message["reason"].startswith("the certificate expires on 20")


@pytest.mark.before_release
def test__etcd_without_an_answer(cluster: Cluster, server: Webhook, etcd: EtcdCluster) -> None:
    wait_until(lambda: (cluster.status()["registry"] or {}).get("state") == "following", PATIENCE_S, "the registry")
    (node,) = etcd.nodes
    node.kill()
    message = told(server, "etcd_away")
    assert message["summary"] == "shop: etcd does not answer"
    assert cluster.run(*message["command"].split()[1:]).returncode == 0
    node.start()
    assert told(server, "etcd_away", "resolve")["summary"].startswith("shop: resolved after ")


@pytest.mark.before_release
def test__etcd_that_is_nearly_full(cluster: Cluster, server: Webhook, etcd: EtcdCluster) -> None:
    etcd.expect_ready()
    # The quota limits the file, which has free pages beside those in use.
    while etcd.nodes[0].metric("etcd_mvcc_db_total_size_in_bytes") < 2_450_000:
        etcd.ctl("put", "large", "x" * 100_000)
    message = told(server, "etcd_space")
    assert message["summary"] == "shop: etcd's database is short of space"
    assert "is nearly full" in message["reason"]
    assert "with a quota of 2.9 MiB; compact and defragment it" in " ".join(cluster.run("status").stdout.split())
    findings = json.loads(cluster.run("doctor", "-c", cluster.directory, "-o", "json").stdout)["findings"]
    assert any("is nearly full" in each["what"] for each in findings)


def test__refused_alert__arrives_shorter__and_is_repeated(cluster: Cluster, chat: Webhook) -> None:
    wait_until(lambda: len(chat.documents) >= 3, PATIENCE_S, "a repeat")
    full, shorter, repeat = chat.documents[:3]
    assert len(shorter["text"]) < len(full["text"])
    assert (repeat["id"], repeat["action"], repeat["reason"]) == (full["id"], "trigger", full["reason"])
    assert repeat["summary"].startswith("shop: still open after ")
    assert "in a shorter form" in cluster.run("events", "notifier").stdout


@pytest.mark.before_release
def test__repaired_members(cluster: Cluster, server: Webhook) -> None:
    begins = {kind: told(server, kind) for kind in ("unhealthy", "given_up")}
    (cluster.directory / "repaired").touch()
    assert cluster.run("start", "Limited").returncode == 0
    for kind, begin in begins.items():
        end = told(server, kind, "resolve")
        assert (end["id"], end["since"], end["output"]) == (begin["id"], begin["since"], "")
    # A message arrives before the event.
    wait_until(
        lambda: cluster.run("events", "notifier").stdout.count(" to ops: ") == len(server.documents),
        PATIENCE_S,
        "an event for each message",
    )
