"""Pure functions that build the cluster overview for the web dashboard, and compute the diff of two overviews."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Literal

from quaestor_actors.actors.messages.observer import HostFacts, HostMeasurement, LeaderView
from quaestor_actors.actors.messages.view import (
    UNKNOWN_MEMBER_STATE,
    AgentView,
    HostView,
    LoadView,
    MemberView,
    TreeView,
    add_error_rates,
    collect_current_trees,
    map_loads_to_members,
)
from quaestor_actors.actors.problems import find_release_differences
from quaestor_actors.actors.services import merge_services
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.location import join_address
from quaestor_actors.core.states import (
    ActorState,
    AgentPhase,
    ConfigurationOutcome,
)
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.operations.views.changes import (
    count_affected_and_changed_members,
    find_earliest_settle_time_end,
)
from quaestor_actors.operations.views.fields import (
    build_document,
)
from quaestor_actors.operations.views.member_documents import OverviewMemberEntry
from quaestor_actors.operations.views.next_step import describe_next_step
from quaestor_actors.operations.views.problems import (
    MemberProblem,
    describe_service_problems,
    find_member_problems,
    find_placement_problems,
)
from quaestor_actors.operations.views.services import build_service_document
from quaestor_actors.operations.views.silences import build_silence_documents
from quaestor_actors.operations.views.status import (
    NO_LOADS_WARNING,
    build_member_row,
    build_queue_documents,
    choose_summary_state,
    describe_host_differences,
    describe_silent_host,
    find_moved_members,
    list_agent_warnings,
    list_floating_placement_warnings,
    list_tree_warnings,
    sort_members,
)
from quaestor_actors.operations.views.text import (
    format_clock_time,
)
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.web.overview_documents import (
    ActorEntry,
    AgentEntry,
    ChangeEntry,
    GroupEntry,
    HostEntry,
    LocationEntry,
    OverviewDataSections,
    ProblemEntry,
    ProblemSeverity,
    UsageEntry,
)

_SEVERITY_RANKS: Mapping[str, int] = {severity: rank for rank, severity in enumerate(ProblemSeverity)}
_WITHOUT_CALLS = LoadView(service="", address="", standing="", load=None)
"""The errors of a member that was measured, and is gone since."""
_CONFIG_OUTCOMES_TO_WARN_ABOUT = frozenset({ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.PAUSED})


@dataclass(frozen=True, slots=True, kw_only=True)
class HostStatusSnapshot:
    """The latest status and resource usage received from one host.

    Only the status is set for a host that runs no `HostObserver` or does not answer.
    """

    view: HostView
    usage_measurement: HostMeasurement | None = None
    previous_usage_measurement: HostMeasurement | None = None
    host_facts: HostFacts | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class HostOverview:
    """The entries that one host contributes to the cluster overview."""

    seen: HostStatusSnapshot
    host_entry: HostEntry
    problems: Sequence[ProblemEntry]
    members: Mapping[str, OverviewMemberEntry]
    usage: Mapping[str, UsageEntry]
    locations: Mapping[str, LocationEntry]
    actors: Mapping[str, ActorEntry]
    agents: Mapping[str, AgentEntry]


def has_same_host_status(before: HostStatusSnapshot, after: HostStatusSnapshot) -> bool:
    """Return whether two snapshots of a host have the same status, ignoring their resource usage."""
    old, new = before.view, after.view
    is_same = old.tree is new.tree and before.host_facts is after.host_facts
    return is_same and (old.is_current, old.state) == (new.is_current, new.state)


def build_host_overview(
    observation: HostStatusSnapshot, now: float, before: HostOverview | None = None
) -> HostOverview:
    """Build the entries that one host contributes to the cluster overview.

    Args:
        observation: the host's last update.
        now: seconds since the epoch.
        before: the host's previous overview. The entries of members that have not changed are taken from there.
    """
    is_measured_alike = before is not None and before.seen.usage_measurement is observation.usage_measurement
    view = observation.view
    return HostOverview(
        seen=observation,
        host_entry=_build_host_entry(observation),
        problems=list(_iter_problems(observation, now)),
        members=_build_member_entries(view, now, before),
        usage=before.usage if before is not None and is_measured_alike else _build_usage_entries(observation),
        locations=before.locations
        if before is not None and is_measured_alike
        else _build_service_location_entries(observation),
        actors=before.actors
        if before is not None and _has_same(before, view, "actors")
        else _build_actor_entries(view),
        agents=before.agents
        if before is not None and _has_same(before, view, "agents")
        else _build_agent_entries(view),
    )


def _has_same(before: HostOverview, view: HostView, table: Literal["actors", "agents"]) -> bool:
    old = before.seen.view
    if old.tree is None or view.tree is None or old.is_current != view.is_current:
        return False
    return getattr(old.tree, table) is getattr(view.tree, table)


def build_overview(parts: Sequence[HostOverview], now: float) -> OverviewDataSections:
    """Combine the entries of all hosts, given in configuration order, into the cluster overview."""
    views = [part.seen.view for part in parts]
    coordination = next((tree.coordination for tree in collect_current_trees(views).values()), None)
    differences = describe_host_differences(views) if len(views) > 1 else ()
    releases = find_release_differences(collect_current_trees(views))
    measurements = [found for part in parts if (found := part.seen.usage_measurement) is not None]
    queues = [each for found in measurements for each in found.queues]
    reports = [each for found in measurements for each in found.services]
    agents = [each for tree in collect_current_trees(views).values() for each in tree.agents] if reports else []
    services = merge_services(reports, queues, agents)
    problems = [
        *map(_build_member_problem_entry, describe_service_problems(services)),
        *(_build_problem_entry(ProblemSeverity.ERROR, line, host) for host, line in releases.items()),
        *(problem for part in parts for problem in part.problems),
        *map(_build_member_problem_entry, find_placement_problems(views)),
        *(
            _build_problem_entry(ProblemSeverity.WARNING, line)
            for line in list_floating_placement_warnings(coordination)
        ),
        *(_build_problem_entry(ProblemSeverity.NOTE, line) for line in differences if line not in releases.values()),
    ]
    members = {key: entry for part in parts for key, entry in part.members.items()}
    for host, member in find_moved_members(views):
        members.pop(append_host_to_member_name(member, host), None)
    return {
        "hosts": [part.host_entry for part in parts],
        "problems": sorted(problems, key=_build_problem_sort_key),
        "groups": _build_group_entries(parts),
        "queues": build_queue_documents(queues),
        "services": list(map(build_service_document, services)),
        "silences": build_silence_documents(views, now),
        "members": members,
        "usage": {key: entry for part in parts for key, entry in part.usage.items()},
        "locations": {key: entry for part in parts for key, entry in part.locations.items()},
        "actors": {key: entry for part in parts for key, entry in part.actors.items()},
        "agents": {key: entry for part in parts for key, entry in part.agents.items()},
    }


def diff_overviews(before: Mapping[str, Any], after: Mapping[str, Any]) -> dict[str, object]:
    """Return the sections that differ between two overviews: a list as a whole, and of a table its changes."""
    found: dict[str, object] = {}
    for name, section in after.items():
        if isinstance(section, Mapping):
            if changed := _diff_tables(before[name], section):
                found[name] = changed
        elif section != before[name]:
            found[name] = section
    return found


def _diff_tables(old: Mapping[str, object], new: Mapping[str, object]) -> dict[str, object]:
    """Return the changed entries of a table, and None for each removed one."""
    changed = {key: each for key, each in new.items() if each is not old.get(key) and each != old.get(key)}
    return changed | dict.fromkeys(old.keys() - new.keys())


# Hosts


def _build_host_entry(observation: HostStatusSnapshot) -> HostEntry:
    view, measurement = observation.view, observation.usage_measurement
    return {
        "name": view.name,
        "state": view.state,
        "is_current": view.is_current,
        "is_measured": measurement is not None,
        "cpu_percent": None if measurement is None else measurement.cpu_percent,
        "memory_percent": None if measurement is None else measurement.memory_percent,
        "change": None if view.tree is None else _build_config_change_entry(view.tree),
        "strategy": "" if view.tree is None else view.tree.strategy,
    }


def _build_config_change_entry(tree: TreeView) -> ChangeEntry | None:
    if tree.change is None:
        return None
    affected, changed = count_affected_and_changed_members(tree.agents)
    agents, settles_at = (
        [each.agent for each in tree.agents if each.affected],
        find_earliest_settle_time_end(tree.agents),
    )
    return build_document(
        ChangeEntry, tree.change, agents=agents, affected=affected, changed=changed, settles_at=settles_at
    )


def _build_actor_entries(view: HostView) -> Mapping[str, ActorEntry]:
    """Return the actors of a host by name, in the order of their start."""
    return {
        append_host_to_member_name(each.name, view.name): build_document(
            ActorEntry, each, cluster_host=view.name, state=each.state if view.is_current else UNKNOWN_MEMBER_STATE
        )
        for each in (() if view.tree is None else view.tree.actors)
    }


def _build_agent_entries(view: HostView) -> Mapping[str, AgentEntry]:
    return {
        append_host_to_member_name(each.agent, view.name): build_document(
            AgentEntry, each, cluster_host=view.name, phase=each.phase if view.is_current else UNKNOWN_MEMBER_STATE
        )
        for each in (() if view.tree is None else view.tree.agents)
    }


# Members


def _build_member_entries(view: HostView, now: float, before: HostOverview | None) -> Mapping[str, OverviewMemberEntry]:
    if view.tree is None:
        return {}
    if before is not None and before.seen.view.tree is view.tree and before.seen.view.is_current and view.is_current:
        return before.members
    agents = {each.agent: each for each in view.tree.agents}
    unchanged = {} if before is None else _find_unchanged_member_entries(view, before)
    return {
        (key := append_host_to_member_name(each.member, view.name)): unchanged.get(key)
        or _build_member_entry(each, view, agents, now)
        for each in view.tree.members
    }


def _find_unchanged_member_entries(view: HostView, before: HostOverview) -> Mapping[str, OverviewMemberEntry]:
    """Return the previous overview entries of the members that have not changed, so that they can be reused.

    A member is unchanged if the old and the new supervision tree hold the very same objects for it and for its agent.
    """
    old, new = before.seen.view.tree, view.tree
    are_current = before.seen.view.is_current and view.is_current
    if old is None or new is None or not are_current or len(old.agents) != len(new.agents):
        return {}
    pairs = (pair for pair in zip(old.agents, new.agents, strict=True) if pair[0] is not pair[1])
    changed_agents = {each.agent for pair in pairs for each in pair}
    return {
        key: entry
        for (key, entry), one, other in zip(before.members.items(), old.members, new.members, strict=False)
        if one is other and entry["agent"] not in changed_agents
    }


def _build_member_entry(
    member: MemberView, view: HostView, agents: Mapping[str, AgentView], now: float
) -> OverviewMemberEntry:
    row, name, next_step = build_member_row(member, view, agents), member.agent, ""
    if view.is_current and name in agents:
        next_step = describe_next_step(member, agents[name], now, host=view.name, format_time=_format_time_of_next_step)
    return build_document(
        OverviewMemberEntry,
        member,
        agent=name,
        cluster_host=view.name,
        state=choose_summary_state(member) if view.is_current else UNKNOWN_MEMBER_STATE,
        since=row.since,
        reason=row.reason.lstrip(),
        next=next_step,
        address=_format_member_address(member),
    )


def _format_time_of_next_step(time: float) -> str:
    return f"at {format_clock_time(time)}"


def _format_member_address(member: MemberView) -> str | None:
    return None if member.port is None else join_address(member.host, member.port)


def _build_usage_entries(observation: HostStatusSnapshot) -> Mapping[str, UsageEntry]:
    view, measurement = observation.view, observation.usage_measurement
    if measurement is None or view.tree is None:
        return {}
    loads = map_loads_to_members(view.tree.members, measurement.loads)
    members = {each.member: each for each in add_error_rates(view.tree.members, measurement.loads)}
    return {
        append_host_to_member_name(name, view.name): build_document(
            UsageEntry, members.get(name, _WITHOUT_CALLS), cpu_percent=cpu, memory_bytes=size, load=loads.get(name)
        )
        for name, cpu, size in measurement.members
    }


# Services


def _build_service_location_entries(observation: HostStatusSnapshot) -> Mapping[str, LocationEntry]:
    view, measurement, before = observation.view, observation.usage_measurement, observation.previous_usage_measurement
    if measurement is None or view.tree is None:
        return {}
    members = {
        _format_member_address(each): append_host_to_member_name(each.member, view.name) for each in view.tree.members
    }
    started = {} if before is None else {_build_location_key(each): each.started_requests for each in before.loads}
    period_s = 0.0 if before is None else measurement.at - before.at
    return {
        append_host_to_member_name(_build_location_key(each), view.name): build_document(
            LocationEntry,
            each,
            service=build_resource_name(each.scope, each.service),
            member=members[each.address],
            requests_per_s=_compute_request_rate(
                started.get(_build_location_key(each)), each.started_requests, period_s
            ),
        )
        for each in measurement.loads
        if each.address in members
    }


def _build_location_key(load: LoadView) -> str:
    return f"{build_resource_name(load.scope, load.service)} at {load.address}"


def _compute_request_rate(before: int | None, after: int | None, period_s: float) -> float | None:
    """Compute requests per second from two counter readings, or None if a reading is missing or was reset.

    A location may not count its requests, and a new process resets the counter.
    """
    if before is None or after is None or after < before or period_s <= 0:
        return None
    return round((after - before) / period_s, 1)


# Groups


def _build_group_entries(parts: Sequence[HostOverview]) -> list[GroupEntry]:
    """Return one overview entry for each peer group, even if several hosts report it.

    Groups with the same name but no common member stay separate, because hosts that use different etcds can have them.
    """
    all_groups = [
        _build_group_entry(each, part) for part in parts if part.seen.host_facts for each in part.seen.host_facts.groups
    ]
    found: dict[str, list[GroupEntry]] = {}
    # The leader's own host knows which member it is.
    for group in sorted(all_groups, key=lambda each: (each["group"], each["member"] is None)):
        alike = found.setdefault(group["group"], [])
        if all({*each["members"]}.isdisjoint(group["members"]) for each in alike):
            alike.append(group)
    return [each for alike in found.values() for each in alike]


def _build_group_entry(group: LeaderView, part: HostOverview) -> GroupEntry:
    leading = (key for key, each in part.members.items() if each["pid"] == group.pid)
    return build_document(GroupEntry, group, member=None if group.pid is None else next(leading, None))


# Problems


def _build_problem_entry(severity: ProblemSeverity, title: str, host: str = "") -> ProblemEntry:
    """Return a problem that has only a title."""
    return {
        "severity": severity.value,
        "title": title,
        "why": "",
        "remedy": "",
        "members": [],
        "service": "",
        "agent": "",
        "is_given_up": False,
        "is_host": False,
        "is_configuration": False,
        "cluster_host": host,
    }


def _build_member_problem_entry(problem: MemberProblem) -> ProblemEntry:
    severity = ProblemSeverity.WARNING if problem.first.is_mild else ProblemSeverity.ERROR
    return {
        **_build_problem_entry(severity, f"{problem.member_names_text} {problem.symptom}", problem.host),
        "why": problem.reason,
        "remedy": "" if problem.has_recovered else problem.remedy,
        "members": [] if problem.first.member is None else list(problem.members),
        "service": "" if problem.first.cause is None else problem.first.subject,
        "agent": problem.agent,
        "is_given_up": problem.is_given_up,
    }


def _build_problem_sort_key(problem: ProblemEntry) -> tuple[int, bool, bool, int]:
    return (
        _SEVERITY_RANKS[problem["severity"]],
        not problem["is_host"],
        not problem["service"],
        -len(problem["members"]),
    )


def _iter_problems(observation: HostStatusSnapshot, now: float) -> Iterator[ProblemEntry]:
    view, tree = observation.view, observation.view.tree
    if not view.is_current or tree is None:
        yield _build_unresponsive_host_problem(view)
        return
    measurement = observation.usage_measurement
    members = add_error_rates(sort_members(tree), () if measurement is None else measurement.loads)
    yield from map(_build_member_problem_entry, find_member_problems(members, tree.agents, tree.actors, host=view.name))
    failure = (
        tree.change.differs if tree.change is not None and tree.change.result in _CONFIG_OUTCOMES_TO_WARN_ABOUT else ""
    )
    facts = observation.host_facts or HostFacts()
    ended_actors = tuple(each for each in tree.actors if each.state in {ActorState.STOPPED, ActorState.DONE})
    warnings = [
        *([failure] if failure else []),
        *list_tree_warnings(replace(tree, agents=(), actors=ended_actors), now),
        *facts.warnings,
        *([NO_LOADS_WARNING] if measurement is not None and measurement.is_balancer_silent else []),
        *([view.reason] if view.reason else []),
    ]
    # The members of an agent that waits or gave up are a problem already.
    remarks = list_agent_warnings(
        each for each in tree.agents if not each.waits_for and each.phase not in {AgentPhase.DONE, AgentPhase.GAVE_UP}
    )
    prefix = f"{view.name}: " if view.name else ""
    for line in warnings:
        entry = _build_problem_entry(ProblemSeverity.WARNING, prefix + line, host=view.name)
        yield {**entry, "is_configuration": line in {failure, *facts.configuration_warnings}}
    yield from (_build_problem_entry(ProblemSeverity.NOTE, prefix + line, host=view.name) for line in remarks)


def _build_unresponsive_host_problem(view: HostView) -> ProblemEntry:
    subject = f"host {view.name}" if view.name else "the cluster"
    last = "" if view.tree_at is None else f"its last answer came at {format_clock_time(view.tree_at)}"
    remedy = "look at the machine and its network; `quaestor doctor` there checks the cluster"
    why = "; ".join(filter(None, (view.reason, last)))
    entry = _build_problem_entry(ProblemSeverity.ERROR, f"{subject} {describe_silent_host(view)}", view.name)
    return {**entry, "why": why, "remedy": remedy, "is_host": True}
