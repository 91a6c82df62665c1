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
from quaestor_actors.actors.services import merge_services, name_host
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.location import join_address
from quaestor_actors.core.states import ActorState, AgentPhase, ConfigurationOutcome
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.operations.views.changes import (
    count_trial_members,
    find_settle_end,
)
from quaestor_actors.operations.views.fields import build_document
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
    describe_differences,
    describe_silent_host,
    find_moved_members,
    list_agent_warnings,
    list_placement_warnings,
    list_tree_warnings,
    sort_members,
)
from quaestor_actors.operations.views.text import format_clock_time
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
_BAD_OUTCOMES = frozenset({ConfigurationOutcome.ROLLED_BACK, ConfigurationOutcome.PAUSED})


@dataclass(frozen=True, slots=True, kw_only=True)
class HostStatusSnapshot:
    """The latest from one host. One that runs no `HostObserver` or does not answer has only the view."""

    view: HostView
    measurement: HostMeasurement | None = None
    previous_measurement: HostMeasurement | None = None
    facts: HostFacts | None = None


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


def has_same_status(before: HostStatusSnapshot, after: HostStatusSnapshot) -> bool:
    old, new = before.view, after.view
    is_same = old.tree is new.tree and before.facts is after.facts
    return is_same and (old.is_current, old.state) == (new.is_current, new.state)


def build_host_overview(seen: HostStatusSnapshot, now: float, before: HostOverview | None = None) -> HostOverview:
    """The entries that have not changed are taken from `before`, the host's previous overview."""
    is_measured_alike = before is not None and before.seen.measurement is seen.measurement
    view = seen.view
    return HostOverview(
        seen=seen,
        host_entry=_describe_host(seen),
        problems=list(_find_problems(seen, now)),
        members=_list_members(view, now, before),
        usage=before.usage if before is not None and is_measured_alike else _list_usage(seen),
        locations=before.locations if before is not None and is_measured_alike else _list_locations(seen),
        actors=before.actors if before is not None and _has_same(before, view, "actors") else _list_actors(view),
        agents=before.agents if before is not None and _has_same(before, view, "agents") else _list_agents(view),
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
    differences = describe_differences(views) if len(views) > 1 else ()
    releases = find_release_differences(collect_current_trees(views))
    measurements = {part.seen.view.name: found for part in parts if (found := part.seen.measurement) is not None}
    queues = [each for found in measurements.values() for each in found.queues]
    reports = [each for host, found in measurements.items() for each in name_host(found.services, host)]
    agents = [each for tree in collect_current_trees(views).values() for each in tree.agents] if reports else []
    services = merge_services(reports, queues, agents)
    problems = [
        *map(_describe_problem, describe_service_problems(services)),
        *(_make_problem(ProblemSeverity.ERROR, line, host) for host, line in releases.items()),
        *(problem for part in parts for problem in part.problems),
        *map(_describe_problem, find_placement_problems(views)),
        *(_make_problem(ProblemSeverity.WARNING, line) for line in list_placement_warnings(coordination)),
        *(_make_problem(ProblemSeverity.NOTE, line) for line in differences if line not in releases.values()),
    ]
    members = {key: entry for part in parts for key, entry in part.members.items()}
    for host, member in find_moved_members(views):
        members.pop(append_host_to_member_name(member, host), None)
    return {
        "hosts": [part.host_entry for part in parts],
        "problems": sorted(problems, key=_rank_problem),
        "groups": _list_groups(parts),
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


def _describe_host(seen: HostStatusSnapshot) -> HostEntry:
    view, measurement = seen.view, seen.measurement
    return {
        "name": view.name,
        "state": view.state,
        "is_current": view.is_current,
        "is_measured": measurement is not None,
        "cpu_percent": None if measurement is None else measurement.cpu_percent,
        "memory_percent": None if measurement is None else measurement.memory_percent,
        "change": None if view.tree is None else _describe_change(view.tree),
        "strategy": "" if view.tree is None else view.tree.strategy,
    }


def _describe_change(tree: TreeView) -> ChangeEntry | None:
    if tree.change is None:
        return None
    affected, changed = count_trial_members(tree.agents)
    agents = [each.agent for each in tree.agents if each.affected]
    settles_at = find_settle_end(tree.agents)
    return build_document(
        ChangeEntry, tree.change, agents=agents, affected=affected, changed=changed, settles_at=settles_at
    )


def _list_actors(view: HostView) -> Mapping[str, ActorEntry]:
    """Return the actors of a host by name, in the order of their start."""
    return {
        append_host_to_member_name(each.name, view.name): build_document(
            ActorEntry, each, cluster_host=view.name, state=each.state if view.is_current else UNKNOWN_MEMBER_STATE
        )
        for each in (() if view.tree is None else view.tree.actors)
    }


def _list_agents(view: HostView) -> Mapping[str, AgentEntry]:
    return {
        append_host_to_member_name(each.agent, view.name): build_document(
            AgentEntry, each, cluster_host=view.name, phase=each.phase if view.is_current else UNKNOWN_MEMBER_STATE
        )
        for each in (() if view.tree is None else view.tree.agents)
    }


# Members


def _list_members(view: HostView, now: float, before: HostOverview | None) -> Mapping[str, OverviewMemberEntry]:
    if view.tree is None:
        return {}
    if before is not None and before.seen.view.tree is view.tree and before.seen.view.is_current and view.is_current:
        return before.members
    agents = {each.agent: each for each in view.tree.agents}
    unchanged = {} if before is None else _find_unchanged(view, before)
    return {
        (key := append_host_to_member_name(each.member, view.name)): unchanged.get(key)
        or _describe_member(each, view, agents, now)
        for each in view.tree.members
    }


def _find_unchanged(view: HostView, before: HostOverview) -> Mapping[str, OverviewMemberEntry]:
    """An entry can be reused if both trees hold the very same objects for its member and for that one's agent."""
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


def _describe_member(
    member: MemberView, view: HostView, agents: Mapping[str, AgentView], now: float
) -> OverviewMemberEntry:
    row, name, next_step = build_member_row(member, view, agents), member.agent, ""
    if view.is_current and name in agents:
        next_step = describe_next_step(member, agents[name], now, host=view.name, format_time=_format_moment)
    return build_document(
        OverviewMemberEntry,
        member,
        agent=name,
        cluster_host=view.name,
        state=choose_summary_state(member) if view.is_current else UNKNOWN_MEMBER_STATE,
        since=row.since,
        reason=row.reason.lstrip(),
        next=next_step,
        address=_get_address(member),
    )


def _format_moment(time: float) -> str:
    return f"at {format_clock_time(time)}"


def _get_address(member: MemberView) -> str | None:
    return None if member.port is None else join_address(member.host, member.port)


def _list_usage(seen: HostStatusSnapshot) -> Mapping[str, UsageEntry]:
    view, measurement = seen.view, seen.measurement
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


def _list_locations(seen: HostStatusSnapshot) -> Mapping[str, LocationEntry]:
    view, measurement, before = seen.view, seen.measurement, seen.previous_measurement
    if measurement is None or view.tree is None:
        return {}
    members = {_get_address(each): append_host_to_member_name(each.member, view.name) for each in view.tree.members}
    started = {} if before is None else {_name_location(each): each.started_requests for each in before.loads}
    period_s = 0.0 if before is None else measurement.at - before.at
    return {
        append_host_to_member_name(_name_location(each), view.name): build_document(
            LocationEntry,
            each,
            service=build_resource_name(each.scope, each.service),
            member=members[each.address],
            requests_per_s=_compute_rate(started.get(_name_location(each)), each.started_requests, period_s),
        )
        for each in measurement.loads
        if each.address in members
    }


def _name_location(load: LoadView) -> str:
    return f"{build_resource_name(load.scope, load.service)} at {load.address}"


def _compute_rate(before: int | None, after: int | None, period_s: float) -> float | None:
    """A location may not count its requests, and a new process resets the counter."""
    if before is None or after is None or after < before or period_s <= 0:
        return None
    return round((after - before) / period_s, 1)


# Groups


def _list_groups(parts: Sequence[HostOverview]) -> list[GroupEntry]:
    """Return one overview entry for each peer group, even if several hosts report it.

    Groups with the same name but no common member stay separate, because hosts that use different etcds can have them.
    """
    all_groups = [_describe_group(each, part) for part in parts if part.seen.facts for each in part.seen.facts.groups]
    found: dict[str, list[GroupEntry]] = {}
    # The leader's own host knows which member it is.
    for group in sorted(all_groups, key=lambda each: (each["group"], each["member"] is None)):
        alike = found.setdefault(group["group"], [])
        if all({*each["members"]}.isdisjoint(group["members"]) for each in alike):
            alike.append(group)
    return [each for alike in found.values() for each in alike]


def _describe_group(group: LeaderView, part: HostOverview) -> GroupEntry:
    leading = (key for key, each in part.members.items() if each["pid"] == group.pid)
    return build_document(GroupEntry, group, member=None if group.pid is None else next(leading, None))


# Problems


def _make_problem(severity: ProblemSeverity, title: str, host: str = "") -> ProblemEntry:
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


def _describe_problem(problem: MemberProblem) -> ProblemEntry:
    severity = ProblemSeverity.WARNING if problem.first.is_mild else ProblemSeverity.ERROR
    return {
        **_make_problem(severity, f"{problem.names} {problem.symptom}", problem.host),
        "why": problem.reason,
        "remedy": "" if problem.has_recovered else problem.remedy,
        "members": [] if problem.first.member is None else list(problem.members),
        "service": "" if problem.first.cause is None else problem.first.subject,
        "agent": problem.agent,
        "is_given_up": problem.is_given_up,
    }


def _rank_problem(problem: ProblemEntry) -> tuple[int, bool, bool, int]:
    return (
        _SEVERITY_RANKS[problem["severity"]],
        not problem["is_host"],
        not problem["service"],
        -len(problem["members"]),
    )


def _find_problems(seen: HostStatusSnapshot, now: float) -> Iterator[ProblemEntry]:
    view, tree = seen.view, seen.view.tree
    if not view.is_current or tree is None:
        yield _describe_silence(view)
        return
    measurement = seen.measurement
    members = add_error_rates(sort_members(tree), () if measurement is None else measurement.loads)
    yield from map(_describe_problem, find_member_problems(members, tree.agents, tree.actors, host=view.name))
    failure = tree.change.differs if tree.change is not None and tree.change.result in _BAD_OUTCOMES else ""
    facts = seen.facts or HostFacts()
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
        entry = _make_problem(ProblemSeverity.WARNING, prefix + line, host=view.name)
        yield {**entry, "is_configuration": line in {failure, *facts.configuration_warnings}}
    yield from (_make_problem(ProblemSeverity.NOTE, prefix + line, host=view.name) for line in remarks)


def _describe_silence(view: HostView) -> ProblemEntry:
    subject = f"host {view.name}" if view.name else "the cluster"
    last = "" if view.tree_at is None else f"its last answer came at {format_clock_time(view.tree_at)}"
    remedy = "look at the machine and its network; `quaestor doctor` there checks the cluster"
    why = "; ".join(filter(None, (view.reason, last)))
    entry = _make_problem(ProblemSeverity.ERROR, f"{subject} {describe_silent_host(view)}", view.name)
    return {**entry, "why": why, "remedy": remedy, "is_host": True}
