"""The rules, settings and registrations of an agent's members, derived from its specification."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from quaestor_actors.core.agent.launch import compute_launch_fingerprints
from quaestor_actors.core.agent.one_off import DEFAULT_ONE_OFF_TIMEOUT_S
from quaestor_actors.core.agent.state import AgentSpecChanged
from quaestor_actors.core.etcd.agent import is_multi_host_etcd
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.member.state import Member, MemberRules, to_member_id
from quaestor_actors.core.placeholders import MAIN_PID_VARIABLE, PID_PLACEHOLDER, PORT_PLACEHOLDER, has_placeholder
from quaestor_actors.core.port_numbers import parse_port_range
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec, ClusterSpec

CONCURRENT_STARTS_PER_CPU = 4
"""Starting members share the CPUs, so with more of them all would miss their deadlines."""
MIN_OFFER_TIMEOUT_S = 10.0
"""Covers the restart of a balancer, the loss of a host, and an election in etcd."""


def build_member_rules(agent: AgentSpec, cluster: ClusterSpec, *, cpu_count: int) -> MemberRules:
    probe, stop, restart = agent.probe, agent.stop, agent.restart
    is_registered = bool(agent.service_names) and not agent.exclude_from_registry
    is_offered = is_registered and (cluster.balancer or cluster.stores)
    waits_for_clients = is_registered and stop.waits_without_load_report
    has_queue = is_registered and not set(cluster.queued_services).isdisjoint(agent.service_names)
    # Only gRPC services report how many requests they work on.
    knows_calls = has_queue or (probe.kind is ProbeKind.GRPC and agent.service_names)
    is_on_demand = has_queue and agent.min_process_count is not None and agent.min_process_count < agent.process_count
    shutdown_deadline_s = cluster.shutdown_deadline_s if stop.deadline_s is None else stop.deadline_s
    # A member that has sent STOPPING=1 has the time of any stop.
    default_timeout_s = shutdown_deadline_s if probe.kind is ProbeKind.NOTIFY else cluster.response_timeout_s
    default_interval_s = probe.watchdog_s or cluster.heartbeat_interval_s
    return MemberRules(
        startup_deadline_s=agent.startup_deadline_s,
        response_timeout_s=default_timeout_s if probe.timeout_s is None else probe.timeout_s,
        shutdown_deadline_s=shutdown_deadline_s,
        drain_s=stop.drain_s if waits_for_clients or knows_calls else 0.0,
        waits_without_load_report=waits_for_clients,
        has_queue=has_queue,
        max_call_s=agent.max_call_s if has_queue else None,
        min_members=agent.min_process_count if is_on_demand else None,
        idle_s=agent.idle_s,
        startup_retries=cluster.startup_retries,
        needs_other_hosts=is_multi_host_etcd(agent),
        has_health_check=probe.kind is not ProbeKind.NONE,
        probe_interval_s=default_interval_s if probe.interval_s is None else probe.interval_s,
        failure_threshold=probe.failure_threshold,
        max_busy_s=probe.busy_s,
        # Only gRPC and a watchdog tell a busy server from a hung one.
        detects_hangs=probe.kind in {ProbeKind.GRPC, ProbeKind.NOTIFY},
        restart=restart.type,
        backoff=restart.backoff,
        recycling_interval_s=agent.recycling.interval_s,
        recycling_memory_bytes=agent.recycling.memory_bytes,
        strategy=restart.strategy,
        intensity=restart.intensity,
        auto_shutdown=restart.auto_shutdown,
        essential=agent.essential,
        start_concurrency=agent.start_concurrency or CONCURRENT_STARTS_PER_CPU * cpu_count,
        needs_start_slot=agent.start_concurrency is None and probe.kind is not ProbeKind.NONE,
        max_unavailable=agent.recycling.max_unavailable,
        max_surge=compute_max_surge(agent),
        settle_time_s=agent.recycling.settle_s,
        rollout_delay_s=agent.recycling.rollout_delay_s,
        offer_timeout_s=max(agent.startup_deadline_s, MIN_OFFER_TIMEOUT_S) if is_offered else None,
        is_job=agent.job is not None,
        max_run_s=agent.max_run_s or DEFAULT_ONE_OFF_TIMEOUT_S,
        port_range=parse_port_range(cluster.member_ports),
    )


def compute_max_surge(agent: AgentSpec) -> int:
    return 0 if explain_why_no_successors(agent) else agent.recycling.max_surge or agent.recycling.max_unavailable


def explain_why_no_successors(agent: AgentSpec) -> str:
    """Return why an agent's members must stop before they are replaced, or "" if they get successors.

    A successor runs at the same time as the old process, which may do harm: a floating member must run only once in the
    cluster, a key-value store cannot share its data, and a task would be done twice. Also, without a health check
    nobody can tell whether the successor works.
    """
    is_default = agent.recycling.max_surge is None
    reasons = (
        (agent.never_run_twice or agent.agent_type == KEY_VALUE_STORE, "it must never run twice"),
        (agent.floating is not None, "it is a floating member"),
        (agent.recycling.max_surge == 0, "maxSurge is 0"),
        (is_default and agent.has_distinct_members, "it uses memberValues or {MemberNumber}"),
        (_may_stop_successor(agent), "its stopCommand might reach either process"),
        (is_default and agent.probe.kind is ProbeKind.NONE, "it has no health check"),
        (is_default and agent.restart.type is not RestartType.PERMANENT, f"its restart is {agent.restart.type.value}"),
    )
    return next((reason for holds, reason in reasons if holds), "")


def forbids_successor(agent: AgentSpec) -> bool:
    """Return whether a process with these settings can have no successor, whatever the successor's settings say."""
    return agent.never_run_twice or _may_stop_successor(agent)


def _may_stop_successor(agent: AgentSpec) -> bool:
    """Return whether the stop command might reach a successor, through a pid file or a port."""
    command = agent.stop.command
    names_pid = has_placeholder(PID_PLACEHOLDER, [command]) or MAIN_PID_VARIABLE in command
    names_own_port = not agent.ports and has_placeholder(PORT_PLACEHOLDER, [command])
    return bool(command) and agent.recycling.max_surge is None and not names_pid and not names_own_port


def build_registrations(agent: AgentSpec, port: int, incarnation: int) -> tuple[Registration, ...]:
    names = () if agent.exclude_from_registry else agent.service_names
    places = (
        Location(service_name=name, host_name=agent.host_name, port=port, use_tls=agent.use_tls) for name in names
    )
    return tuple(Registration(location=each, incarnation=incarnation, tls=agent.tls) for each in places)


def build_spec_changed_event(agent: AgentSpec, *, scaled_by: str = "") -> AgentSpecChanged:
    """Return the event that tells an agent to apply new settings at once, without a trial."""
    ports = {name: port for name, number in agent.members.items() if (port := agent.find_port(number))}
    reasons: dict[str, Any] = {}
    if agent.floating is not None and not agent.step_digest:
        placed = "placed on this host"
        reasons.update(added_reason=placed, first_reason=placed, removed_reason=f"no longer {placed}")
    if scaled_by:
        reasons.update(added_reason=f"added by {scaled_by}", removed_reason=f"removed by {scaled_by}")
    return AgentSpecChanged(compute_launch_fingerprints(agent), ports=ports, **reasons)


# The settings of a process that is older than a change

EarlierSpecs = Mapping[str, tuple[int, AgentSpec]]
"""Each member's incarnation, and the newest settings that would have started that process in the same way."""


def remember_specs(earlier: EarlierSpecs, members: Mapping[str, Member], before: AgentSpec) -> EarlierSpecs:
    """Call this just before a change replaces the settings `before`."""
    current = compute_launch_fingerprints(before)
    found = {}
    for name, member in members.items():
        if member.process is None:
            continue
        if member.fingerprint == current.get(name):
            found[name] = (member.incarnation, before)
        elif name in earlier and earlier[name][0] == member.incarnation:
            found[name] = earlier[name]
    return found


def choose_running_spec(
    member: Member, spec: AgentSpec, configured: Mapping[str, str], earlier: EarlierSpecs
) -> AgentSpec:
    """Return the settings with which to check and register a member. `configured` has the fingerprints of `spec`.

    After a change, an old process still uses its old host name, certificate, services and kind of health check. With
    the new settings, a healthy member would appear to have failed.
    """
    name = to_member_id(member.member_id)
    incarnation, started = earlier.get(name, (0, spec))
    if member.fingerprint == configured.get(name) or incarnation != member.incarnation:
        return spec
    return replace(started, exclude_from_registry=spec.exclude_from_registry)
