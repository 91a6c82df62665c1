"""The metrics of a cluster, as pure functions of the state of its tree and of the numbers that its actors count.

A series exists as long as its agent, member or actor is in the tree. Labels are names of agents, members and actors,
and fixed words: never a pid, an address or a sentence.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from quaestor_actors.actors.messages.view import UNKNOWN, HostView, LoadView, MemberView, TreeView
from quaestor_actors.adapters.machine.host_usage import HostUsage
from quaestor_actors.adapters.members.session_usage import Total
from quaestor_actors.core.agent.restart_kind import KINDS
from quaestor_actors.core.changes.history import Result
from quaestor_actors.core.etcd.space import SPACE_METRICS
from quaestor_actors.core.hosts.membership import HostState
from quaestor_actors.core.job.record import Outcome
from quaestor_actors.core.location import join_address
from quaestor_actors.core.member.state import MemberState
from quaestor_actors.core.metrics.exposition import Family, Labels, MetricType, Sample, histogram
from quaestor_actors.core.metrics.tallies import (
    DISCOVER,
    EMPTY_SLOT,
    METHODS,
    OF_METHOD,
    PROBE,
    discover_file,
    probes_file,
    restarts_file,
)

REGISTRY_STATES = ("connecting", "fallback", "following", "degraded")

Tallies = Callable[[str], Sequence[float]]
"""Returns the numbers in the file with this name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Build:
    """The software that runs."""

    version: str
    python: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Findings:
    """Measurements of the machine, which the root does not have."""

    loads: Sequence[LoadView] = ()
    """Of the members of this host."""
    hosts: Sequence[HostView] = ()
    usage: Mapping[int, Total] = field(default_factory=dict)
    """By the pids of members."""
    machine: HostUsage | None = None
    certificates: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    """The begin and the end of each certificate, in seconds since the epoch, by file."""


def families_of(tree: TreeView, *, build: Build, tally: Tallies, found: Findings) -> Iterator[Family]:
    """Yield all metrics of a cluster."""
    build_labels = (("version", build.version), ("python", build.python), ("cluster", tree.cluster))
    yield _gauge("quaestor_build_info", "The software that runs; the value is always 1.", [Sample(build_labels, 1)])
    started = [Sample((), actor.since) for actor in tree.actors if actor.parent is None]
    yield _gauge("process_start_time_seconds", "When the root actor was started, in seconds since the epoch.", started)
    yield from _of_members(tree, tally)
    yield from _of_jobs(tree)
    yield from _of_usage(tree, found)
    probes = [
        sample
        for agent in tree.agents
        if (kept := tally(probes_file(agent.agent)))
        for sample in histogram((("agent", agent.agent),), PROBE, kept)
    ]
    yield Family(
        name="quaestor_probe_duration_seconds",
        type=MetricType.HISTOGRAM,
        help="Duration of health checks, including those without an answer.",
        samples=probes,
    )
    yield from _of_balancer(tree, tally)
    yield from _of_registry(tree)
    yield from _of_cluster(tree, found)
    yield _counter(
        "quaestor_actor_restarts_total",
        "Restarts of an actor; of root: restarts of the whole tree.",
        [Sample((("actor", actor.name),), actor.restarts) for actor in tree.actors],
    )


def _of_members(tree: TreeView, tally: Tallies) -> Iterator[Family]:
    count = Counter((_agent_of(member), member.state) for member in tree.members)
    yield _gauge(
        "quaestor_members",
        "Members of an agent by state.",
        [
            Sample((("agent", agent.agent), ("state", state)), count[agent.agent, state])
            for agent in tree.agents
            for state in (*(each.value for each in MemberState), UNKNOWN)
        ],
    )
    members = sorted(tree.members, key=lambda member: (_agent_of(member), _number_of(member)))
    yield _gauge(
        "quaestor_member_serving",
        "Whether a member serves: 1 or 0.",
        [Sample(_labels_of(member), member.state == MemberState.SERVING) for member in members],
    )
    yield _gauge(
        "quaestor_member_state",
        "The current state of a member; the value is always 1.",
        [Sample((*_labels_of(member), ("state", member.state)), 1) for member in members],
    )
    kept = {agent: tally(restarts_file(agent)) for agent in {_agent_of(member) for member in members}}
    yield _counter(
        "quaestor_member_restarts_total",
        "Restarts of a member, by what had ended its process.",
        [
            Sample((*_labels_of(member), ("reason", kind.value)), _at(kept[_agent_of(member)], slot))
            for member in members
            for slot, kind in enumerate(KINDS, start=(_number_of(member) - 1) * len(KINDS))
        ],
    )


def _of_jobs(tree: TreeView) -> Iterator[Family]:
    jobs = [((("agent", _agent_of(each)),), each.job) for each in tree.members if each.job is not None]
    if not jobs:
        return
    yield _counter(
        "quaestor_job_runs_total",
        "Runs of a job that are over, by their outcome.",
        [
            Sample((*labels, ("outcome", outcome.value)), dict(job.totals).get(outcome, 0))
            for labels, job in jobs
            for outcome in Outcome
            if outcome is not Outcome.RUNNING
        ],
    )
    ended = {labels: next((run for run in job.runs[::-1] if run.duration_s is not None), None) for labels, job in jobs}
    gauges: dict[tuple[str, str], list[tuple[Labels, float | None]]] = {
        ("failing", "Whether a run has failed or was missed since the last one that succeeded: 1 or 0."): [
            (labels, job.verdict is not None and job.verdict.has_failed) for labels, job in jobs
        ],
        ("last_success_timestamp_seconds", "When the last successful run ended, in seconds since the epoch."): [
            (labels, job.succeeded_at) for labels, job in jobs
        ],
        ("next_run_timestamp_seconds", "The next time of the schedule, in seconds since the epoch."): [
            (labels, job.next_at) for labels, job in jobs
        ],
        ("last_duration_seconds", "Duration of the last run that has ended."): [
            (labels, run.duration_s) for labels, run in ended.items() if run is not None
        ],
        ("last_exit_code", "Exit code of the last run that has ended; 128 plus the number of a signal."): [
            (labels, run.exit_code) for labels, run in ended.items() if run is not None
        ],
    }
    for (name, text), values in gauges.items():
        yield _gauge(f"quaestor_job_{name}", text, [Sample(*each) for each in _known(values)])


def _known(values: Iterable[tuple[Labels, float | None]]) -> Iterator[tuple[Labels, float]]:
    return ((labels, value) for labels, value in values if value is not None)


def _of_usage(tree: TreeView, found: Findings) -> Iterator[Family]:
    """Yield how busy the members and their host are."""
    used = [(_labels_of(each), found.usage[each.pid]) for each in tree.members if each.pid and each.pid in found.usage]
    yield _counter(
        "quaestor_member_cpu_seconds_total",
        "CPU time of a member's current process and its child processes.",
        [Sample(labels, total.cpu_s) for labels, total in used],
    )
    yield _gauge(
        "quaestor_member_memory_bytes",
        "Resident memory of a member and of the processes that it has started.",
        [Sample(labels, total.memory_bytes) for labels, total in used],
    )
    members = {join_address(each.host, each.port): _labels_of(each) for each in tree.members if each.port}
    yield _gauge(
        "quaestor_member_load",
        "How busy a member is, as the balancer ranks it: 0 is idle, 1 is full.",
        [
            Sample((*members[each.address], ("service", each.service)), each.load)
            for each in found.loads
            if each.load is not None and each.address in members
        ],
    )
    yield from _of_errors(members, found.loads)
    if (machine := found.machine) is not None:
        yield _counter(
            "quaestor_host_cpu_seconds_total",
            "Total CPU time used on this host.",
            [Sample((), machine.cpu_s)],
        )
        yield _gauge("quaestor_host_cpus", "CPUs of this host.", [Sample((), machine.cpus)])
        yield _gauge("quaestor_host_memory_bytes", "Memory of this host.", [Sample((), machine.memory_bytes)])
        yield _gauge(
            "quaestor_host_memory_available_bytes",
            "Memory of this host that programs can still have.",
            [Sample((), machine.available_bytes)],
        )


def _of_errors(members: Mapping[str, Labels], loads: Sequence[LoadView]) -> Iterator[Family]:
    """Yield the errors of the members at some addresses."""
    located = [((*members[each.address], ("service", each.service)), each) for each in loads if each.address in members]
    # A sum would fall when one of the balancers restarts, which Prometheus takes for a new start of the whole counter.
    counted = [
        ((*labels, ("balancer", host)) if host else labels, ended, failed)
        for labels, each in located
        for host, ended, failed in each.calls
    ]
    yield _counter(
        "quaestor_member_calls_total",
        "Ended calls of a member, as it or its clients have reported them to a balancer.",
        [Sample(labels, ended) for labels, ended, _ in counted],
    )
    yield _counter(
        "quaestor_member_failed_calls_total",
        "Calls of a member that failed, and not because of their caller.",
        [Sample(labels, failed) for labels, _, failed in counted],
    )
    yield _gauge(
        "quaestor_member_ejected",
        "Whether a member gets few calls because it fails clearly more of them than its siblings: 1 or 0.",
        [Sample(labels, each.ejected_at is not None) for labels, each in located],
    )


def _of_cluster(tree: TreeView, found: Findings) -> Iterator[Family]:
    """Yield the state of the other hosts, of the configuration, and of the certificates."""
    yield _gauge(
        "quaestor_host_joined",
        "Whether this host reaches another host of the cluster: 1 or 0.",
        [
            Sample((("host", host.name),), host.state == HostState.JOINED)
            for host in found.hosts
            if host.state != HostState.HERE
        ],
    )
    if tree.change is not None:
        yield _gauge(
            "quaestor_configuration_result",
            "How the last configuration has turned out: 1 for its result, 0 for the others.",
            [Sample((("result", result.value),), tree.change.result == result) for result in Result],
        )
    for at, name, verb in ((0, "before", "begins to be valid"), (1, "after", "expires")):
        yield _gauge(
            f"quaestor_certificate_not_{name}_timestamp_seconds",
            f"When a certificate that the cluster presents {verb}, in seconds since the epoch.",
            [Sample((("file", file),), times[at]) for file, times in found.certificates.items()],
        )


def _of_balancer(tree: TreeView, tally: Tallies) -> Iterator[Family]:
    frontends = [
        (name, tally(discover_file(int(number or 1))))
        for name, is_one, number in ((actor.name, *_frontend(actor.name)) for actor in tree.actors)
        if is_one
    ]
    parts = [
        ((("frontend", name), ("method", method)), kept[at * OF_METHOD : (at + 1) * OF_METHOD])
        for name, kept in frontends
        for at, method in enumerate(METHODS)
    ]
    yield Family(
        name="quaestor_discover_duration_seconds",
        type=MetricType.HISTOGRAM,
        help="Duration of the balancer's answers to clients; the count is the number of answers.",
        samples=[sample for labels, kept in parts for sample in histogram(labels, DISCOVER, kept)],
    )
    yield _counter(
        "quaestor_discover_empty_total",
        "Answers of the balancer without any location.",
        [Sample(labels, _at(kept, EMPTY_SLOT)) for labels, kept in parts],
    )


def _frontend(actor: str) -> tuple[bool, str]:
    name, _, number = actor.partition("/")
    return name == "balancer", number


def _of_registry(tree: TreeView) -> Iterator[Family]:
    if (registry := tree.registry) is None:
        return
    store = (("store", registry.store.partition(" at ")[0]),)
    yield _gauge(
        "quaestor_registry_locations",
        "Locations that the registry sends to balancers.",
        [Sample(store, registry.locations)],
    )
    yield _gauge(
        "quaestor_registry_registered",
        "Locations that this cluster has registered.",
        [Sample(store, registry.registered)],
    )
    yield _gauge(
        "quaestor_registry_state",
        "Connection of the registry to its store: 1 for the current state, 0 for the others.",
        [Sample((*store, ("state", state)), registry.state == state) for state in REGISTRY_STATES],
    )
    if registry.size_bytes is not None:
        for field, text in SPACE_METRICS.items():
            yield _gauge(f"quaestor_etcd_{field}", text, [Sample((), getattr(registry, field))])
        yield _gauge(
            "quaestor_etcd_space_low",
            "Whether the database of etcd is full, or nearly: 1 or 0.",
            [Sample((), bool(registry.space_warning))],
        )


def _gauge(name: str, text: str, samples: Sequence[Sample]) -> Family:
    return Family(name=name, type=MetricType.GAUGE, help=text, samples=samples)


def _counter(name: str, text: str, samples: Sequence[Sample]) -> Family:
    return Family(name=name, type=MetricType.COUNTER, help=text, samples=samples)


def _labels_of(member: MemberView) -> Labels:
    return (("agent", _agent_of(member)), ("member", member.member))


def _agent_of(member: MemberView) -> str:
    return member.member.rpartition("/")[0]


def _number_of(member: MemberView) -> int:
    return int(member.member.rpartition("/")[2])


def _at(kept: Sequence[float], slot: int) -> float:
    return kept[slot] if slot < len(kept) else 0.0
