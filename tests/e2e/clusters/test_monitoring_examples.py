"""The dashboard and the alert rules of `examples/monitoring`, with a real Prometheus and a cluster of two hosts."""

from __future__ import annotations

import json
import os
import re
import signal
import sys
import time
import urllib.request
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import grpc
import pytest
import yaml
from e2e.clusters.prometheus import EXAMPLE, Phase, Prometheus, expect_firing, program, run_prometheus
from support.certificates import Authority
from testbed.cluster import WORKER
from testbed.etcd import EtcdCluster, run_etcd
from testbed.host_cluster import HostCluster, make_hosts, start_hosts
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.client import Balancers, balanced_channel
from quaestor_actors.core.balancing.service_health import Cause

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

CLUSTER = """\
metrics: {{port: METRICS}}
api: {{port: API, certificate: {certificate}, privateKeyFile: {key}}}
"""
AGENTS = """
- agentType: KeyValueStore
  hostName: 127.0.0.1
  ports: [{etcd}]
  processCount: 0
  leaseTtlSeconds: 3
- agentType: Worker
  hostName: 127.0.0.1
  executablePath: {worker}
  commandLineArguments: "Worker {{Port}} 0 0"
  ports: [WORKER]
  serviceNames: [Worker]
  settleSeconds: 1
  clusterShutdownAction: Kill
- agentType: Fragile
  executablePath: /bin/sh
  commandLineArguments: -c 'test ! -e {broken} && exec sleep 100000'
  probe: none
  intensity: 4
  backoffInitialSeconds: 0.01
  clusterShutdownAction: Kill
- agentType: Slow
  executablePath: /bin/sh
  commandLineArguments: -c 'test -e {broken} && exec sleep 100000; exec {python} {worker} Slow {{Port}}'
  ports: [SLOW]
  startupWaitSeconds: 1000
  clusterShutdownAction: Kill
- {{agentType: Once, executablePath: sleep, commandLineArguments: '100000', probe: none, restart: temporary}}
- agentType: Backup
  executablePath: /bin/false
  schedule: manual
- agentType: LoadBalancer
  hostName: 127.0.0.1
  ports: [BALANCER]
"""


@dataclass
class Story:
    """A cluster that has been healthy, and then had every trouble at once."""

    server: Prometheus
    begun: float
    targets: list[str]
    healthy: Mapping[str, str]
    troubled: Mapping[str, str]
    early: set[str]
    """The alerts that fired while it was healthy."""
    alerts: Mapping[str, Any]
    """Those that fired in the end."""


@pytest.fixture(scope="module")
def story(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Story]:
    """Run two hosts with an etcd, and let everything fail for which there is an alert."""
    program("prometheus")
    folder = tmp_path_factory.mktemp("monitoring")
    authority, broken = Authority(folder), folder / "broken"
    certificate, key = authority.issue("localhost", file_name="api", valid_for=timedelta(days=90))
    with run_etcd(folder) as etcd:
        agents = AGENTS.format(etcd=etcd.spec().endpoints[0][1], worker=WORKER, broken=broken, python=sys.executable)
        extra = CLUSTER.format(certificate=certificate, key=key)
        hosts = make_hosts(folder, addresses=("127.0.0.1", "127.0.0.2"), agents=agents, cluster_extra=extra)
        targets = [f"127.0.0.1:{give_ports(host)['METRICS']}" for host in hosts]
        try:
            start_hosts(hosts)
            with (
                run_prometheus(folder, targets) as server,
                Balancers([hosts[0].status()["balancer_address"]]) as balancers,
                balanced_channel("Worker", balancers) as channel,
            ):
                begun = time.time()
                wait_until(lambda: is_proven(pages_of(targets)), what="the first configuration to be good")
                healthy, early = pages_of(targets), set(server.alerts())
                authority.issue("localhost", file_name="api", valid_for=timedelta(minutes=1))
                lacking = channel.unary_unary("/Worker/Lacking")
                assert lacking.future(b"").code() is grpc.StatusCode.UNIMPLEMENTED
                break_everything(hosts, etcd, broken)
                _waiting = lacking.future(b"")
                expected = names_of_rules()

                def all_fire() -> bool:
                    hosts[0].run("discover", "Nobody")
                    lacking.future(b"", timeout=0.1).exception()
                    return server.alerts().keys() == expected

                wait_until(all_fire, what="every alert to fire")
                yield Story(server, begun, targets, healthy, pages_of(targets), early, server.alerts())
        finally:
            for host in hosts:
                host.clean_up()


def give_ports(host: HostCluster) -> dict[str, int]:
    """Replace the words for ports in a host's configuration."""
    file = host.directory / "quaestor.cluster.config.yml"
    text = file.read_text()
    ports = {word: free_port() for word in ("METRICS", "API", "WORKER", "SLOW", "BALANCER")}
    for word, port in ports.items():
        text = re.sub(rf"\b{word}\b", str(port), text)
    file.write_text(text)
    (host.directory / "quaestor.loadbalancer.config.yml").write_text(
        "loadBalancerConfig: {services: {Worker: {queue: true}}}"
    )
    return ports


def break_everything(hosts: list[HostCluster], etcd: EtcdCluster, broken: Path) -> None:
    """Cause every trouble, in an order in which none hides another one."""
    first, second = hosts
    os.kill(first.actor_pid("prober"), signal.SIGKILL)
    file = first.directory / "quaestor.cluster.config.yml"
    file.write_text(file.read_text().replace("Worker {Port} 0 0", "Worker {Port} no number"))
    wait_until(lambda: "rolled_back" in first.run("history", "-o", "json").stdout, what="the end of the trial")
    broken.touch()
    assert first.run("run-now", "Backup").returncode == 1
    for name in ("Fragile/1", "Slow/1", "Once/1"):
        os.kill(first.member(name)["pid"], signal.SIGKILL)
    first.wait_for_member("Fragile/1", "failed")
    second.cut_power()
    assert first.run("stop", "Worker/1").returncode == 0
    wait_until(lambda: first.run("registry", "list", "-o", "tsv").stdout.count("\n") <= 1, what="the leases to end")
    etcd.kill()
    first.launcher.kill()


def pages_of(targets: list[str]) -> dict[str, str]:
    """Return what each target shows now; nothing for one that does not answer."""
    pages = dict.fromkeys(targets, "")
    for target in targets:
        try:
            with urllib.request.urlopen(f"http://{target}/metrics") as answer:
                pages[target] = answer.read().decode()
        except OSError:
            continue
    return pages


def is_proven(pages: Mapping[str, str]) -> bool:
    return all('quaestor_configuration_result{result="good"} 1' in page for page in pages.values())


def names_of_rules() -> set[str]:
    """Return those that the story fires. Its service has only one problem at a time."""
    rules = yaml.safe_load((EXAMPLE / "quaestor.rules.yml").read_text())["groups"][0]["rules"]
    other_problems = {"QuaestorCallsLost", "QuaestorBadInput", "QuaestorQueueMisplaced"}
    return {rule["alert"] for rule in rules} - other_problems


@pytest.mark.before_release
def test__healthy_cluster__wakes_nobody(story: Story, tmp_path: Path) -> None:
    assert story.early == set()
    expect_firing(tmp_path, [Phase(story.healthy, 24 * 60)], set())


def test__members_that_all_rest__wake_nobody(story: Story, tmp_path: Path) -> None:
    def set_metric(pages, name, value):
        return {host: re.sub(rf"(?m)^({name}\b\S*) .*", rf"\1 {value}", page) for host, page in pages.items()}

    empty = set_metric(story.healthy, "quaestor_registry_locations", 0)
    expect_firing(tmp_path, [Phase(story.healthy, 20), Phase(empty, 20)], {"QuaestorNoLocations"})
    resting = set_metric(empty, "quaestor_members_resting", 1)
    expect_firing(tmp_path, [Phase(story.healthy, 20), Phase(resting, 20)], set())


@pytest.mark.parametrize("cause", Cause)
def test__each_problem_of_a_service__fires_one_alert(story: Story, tmp_path: Path, cause: Cause) -> None:
    series = rf'(?m)^(quaestor_service_problem\S*problem="{cause}"\S*) .*'
    troubled = {host: re.sub(series, r"\1 1", page) for host, page in story.healthy.items()}
    alerts = {
        Cause.STALLED: "CallsStalled",
        Cause.NO_MEMBER: "CallsStalled",
        Cause.BAD_INPUT: "BadInput",
        Cause.TWO_QUEUES: "QueueMisplaced",
        Cause.IDLE_SLOTS: "QueueMisplaced",
    }
    expected = "Quaestor" + alerts.get(cause, "CallsLost")
    expect_firing(tmp_path, [Phase(story.healthy, 20), Phase(troubled, 5)], {expected})


def test__every_alert__says_what_is_wrong_and_what_to_do(story: Story) -> None:
    for alert in story.alerts.values():
        for text in alert["annotations"].values():
            assert not re.search(r"error|<no value>|  |%!", text), text
        assert re.search(r"`quaestor \w+|Write a new certificate", alert["annotations"]["description"])


def test__trouble_that_lasts__fires_every_alert(story: Story, tmp_path: Path) -> None:
    expect_firing(tmp_path, [Phase(story.healthy, 20), Phase(story.troubled, 15)], names_of_rules())


def test__trouble_that_is_over__fires_none(story: Story, tmp_path: Path) -> None:
    phases = [Phase(story.healthy, 20), Phase(story.troubled, 15), Phase(story.healthy, 20)]
    expect_firing(tmp_path, phases, set())


def test__dashboard__each_query_has_data_and_each_series_a_name(story: Story) -> None:
    dashboard = json.loads((EXAMPLE / "grafana.dashboard.json").read_text())
    targets = [target for panel in dashboard["panels"] for target in panel.get("targets", ())]
    queries = {target["expr"]: target["legendFormat"] for target in targets}
    variables = [variable["definition"] for variable in dashboard["templating"]["list"] if variable["type"] == "query"]
    queries |= {re.sub(r"label_values\((.*), (\w+)\)", r"group by (\2) (\1)", each): "" for each in variables}
    assert len(queries) > 20
    chosen = {"$cluster": "many", "$host": "|".join(story.targets), "$agent": ".*", "$__rate_interval": "20s"}
    empty = []
    for query, legend in queries.items():
        filled = re.sub(r"\$\w+", lambda name: chosen[name[0]], query)
        answer = story.server.ask("query_range", query=filled, start=story.begun, end=time.time(), step=1)
        if not any(value != "NaN" for series in answer["result"] for _, value in series["values"]):
            empty.append(filled)
        if "{{" in legend:
            labels = [series["metric"] for series in answer["result"]]
            names = [re.sub(r"{{(\w+)}}", lambda label, of=each: of[label[1]], legend) for each in labels]
            assert len(set(names)) == len(names), f"{query}: {names}"
    assert empty == []
