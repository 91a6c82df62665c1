"""Pure functions that build a cluster's Prometheus metrics from its state and its actors' counters.

A series exists as long as its agent, member or actor is in the tree. Labels are names of agents, members and actors,
and fixed words: never a pid, an address or a sentence.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import field

from quaestor_actors.actors.messages.view import UNKNOWN_MEMBER_STATE, HostView, LoadView, MemberView, TreeView
from quaestor_actors.actors.problems import find_problems
from quaestor_actors.adapters.machine.host_usage import HostUsage
from quaestor_actors.adapters.members.usage import Usage
from quaestor_actors.core.agent.events import RESTART_KINDS
from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.balancing.service_health import Cause
from quaestor_actors.core.balancing.tally import Row
from quaestor_actors.core.etcd.space import SPACE_METRIC_DESCRIPTIONS
from quaestor_actors.core.job.record import JobRunOutcome
from quaestor_actors.core.location import QueueLength, join_address
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.metrics.counter_files import (
    CALL_DURATION_BUCKETS,
    COUNTED_RPC_METHODS,
    COUNTERS_PER_RPC_METHOD,
    DISCOVER_LATENCY_BUCKETS,
    NO_LOCATION_ANSWER_COUNTER_INDEX,
    PROBE_LATENCY_BUCKETS,
    name_discovery_file,
    name_probe_file,
    name_restart_file,
)
from quaestor_actors.core.metrics.exposition import Labels, MetricFamily, MetricType, counter, gauge, list_samples
from quaestor_actors.core.service_report import STORED_BYTES, ServiceReport, read_trouble
from quaestor_actors.core.states import ConfigurationOutcome, HostConnectionState, MemberState, StoreConnectionState
from quaestor_actors.core.stored_requests import State
from quaestor_actors.util.data_classes import dataclass

_REGISTRY_STATES = (
    StoreConnectionState.CONNECTING,
    StoreConnectionState.FALLBACK,
    StoreConnectionState.FOLLOWING,
    StoreConnectionState.DEGRADED,
)

CounterFileReader = Callable[[str], Sequence[float]]
"""Returns the numbers in the counter file of a name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildInfo:
    version: str
    python: str


@dataclass(frozen=True, slots=True, kw_only=True)
class HostMeasurements:
    """The loads, resource usage and other inputs of the metrics that are not in the root's tree view."""

    loads: Sequence[LoadView] = ()
    """The loads of this host's members."""
    queues: Sequence[QueueLength] = ()
    services: Sequence[ServiceReport] = ()
    hosts: Sequence[HostView] = ()
    usage_by_pid: Mapping[int, Usage] = field(default_factory=dict)
    host_usage: HostUsage | None = None
    host_faults: Mapping[str, str] = field(default_factory=dict)
    certificates: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    """The start and the end of each certificate's validity, in seconds since the epoch, by file."""


def build_metric_families(
    tree: TreeView, *, build: BuildInfo, read_counters: CounterFileReader, measurements: HostMeasurements
) -> Iterator[MetricFamily]:
    build_labels = (("version", build.version), ("python", build.python), ("cluster", tree.cluster))
    yield gauge("quaestor_build_info", "The software that runs; the value is always 1.", [(build_labels, 1)])
    started = [((), actor.since) for actor in tree.actors if actor.parent is None]
    yield gauge("process_start_time_seconds", "When the root actor was started, in seconds since the epoch.", started)
    yield from _build_members(tree, read_counters)
    yield from _build_jobs(tree)
    yield from _build_usage(tree, measurements)
    probes = [
        sample
        for agent in tree.agents
        if (counters := read_counters(name_probe_file(agent.agent)))
        for sample in list_samples((("agent", agent.agent),), PROBE_LATENCY_BUCKETS, counters)
    ]
    yield MetricFamily(
        name="quaestor_probe_duration_seconds",
        type=MetricType.HISTOGRAM,
        help="Duration of health checks, including checks that got no response.",
        samples=probes,
    )
    yield from _build_balancer(tree, read_counters)
    yield from _build_registry(tree)
    yield from _build_cluster(tree, measurements)
    yield counter(
        "quaestor_actor_restarts_total",
        "Restarts of an actor. For the root actor, these are restarts of the whole tree.",
        [((("actor", actor.name),), actor.restarts) for actor in tree.actors],
    )


def _build_members(tree: TreeView, read_counters: CounterFileReader) -> Iterator[MetricFamily]:
    count = Counter((member.agent, member.state) for member in tree.members)
    yield gauge(
        "quaestor_members",
        "Members of an agent by state.",
        [
            ((("agent", agent.agent), ("state", state)), count[agent.agent, state])
            for agent in tree.agents
            for state in (*(each.value for each in MemberState), UNKNOWN_MEMBER_STATE)
        ],
    )
    resting = Counter(member.agent for member in tree.members if member.is_resting)
    yield gauge(
        "quaestor_members_resting",
        "Members of an agent that are stopped because they are idle, and that start when calls wait.",
        [((("agent", agent.agent),), resting[agent.agent]) for agent in tree.agents],
    )
    members = sorted(tree.members, key=lambda member: (member.agent, MemberName.parse(member.member).number))
    yield gauge(
        "quaestor_member_serving",
        "Whether a member serves: 1 or 0.",
        [(_label_member(member), member.state == MemberState.SERVING) for member in members],
    )
    yield gauge(
        "quaestor_member_state",
        "The current state of a member; the value is always 1.",
        [((*_label_member(member), ("state", member.state)), 1) for member in members],
    )
    troubled = {each.subject for each in find_problems(members, tree.agents) if not each.is_mild}
    yield gauge(
        "quaestor_member_problem",
        "Whether a member has failed, or cannot start: 1 or 0. A member that you have stopped has 0.",
        [(_label_member(member), member.member in troubled) for member in members],
    )
    counters = {agent: read_counters(name_restart_file(agent)) for agent in {member.agent for member in members}}
    yield counter(
        "quaestor_member_restarts_total",
        "Restarts of a member, by the cause of the restart.",
        [
            ((*_label_member(member), ("reason", kind.value)), _get_count(counters[member.agent], slot))
            for member in members
            for slot, kind in enumerate(
                RESTART_KINDS, start=(MemberName.parse(member.member).number - 1) * len(RESTART_KINDS)
            )
        ],
    )


def _build_jobs(tree: TreeView) -> Iterator[MetricFamily]:
    jobs = [((("agent", each.agent),), each.job) for each in tree.members if each.job is not None]
    if not jobs:
        return
    yield counter(
        "quaestor_job_runs_total",
        "Runs of a job that are over, by their outcome.",
        [
            ((*labels, ("outcome", outcome.value)), dict(job.totals).get(outcome, 0))
            for labels, job in jobs
            for outcome in JobRunOutcome
            if outcome is not JobRunOutcome.RUNNING
        ],
    )
    ended = {labels: next((run for run in job.runs[::-1] if run.duration_s is not None), None) for labels, job in jobs}
    gauges: dict[tuple[str, str], list[tuple[Labels, float | None]]] = {
        ("failing", "Whether a run has failed, was missed or has an unknown result since the last success: 1 or 0."): [
            (labels, job.verdict is not None and job.verdict.has_failed) for labels, job in jobs
        ],
        ("last_success_timestamp_seconds", "When the last successful run ended, in seconds since the epoch."): [
            (labels, job.succeeded_at) for labels, job in jobs
        ],
        ("next_run_timestamp_seconds", "When the next scheduled run is due, in seconds since the epoch."): [
            (labels, job.next_at) for labels, job in jobs
        ],
        ("last_duration_seconds", "Duration of the last run that has ended."): [
            (labels, run.duration_s) for labels, run in ended.items() if run is not None
        ],
        ("last_exit_code", "Exit code of the last finished run. A run that signal N has killed has 128 + N."): [
            (labels, run.exit_code) for labels, run in ended.items() if run is not None
        ],
    }
    for (name, text), values in gauges.items():
        yield gauge(f"quaestor_job_{name}", text, values)


def _build_usage(tree: TreeView, measurements: HostMeasurements) -> Iterator[MetricFamily]:
    used = [
        (_label_member(each), measurements.usage_by_pid[each.pid])
        for each in tree.members
        if each.pid and each.pid in measurements.usage_by_pid
    ]
    yield counter(
        "quaestor_member_cpu_seconds_total",
        "CPU time of a member's current process and its child processes.",
        [(labels, total.cpu_s) for labels, total in used],
    )
    yield gauge(
        "quaestor_member_memory_bytes",
        "Resident memory of a member and of the processes that it has started.",
        [(labels, total.memory_bytes) for labels, total in used],
    )
    members = {join_address(each.host, each.port): _label_member(each) for each in tree.members if each.port}
    yield gauge(
        "quaestor_member_load",
        "How busy a member is, as the balancer ranks it: 0 is idle, 1 is full.",
        [
            ((*members[each.address], ("service", each.service)), each.load)
            for each in measurements.loads
            if each.address in members
        ],
    )
    yield from _build_calls(members, measurements.loads)
    yield from _build_queues(measurements)
    if (machine := measurements.host_usage) is not None:
        yield counter("quaestor_host_cpu_seconds_total", "Total CPU time used on this host.", [((), machine.cpu_s)])
        yield gauge("quaestor_host_cpus", "CPUs of this host.", [((), machine.cpu_count)])
        yield gauge("quaestor_host_memory_bytes", "Memory of this host.", [((), machine.memory_bytes)])
        yield gauge(
            "quaestor_host_memory_available_bytes",
            "Memory that is available to programs on this host.",
            [((), machine.available_bytes)],
        )


def _build_service_problems(reports: Sequence[ServiceReport]) -> MetricFamily:
    causes = {each["service"]: found[0] if (found := read_trouble(each)) else "" for each in reports}
    return gauge(
        "quaestor_service_problem",
        "1 for the problem that this host's balancer finds with a service's calls, as `quaestor status` shows it.",
        [
            ((("service", name), ("problem", each.value)), each == cause)
            for name, cause in causes.items()
            for each in Cause
        ],
    )


def _build_queues(measurements: HostMeasurements) -> Iterator[MetricFamily]:
    yield _build_service_problems(measurements.services)
    yield gauge(
        "quaestor_queue_waiting_calls",
        "Calls that wait for a slot at this host's balancer.",
        [((("service", name),), waiting) for name, waiting, _ in measurements.queues],
    )
    yield gauge(
        "quaestor_queue_wait_seconds",
        "How long the oldest waiting call at this host's balancer has waited.",
        [((("service", name),), wait_s) for name, _, wait_s in measurements.queues],
    )
    stored = [(("service", each["service"]), each["stored"]) for each in measurements.services if "stored" in each]
    yield gauge(
        "quaestor_stored_requests",
        "Stored requests on this host, by their state.",
        [((service, ("state", each.value)), counts.get(each, 0)) for service, counts in stored for each in State],
    )
    yield gauge(
        "quaestor_stored_bytes",
        "What the stored requests on this host take of maxStoredMegabytes.",
        [((service,), counts.get(STORED_BYTES, 0)) for service, counts in stored],
    )
    pools: list[tuple[Labels, tuple[int, int], Row]] = [
        ((("service", each["service"]),), each["slots"], Row(each["totals"]))
        for each in measurements.services
        if each["slots"] is not None
    ]
    yield gauge("quaestor_queue_slots", "Slots of the offered members.", [(at, total) for at, (_, total), _ in pools])
    yield gauge("quaestor_queue_used_slots", "Slots that are in use.", [(at, used) for at, (used, _), _ in pools])
    yield counter(
        "quaestor_queue_calls_total",
        "Finished calls by their result. A call counts once, even if it was retried.",
        [((*at, ("result", each.value)), row.count_calls(each)) for at, _, row in pools for each in CallResult],
    )
    for name, place in (("wait", "waiting for a slot"), ("work", "at members, if it has reached a member")):
        yield MetricFamily(
            name=f"quaestor_queue_call_{name}_seconds",
            type=MetricType.HISTOGRAM,
            help=f"Time that each finished call has spent {place}.",
            samples=[
                sample for at, _, row in pools for sample in list_samples(at, CALL_DURATION_BUCKETS, getattr(row, name))
            ],
        )


def _build_calls(members: Mapping[str, Labels], loads: Sequence[LoadView]) -> Iterator[MetricFamily]:
    located = [((*members[each.address], ("service", each.service)), each) for each in loads if each.address in members]
    # A sum would fall when one of the balancers restarts, which Prometheus takes for a new start of the whole counter.
    counted = [
        ((*labels, ("balancer", host)) if host else labels, ended, failed)
        for labels, each in located
        for host, ended, failed in each.calls
    ]
    yield counter(
        "quaestor_member_calls_total",
        "Finished calls of a member, as the member or its clients have reported them to a balancer.",
        [(labels, ended) for labels, ended, _ in counted],
    )
    yield counter(
        "quaestor_member_failed_calls_total",
        "Failed calls of a member, not counting errors that the caller has caused.",
        [(labels, failed) for labels, _, failed in counted],
    )
    yield gauge(
        "quaestor_member_ejected",
        "Whether a member is ejected because it fails far more calls than the other members: 1 or 0.",
        [(labels, each.ejected_at is not None) for labels, each in located],
    )


def _build_cluster(tree: TreeView, measurements: HostMeasurements) -> Iterator[MetricFamily]:
    yield gauge(
        "quaestor_host_joined",
        "Whether this host reaches the host that the label names: 1 or 0.",
        [
            ((("host", host.name),), host.state == HostConnectionState.JOINED)
            for host in measurements.hosts
            if host.state != HostConnectionState.HERE
        ],
    )
    yield gauge(
        "quaestor_host_problem",
        "Whether a `disk` of the cluster cannot be written, or its `launcher` was killed: 1 or 0.",
        [((("part", part),), bool(fault)) for part, fault in measurements.host_faults.items()],
    )
    if tree.change is not None:
        yield gauge(
            "quaestor_configuration_result",
            "Result of the latest configuration: 1 for its actual result, 0 for the other results.",
            [((("result", result.value),), tree.change.result == result) for result in ConfigurationOutcome],
        )
    for at, name, phrase in ((0, "before", "begins to be valid"), (1, "after", "expires")):
        yield gauge(
            f"quaestor_certificate_not_{name}_timestamp_seconds",
            f"When a certificate that the cluster presents {phrase}, in seconds since the epoch.",
            [((("file", file),), times[at]) for file, times in measurements.certificates.items()],
        )


def _build_balancer(tree: TreeView, read_counters: CounterFileReader) -> Iterator[MetricFamily]:
    frontends = [
        (actor.name, read_counters(name_discovery_file(int(actor.name.partition("/")[2] or 1))))
        for actor in tree.actors
        if actor.name.partition("/")[0] == "balancer"
    ]
    parts = [
        (
            (("frontend", name), ("method", method)),
            counters[at * COUNTERS_PER_RPC_METHOD : (at + 1) * COUNTERS_PER_RPC_METHOD],
        )
        for name, counters in frontends
        for at, method in enumerate(COUNTED_RPC_METHODS)
    ]
    yield MetricFamily(
        name="quaestor_discover_duration_seconds",
        type=MetricType.HISTOGRAM,
        help="Time that the balancer takes to respond to a discovery request. The count is the number of responses.",
        samples=[
            sample for labels, counters in parts for sample in list_samples(labels, DISCOVER_LATENCY_BUCKETS, counters)
        ],
    )
    yield counter(
        "quaestor_discover_empty_total",
        "Responses of the balancer to discovery requests that contain no location.",
        [(labels, _get_count(counters, NO_LOCATION_ANSWER_COUNTER_INDEX)) for labels, counters in parts],
    )


def _build_registry(tree: TreeView) -> Iterator[MetricFamily]:
    if (registry := tree.registry) is None:
        return
    store = (("store", registry.store.partition(" at ")[0]),)
    yield gauge(
        "quaestor_registry_locations", "Locations that the registry sends to balancers.", [(store, registry.locations)]
    )
    yield gauge(
        "quaestor_registry_registered", "Locations that this cluster has registered.", [(store, registry.registered)]
    )
    yield gauge(
        "quaestor_registry_state",
        "Connection of the registry to its store: 1 for the current state, 0 for the others.",
        [((*store, ("state", state)), registry.state == state) for state in _REGISTRY_STATES],
    )
    if registry.size_bytes is not None:
        for name, text in SPACE_METRIC_DESCRIPTIONS.items():
            yield gauge(f"quaestor_etcd_{name}", text, [((), getattr(registry, name))])
        yield gauge(
            "quaestor_etcd_space_low",
            "Whether the database of etcd is full, or nearly: 1 or 0.",
            [((), bool(registry.space_warning))],
        )


def _label_member(member: MemberView) -> Labels:
    return (("agent", member.agent), ("member", member.member))


def _get_count(counters: Sequence[float], slot: int) -> float:
    return counters[slot] if slot < len(counters) else 0.0
