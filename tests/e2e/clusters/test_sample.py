"""The sample as a new user sees it: its configuration files, its ports, and grpcurl."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest
from grpc_health.v1.health_pb2_grpc import HealthStub
from support.grpcurl import grpcurl
from support.sample_ports import BALANCER_PORT, WORKER_PORTS, sample_ports
from testbed.cluster import ROOT, Cluster
from testbed.waiting import wait_until

from quaestor_actors.client import Balancers, balanced_channel

BALANCER = "127.0.0.1:5150"
DISCOVERY = "Quaestor.ServiceDiscovery.ServiceDiscoveryGrpc"
HEALTH = "grpc.health.v1.Health/Check"


@pytest.fixture(scope="module")
def sample(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Run the sample's own configuration files."""
    directory: Path = tmp_path_factory.mktemp("sample")
    cluster = Cluster(directory=directory, worker_ports=WORKER_PORTS, balancer_port=BALANCER_PORT, name="hello-world")
    for name in ("quaestor.cluster.config.yml", "quaestor.loadbalancer.config.yml"):
        text = (ROOT / "conf" / name).read_text()
        (directory / name).write_text(text.replace("../examples", str(ROOT / "examples")))
    with sample_ports():
        try:
            cluster.launch()
            wait_until(lambda: len(discover()) == 4, timeout_s=10, what="four locations")
            yield cluster
        finally:
            cluster.clean_up()


def discover(method: str = "DiscoverServices", **request: object) -> list[int]:
    answer = grpcurl(BALANCER, f"{DISCOVERY}/{method}", {"serviceName": "Worker", **request})
    return [location["port"] for location in answer.get("serviceLocations", ())]


@pytest.mark.usefixtures("sample")
def test__discover_services__returns_all_four() -> None:
    assert sorted(discover()) == [5161, 5162, 5163, 5164]


@pytest.mark.usefixtures("sample")
def test__discover_top_services__alternates_between_workers() -> None:
    first = discover("DiscoverTopServices", maxCount=1)
    second = discover("DiscoverTopServices", maxCount=1)
    assert len(first) == len(second) == 1
    assert first != second


@pytest.mark.usefixtures("sample")
@pytest.mark.parametrize(
    ("address", "service"), [(BALANCER, ""), (BALANCER, "ServiceDiscoveryGrpc"), ("localhost:5161", "Worker")]
)
def test__health_check__is_serving(address: str, service: str) -> None:
    assert grpcurl(address, HEALTH, {"service": service}) == {"status": "SERVING"}


@pytest.mark.usefixtures("sample")
def test__report_load__of_a_worker() -> None:
    report = grpcurl("localhost:5162", "Quaestor.LoadReporting.LoadReportingGrpc/ReportLoad", {"serviceName": "Worker"})
    assert report["serverStats"]["requestCapacity"] == 1
    assert report["serverStats"]["currentRequests"] == 0
    assert report["knownLoadRate"] == -1


def test__status__as_text_and_json(sample: Cluster) -> None:
    service, cluster, *_ = sample.run("status").stdout.splitlines()
    assert service.startswith("service Worker: ")
    assert cluster.startswith("cluster hello-world: 4/4 members serving, balancer on 127.0.0.1:5150")
    members = sample.status()["members"]
    assert [(member["member"], member["state"], member["port"]) for member in members] == [
        (f"Worker/{number}", "serving", 5160 + number) for number in range(1, 5)
    ]


def test__tree__shows_every_actor_in_its_place(sample: Cluster) -> None:
    actors = {actor["name"]: actor["parent"] for actor in sample.status()["actors"]}
    assert actors == {
        "root": None,
        "agents": "root",
        "prober": "root",
        "registry": "root",
        "balancer": "root",
        "agent/Worker": "root",
    }
    text = sample.run("tree").stdout
    assert "├─ agent/Worker  running" in text
    assert "│  ├─ Worker/1  serving" in text


def test__member_is_killed_under_calls__none_is_lost__and_its_replacement_gets_calls(sample: Cluster) -> None:
    answers: list[object] = []
    is_over = threading.Event()

    def call_without_pause(stub: HealthStub) -> None:
        while not is_over.is_set():
            answers.append(stub.Check(HealthCheckRequest(service="Worker"), timeout=30))

    def wait_for_calls() -> None:
        count = len(answers)
        wait_until(lambda: len(answers) > count + 100 or calling.done(), what="further calls")

    with (
        Balancers([BALANCER]) as balancers,
        balanced_channel("Worker", balancers, idempotent=True) as channel,
        ThreadPoolExecutor(1) as thread,
    ):
        calling = thread.submit(call_without_pause, HealthStub(channel))
        try:
            for _ in range(2):
                wait_for_calls()
                os.kill(former := sample.member("Worker/1")["pid"], signal.SIGKILL)
                wait_until(lambda former=former: sample.member("Worker/1")["pid"] != former, what="a replacement")
                sample.wait_for_member("Worker/1", "serving")
                wait_until(lambda: len(balancers.discover("Worker")) == 4, what="four locations")
            # Only the replacement is left to answer.
            assert sample.run_process("stop", "Worker/2", "Worker/3", "Worker/4").returncode == 0
            wait_for_calls()
        finally:
            is_over.set()
        calling.result()
    assert sample.run("start", "Worker").returncode == 0
