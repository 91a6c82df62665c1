"""`services` of `loadBalancerConfig`: values, faults and warnings in both files, and their changes in a plan."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, load_cluster, load_standalone_balancer
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.core.changes.differences import describe_changes, diff_specs
from quaestor_actors.core.spec import BalancerSpec, ServiceSpec
from quaestor_actors.errors import ConfigError

GREETER = "{agentType: Worker, ports: [5161], serviceNames: [Greeter]}"
ETCD = "{agentType: KeyValueStore, hostName: 127.0.0.1, ports: [2379]}"
CLUSTER = """
clusterConfig: {name: c}
agents:
  - {agentType: LoadBalancer}
  - {agentType: Hello, executablePath: /bin/sh, serviceNames: [Greeter]}
"""


def load(folder: Path, services: str, *, agents: str = GREETER, beside: str = "") -> LoadedClusterConfig:
    text = f"loadBalancerConfig:\n  services: {services}\n  {beside}\nagents: [{agents}]\n"
    (folder / LOAD_BALANCER_FILE).write_text(text)
    return load_standalone_balancer(folder, environ={})


def balancer_of(loaded: LoadedClusterConfig) -> BalancerSpec:
    assert loaded.spec.balancer is not None
    return loaded.spec.balancer


def warnings_of(loaded: LoadedClusterConfig) -> list[str]:
    return [line.partition("loadBalancerConfig.services.")[2] for line in loaded.warnings if ".services." in line]


def test__keys__fill_the_specification(tmp_path: Path) -> None:
    services = (
        "{prod/Greeter: {sameHostFirst: true}, "
        "Greeter: {affinityKey: X-User, slowStartSeconds: 2.5, requestCapacity: 8, xdsRetries: 2}}"
    )
    loaded = load(tmp_path, services, beside="xds: {port: 18000}")
    assert balancer_of(loaded).services == (
        ServiceSpec(name="Greeter", affinity_key="x-user", slow_start_s=2.5, request_capacity=8, xds_retries=2),
        ServiceSpec(name="prod/Greeter", same_host_first=True),
    )
    assert loaded.warnings == ()


@pytest.mark.parametrize(
    ("services", "fault"),
    [
        ("{Greeter: {affinityKey: user-BIN}}", "affinityKey: a key that ends with -bin has binary values"),
        ("{Greeter: {affinityKey: Grpc-user}}", "affinityKey: gRPC reserves the keys that begin with grpc-"),
        ("{Greeter: {affinityKey: ':path'}}", "affinityKey: expected a metadata key"),
        ("{Greeter: {affinityKey: \u212aey}}", "affinityKey: expected a metadata key"),
        ("{Greeter: {affinityKey: ''}}", "affinityKey: expected a metadata key"),
        ("{Greeter: {affinityKey: user, sameHostFirst: true}}", "sameHostFirst: contradicts affinityKey"),
        ("{Greeter: {queue: true, sameHostFirst: true}}", "queue: contradicts sameHostFirst"),
        ("{Greeter: {queue: true, affinityKey: user}}", "queue: contradicts affinityKey"),
        ("{Greeter: {requestCapacity: 0}}", "requestCapacity: expected a number not below 1"),
        ("{Greeter: {xdsRetries: 5}}", "xdsRetries: expected a number not above 4"),
        ("{Greeter: {slowStart: 5}}", "did you mean slowStartSeconds?"),
        ("{'xds:///Greeter': {}}", "expected a service such as Greeter"),
        ("{/Greeter: {}}", "expected a service such as Greeter"),
        ("[Greeter]", "services: expected a mapping"),
    ],
)
def test__wrong_value__is_one_fault_with_its_place(tmp_path: Path, services: str, fault: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, services)
    (found,) = caught.value.faults
    assert fault in str(found)
    assert found.line == 2


def test__max_waiting_calls__fills_the_specification__and_warns_without_a_queue(tmp_path: Path) -> None:
    loaded = load(tmp_path, "{Greeter: {maxWaitingCalls: 10000}}")
    assert balancer_of(loaded).services[0].max_waiting_calls == 10_000
    assert warnings_of(loaded) == ["Greeter.maxWaitingCalls: has no effect without queue: true"]


def test__order__is_plain_text_in_the_specification__and_warns_without_a_queue(tmp_path: Path) -> None:
    loaded = load(tmp_path, "{Greeter: {order: shortestfirst}}")
    assert repr(balancer_of(loaded).services[0].order) == "'shortestFirst'"
    assert warnings_of(loaded) == ["Greeter.order: has no effect without queue: true"]
    with pytest.raises(ConfigError, match="firstCome or shortestFirst"):
        load(tmp_path, "{Greeter: {queue: true, order: fifo}}")


def test__xds_retries__without_xds__warns(tmp_path: Path) -> None:
    assert warnings_of(load(tmp_path, "{Greeter: {xdsRetries: 1}}")) == [
        "Greeter.xdsRetries: has no effect without xds in loadBalancerConfig"
    ]


@pytest.mark.parametrize(
    ("name", "agents", "hint"),
    [
        ("Greter", GREETER, "did you mean Greeter?"),
        ("Billing", GREETER, "known are Greeter"),
        ("greeter", f"{GREETER}, {ETCD}", "did you mean Greeter?"),
        ("Billing", f"{GREETER}, {ETCD}", None),
        ("Billing", "", None),
        ("prod/Greeter", GREETER, None),
    ],
)
def test__service_of_no_agent__warns_unless_others_probably_offer_it(
    tmp_path: Path, name: str, agents: str, hint: str | None
) -> None:
    found = warnings_of(load(tmp_path, f"{{{name}: {{}}}}", agents=agents))
    assert [line.partition(";")[0] for line in found] == [f"{name}: no agent offers this service ({hint})"] * bool(hint)


@pytest.mark.parametrize("file", [CLUSTER_FILE, LOAD_BALANCER_FILE])
def test__cluster__takes_services_from_either_file_and_knows_its_own(tmp_path: Path, file: str) -> None:
    (tmp_path / CLUSTER_FILE).write_text(CLUSTER)
    with (tmp_path / file).open("a") as text:
        text.write("loadBalancerConfig: {services: {Greeter: {sameHostFirst: true}, Greter: {}}}\n")
    loaded = load_cluster(tmp_path, environ={})
    assert balancer_of(loaded).find_service("Greeter").same_host_first
    (warning,) = loaded.warnings
    assert warning.startswith(str(tmp_path / file))
    assert "Greter: no agent offers this service (did you mean Greeter?)" in warning


def test__change__is_named_by_its_key_and_neither_order_nor_defaults_are_one(tmp_path: Path) -> None:
    before, reordered, after = (
        balancer_of(load(tmp_path, services))
        for services in (
            "{A: {slowStartSeconds: 5}, B: {sameHostFirst: true}}",
            "{B: {sameHostFirst: true}, C: {sameHostFirst: false}, A: {slowStartSeconds: 5}}",
            "{A: {slowStartSeconds: 9}, C: {affinityKey: user}}",
        )
    )
    assert reordered == before
    assert describe_changes(diff_specs(before, after)).split("; ") == [
        "services.A.slowStartSeconds: 5 -> 9",
        "services.B.sameHostFirst: true -> false",
        "services.C.affinityKey: not set -> user",
    ]


def test__queue__needs_one_frontend(tmp_path: Path) -> None:
    assert balancer_of(load(tmp_path, "{Greeter: {queue: true}}")).find_service("Greeter").has_queue
    with pytest.raises(ConfigError, match="queue: a queue is kept by one process; remove frontends"):
        load(tmp_path, "{Greeter: {queue: true}}", beside="frontends: 2")
