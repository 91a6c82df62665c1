"""The metrics of a cluster, read back by Prometheus's own parser."""

from __future__ import annotations

from dataclasses import replace

from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families
from support.listings import TROUBLED, actor

from quaestor_actors.actors.messages.view import ConfigurationView, HostView, LoadView, TreeView
from quaestor_actors.actors.metrics.families import BuildInfo, HostMeasurements, build_metric_families
from quaestor_actors.adapters.machine.host_usage import HostUsage
from quaestor_actors.adapters.members.usage import Usage
from quaestor_actors.core.agent.events import RESTART_KINDS, RestartKind
from quaestor_actors.core.metrics.counter_files import (
    COUNTERS_PER_RPC_METHOD,
    DISCOVER_LATENCY_BUCKETS,
    NO_LOCATION_ANSWER_COUNTER_INDEX,
    PROBE_LATENCY_BUCKETS,
    name_discovery_file,
    name_probe_file,
    name_restart_file,
)
from quaestor_actors.core.metrics.exposition import render_metrics

BUILD = BuildInfo(version="0.1.0", python="3.11.2")
NOTHING = HostMeasurements()


def scraped(tree: TreeView, found: HostMeasurements = NOTHING, **counted: dict[int, float]) -> dict[str, Metric]:
    """Return the families of a tree whose tally files have these numbers."""
    files = {name.replace("__", "."): numbers for name, numbers in counted.items()}

    def tally(name: str) -> list[float]:
        numbers = files.get(name.removesuffix(".tally").replace("-", "_"), {})
        return [numbers.get(index, 0.0) for index in range(max(numbers, default=-1) + 1)]

    text = render_metrics(build_metric_families(tree, build=BUILD, read_counters=tally, measurements=found))
    return {family.name: family for family in text_string_to_metric_families(text)}


def value(family: Metric, name: str = "", **labels: str) -> float:
    """Return the only sample with these labels."""
    (found,) = (
        sample.value
        for sample in family.samples
        if labels.items() <= sample.labels.items() and sample.name.endswith(name)
    )
    return float(found)


def test__names_and_labels__follow_the_conventions() -> None:
    families = scraped(TROUBLED.tree)
    for name, family in families.items():
        assert family.documentation
        assert name.startswith(("quaestor_", "process_"))
        assert not any({"pid", "address", "le"} & sample.labels.keys() for sample in family.samples), name
        is_counter = family.type == "counter"
        assert all(sample.name.endswith("_total") == is_counter for sample in family.samples)


def test__members__by_agent_and_state() -> None:
    families = scraped(TROUBLED.tree)
    members = families["quaestor_members"]
    assert value(members, agent="Worker", state="backing_off") == 1
    assert value(members, agent="Report", state="serving") == 0
    assert sum(sample.value for sample in members.samples) == len(TROUBLED.tree.members)
    assert value(families["quaestor_member_serving"], member="Worker/1") == 1
    assert value(families["quaestor_member_serving"], member="Worker/2") == 0
    assert value(families["quaestor_member_state"], member="Worker/2", state="backing_off") == 1
    assert len(families["quaestor_member_state"].samples) == len(TROUBLED.tree.members)


def test__restarts__of_each_member_by_kind() -> None:
    numbers = {len(RESTART_KINDS) + RESTART_KINDS.index(RestartKind.UNHEALTHY): 3.0}
    restarts = scraped(TROUBLED.tree, Worker__restarts=numbers)["quaestor_member_restarts"]
    assert value(restarts, member="Worker/2", reason="unhealthy") == 3
    assert value(restarts, member="Worker/1", reason="unhealthy") == 0
    assert sum(sample.value for sample in restarts.samples) == 3


def test__series__end_with_their_member() -> None:
    tree = replace(TROUBLED.tree, members=TROUBLED.tree.members[:1])
    for family in scraped(tree, Worker__restarts={20: 5.0}).values():
        assert {sample.labels["member"] for sample in family.samples if "member" in sample.labels} <= {"Worker/1"}


def test__series__end_with_their_agent() -> None:
    tree = replace(TROUBLED.tree, agents=(), members=())
    families = scraped(tree, Worker__restarts={0: 5.0}, Worker__probes={0: 5.0})
    assert not any("agent" in sample.labels for family in families.values() for sample in family.samples)


def test__probes__are_a_histogram_of_the_agent() -> None:
    probes = scraped(
        TROUBLED.tree,
        Worker__probes={PROBE_LATENCY_BUCKETS.find_bucket_index(0.004): 2.0, PROBE_LATENCY_BUCKETS.sum_index: 0.008},
    )
    family = probes["quaestor_probe_duration_seconds"]
    assert value(family, "_count", agent="Worker") == 2
    assert value(family, "_sum", agent="Worker") == 0.008
    assert value(family, "_bucket", agent="Worker", le="0.0025") == 0
    assert value(family, "_bucket", agent="Worker", le="0.005") == 2


def test__discover__by_frontend_and_method() -> None:
    frontends = (actor("balancer", "root"), actor("balancer/2", "root"))
    tree = replace(TROUBLED.tree, actors=(TROUBLED.tree.actors[0], *frontends))
    numbers = {
        COUNTERS_PER_RPC_METHOD: 7.0,
        COUNTERS_PER_RPC_METHOD + NO_LOCATION_ANSWER_COUNTER_INDEX: 1.0,
        COUNTERS_PER_RPC_METHOD + DISCOVER_LATENCY_BUCKETS.sum_index: 0.25,
    }
    families = scraped(tree, discover_2=numbers)
    times, empty = families["quaestor_discover_duration_seconds"], families["quaestor_discover_empty"]
    assert value(times, "_count", frontend="balancer/2", method="DiscoverTopServices") == 7
    assert value(times, "_sum", frontend="balancer/2", method="DiscoverTopServices") == 0.25
    assert value(times, "_count", frontend="balancer", method="DiscoverTopServices") == 0
    assert value(empty, frontend="balancer/2", method="DiscoverTopServices") == 1
    assert value(empty, frontend="balancer/2", method="DiscoverServices") == 0


def test__registry__size_and_state() -> None:
    families = scraped(TROUBLED.tree)
    registry = TROUBLED.tree.registry
    assert registry is not None
    assert value(families["quaestor_registry_locations"], store="etcd") == registry.locations
    assert value(families["quaestor_registry_state"], state=registry.state) == 1
    assert sum(sample.value for sample in families["quaestor_registry_state"].samples) == 1
    assert "quaestor_registry_state" not in scraped(replace(TROUBLED.tree, registry=None))


def test__etcd__its_space_once_that_is_known() -> None:
    assert TROUBLED.tree.registry is not None
    assert "quaestor_etcd_size_bytes" not in scraped(TROUBLED.tree)
    registry = replace(TROUBLED.tree.registry, size_bytes=9, used_bytes=8, quota_bytes=10, space_warning="nearly full")
    families = scraped(replace(TROUBLED.tree, registry=registry))
    names = ("size_bytes", "used_bytes", "quota_bytes", "space_low")
    assert [value(families[f"quaestor_etcd_{name}"]) for name in names] == [9, 8, 10, 1]


def test__actors__their_restarts_and_the_start() -> None:
    families = scraped(TROUBLED.tree)
    for each in TROUBLED.tree.actors:
        assert value(families["quaestor_actor_restarts"], actor=each.name) == each.restarts
    assert value(families["process_start_time_seconds"]) == TROUBLED.tree.actors[0].since
    assert value(families["quaestor_build_info"], version="0.1.0", python="3.11.2", cluster="demo") == 1


def test__usage__of_members_and_their_host() -> None:
    usage = {4121: Usage(cpu_s=12.5, memory_bytes=1000), 1: Usage(cpu_s=1, memory_bytes=1)}
    machine = HostUsage(cpu_s=99.5, cpu_count=2, memory_bytes=4000, available_bytes=3000)
    families = scraped(TROUBLED.tree, HostMeasurements(usage_by_pid=usage, host_usage=machine))
    assert value(families["quaestor_member_cpu_seconds"], agent="Worker", member="Worker/1") == 12.5
    assert value(families["quaestor_member_memory_bytes"]) == 1000
    assert value(families["quaestor_host_cpu_seconds"]) == 99.5
    assert value(families["quaestor_host_cpus"]) == 2
    assert (
        value(families["quaestor_host_memory_bytes"]) - value(families["quaestor_host_memory_available_bytes"]) == 1000
    )


def test__load__of_members_that_the_balancer_offers() -> None:
    loads = [
        LoadView(service="Greeter", address="localhost:5161", standing="offered", load=0.25),
        LoadView(service="Greeter", address="localhost:5163", standing="withheld", load=None),
        LoadView(service="Greeter", address="localhost:9999", standing="offered", load=0.5),
    ]
    (sample,) = scraped(TROUBLED.tree, HostMeasurements(loads=loads))["quaestor_member_load"].samples
    assert sample.labels == {"agent": "Worker", "member": "Worker/1", "service": "Greeter"}
    assert sample.value == 0.25


def test__calls__are_counted_for_each_balancer_and_ejections_are_a_gauge() -> None:
    well = LoadView(service="Greeter", address="localhost:5161", standing="offered", load=0.0, calls=(("", 7, 0),))
    failing = replace(well, address="localhost:5163", calls=(("a1", 10, 4), ("a2", 5, 5)), ejected_at=1.0)
    families = scraped(
        TROUBLED.tree, HostMeasurements(loads=[well, failing, replace(failing, address="localhost:9999")])
    )

    def values(name: str) -> list[tuple[str, str | None, float]]:
        return [(each.labels["member"], each.labels.get("balancer"), each.value) for each in families[name].samples]

    assert values("quaestor_member_calls") == [("Worker/1", None, 7), ("Worker/3", "a1", 10), ("Worker/3", "a2", 5)]
    assert [each[2] for each in values("quaestor_member_failed_calls")] == [0, 4, 5]
    assert values("quaestor_member_ejected") == [("Worker/1", None, 0), ("Worker/3", None, 1)]


def test__hosts__have_joined_or_not() -> None:
    states = {"a1": "here", "a2": "joined", "a3": "lost", "a4": "awaited"}
    hosts = [HostView(name=name, address="", state=state, since=0, reason="") for name, state in states.items()]
    joined = scraped(TROUBLED.tree, HostMeasurements(hosts=hosts))["quaestor_host_joined"]
    assert {sample.labels["host"]: sample.value for sample in joined.samples} == {"a2": 1, "a3": 0, "a4": 0}


def test__configuration__has_one_result() -> None:
    change = ConfigurationView(number=2, result="rolled_back", reason="", at=0, by="", how="", former=1)
    results = scraped(replace(TROUBLED.tree, change=change))["quaestor_configuration_result"]
    assert value(results, result="rolled_back") == 1
    assert sum(sample.value for sample in results.samples) == 1


def test__certificates__by_file() -> None:
    families = scraped(TROUBLED.tree, HostMeasurements(certificates={"/etc/server.pem": (1e9, 2e9)}))
    assert value(families["quaestor_certificate_not_before_timestamp_seconds"], file="/etc/server.pem") == 1e9
    assert value(families["quaestor_certificate_not_after_timestamp_seconds"], file="/etc/server.pem") == 2e9


def test__files__are_named_after_their_numbers() -> None:
    names = {
        name_restart_file("W"),
        name_probe_file("W"),
        name_discovery_file(1),
        name_discovery_file(2),
    }
    assert names == {"W.restarts.tally", "W.probes.tally", "discover-1.tally", "discover-2.tally"}


def test__queue__has_its_length_and_its_longest_wait() -> None:
    found = scraped(TROUBLED.tree, HostMeasurements(queues=[("Greeter", 3, 1.5)]))
    samples = [found[f"quaestor_queue_{name}"].samples[0] for name in ("waiting_calls", "wait_seconds")]
    assert [(each.labels, each.value) for each in samples] == [
        ({"service": "Greeter"}, 3),
        ({"service": "Greeter"}, 1.5),
    ]
