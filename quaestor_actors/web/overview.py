"""The whole cluster as one document, and the difference between two such documents: pure functions.

docs/schemas/overview.json describes it. No member has a duration in it, so a member at rest never changes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from quaestor_actors.actors.messages.observer import LeaderView, Measurement, Surroundings
from quaestor_actors.actors.messages.view import (
    UNKNOWN,
    AgentView,
    HostView,
    LoadView,
    MemberView,
    TreeView,
    add_errors,
    loads_of_members,
)
from quaestor_actors.core.hosts.selector import on_host
from quaestor_actors.core.location import join_address
from quaestor_actors.core.xds.names import resource_name
from quaestor_actors.operations.views.changes import change_document, first_settling, trial_counts
from quaestor_actors.operations.views.next_step import what_next
from quaestor_actors.operations.views.status import (
    HostMember,
    agent_lines,
    counted_state,
    difference_lines,
    members_in_order,
    tree_lines,
    unclaimed_lines,
)
from quaestor_actors.operations.views.text import clock_time, moment, moment_or_none, words
from quaestor_actors.operations.views.troubles import troubles_of

Document = Mapping[str, Any]

TABLES = ("members", "usage", "locations")
"""The parts that have many entries, by name. A difference has only the entries that have changed."""

_SEVERITIES = ("error", "warning", "note")
_FAILED_CHANGES = frozenset({"rolled_back", "paused"})


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenHost:
    """The last news of one host. A host without an observer has only its view."""

    view: HostView
    measurement: Measurement | None = None
    measurement_before: Measurement | None = None
    surroundings: Surroundings | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class HostPart:
    """The part of the overview that comes from one host."""

    seen: SeenHost
    host: Document
    problems: Sequence[Document]
    members: Document
    usage: Document
    locations: Document


def has_same_state(before: SeenHost, after: SeenHost) -> bool:
    """Return whether the news of a host is at most a measurement."""
    old, new = before.view, after.view
    is_same = old.tree is new.tree and before.surroundings is after.surroundings
    return is_same and (old.is_current, old.state) == (new.is_current, new.state)


def host_part(seen: SeenHost, now: float, before: HostPart | None = None) -> HostPart:
    """Return the part of one host.

    Args:
        seen: its news.
        now: seconds since the epoch.
        before: its last part. The entries of members that have not changed are taken from there.
    """
    is_measured_alike = before is not None and before.seen.measurement is seen.measurement
    return HostPart(
        seen=seen,
        host=_host(seen),
        problems=list(_problems(seen, now)),
        members=_members(seen.view, now, before),
        usage=before.usage if before is not None and is_measured_alike else _usage(seen),
        locations=before.locations if before is not None and is_measured_alike else _locations(seen),
    )


def overview_of(parts: Sequence[HostPart]) -> Document:
    """Return the overview, from the parts of all hosts in the order of the configuration."""
    views = [part.seen.view for part in parts]
    trees = [view.tree for view in views if view.is_current and view.tree is not None]
    problems = [
        *(problem for part in parts for problem in part.problems),
        *(_problem("warning", line) for tree in trees[:1] for line in unclaimed_lines(tree.coordination)),
        *(_problem("note", line) for line in (difference_lines(views) if len(views) > 1 else ())),
    ]
    return {
        "hosts": [part.host for part in parts],
        "problems": sorted(problems, key=_weight),
        "groups": _groups(parts),
        **{table: {key: entry for part in parts for key, entry in getattr(part, table).items()} for table in TABLES},
    }


def difference(before: Document, after: Document) -> Document:
    """Return the parts that have changed. Of a table it has the changed entries, and None for each removed one."""
    found = {name: part for name, part in after.items() if name not in TABLES and part != before[name]}
    for table in TABLES:
        old, new = before[table], after[table]
        changed = {key: each for key, each in new.items() if each is not old.get(key) and each != old.get(key)}
        if entries := changed | dict.fromkeys(old.keys() - new.keys()):
            found[table] = entries
    return found


# Hosts


def _host(seen: SeenHost) -> Document:
    view, measurement = seen.view, seen.measurement
    return {
        "name": view.name,
        "state": view.state,
        "is_current": view.is_current,
        "is_measured": measurement is not None,
        "cpu_percent": None if measurement is None else measurement.cpu_percent,
        "memory_percent": None if measurement is None else measurement.memory_percent,
        "change": None if view.tree is None else _change(view.tree),
    }


def _change(tree: TreeView) -> Document | None:
    if (change := change_document(tree.change)) is None:
        return None
    affected, changed = trial_counts(tree.agents)
    return {
        **change,
        "agents": [each.agent for each in tree.agents if each.affected],
        "affected": affected,
        "changed": changed,
        "settles_at": moment_or_none(first_settling(tree.agents)),
    }


# Members


def _members(view: HostView, now: float, before: HostPart | None) -> Document:
    if view.tree is None:
        return {}
    agents = {each.agent: each for each in view.tree.agents}
    unchanged = {} if before is None else _unchanged(view, before)
    return {
        (key := on_host(each.member, view.name)): unchanged.get(key) or _member(each, view, agents, now)
        for each in view.tree.members
    }


def _unchanged(view: HostView, before: HostPart) -> Document:
    """Return the entries of the members whose views are still the same objects."""
    old, new = before.seen.view.tree, view.tree
    are_current = before.seen.view.is_current and view.is_current
    if old is None or new is None or not are_current or old.agents is not new.agents:
        return {}
    same = (one for one, other in zip(old.members, new.members, strict=False) if one is other)
    return {(key := on_host(each.member, view.name)): before.members[key] for each in same}


def _member(member: MemberView, view: HostView, agents: Mapping[str, AgentView], now: float) -> Document:
    shown, name = HostMember(member=member, host=view), member.member.rpartition("/")[0]
    agent = agents.get(name) if view.is_current else None
    return {
        "member": member.member,
        "agent": name,
        "cluster_host": view.name,
        "state": counted_state(member) if view.is_current else UNKNOWN,
        "since": moment(shown.since),
        "reason": shown.reason.lstrip(),
        "next": "" if agent is None else what_next(member, agent, now, host=view.name, when=_at),
        "pid": member.pid,
        "address": _address(member),
        "restarts": member.restarts,
        "failed_at": moment_or_none(member.failed_at),
        "last_failure": member.last_failure,
        "is_changed": member.is_changed,
    }


def _at(time: float) -> str:
    return f"at {clock_time(time)}"


def _address(member: MemberView) -> str | None:
    return None if member.port is None else join_address(member.host, member.port)


def _usage(seen: SeenHost) -> Document:
    if seen.measurement is None or seen.view.tree is None:
        return {}
    loads = loads_of_members(seen.view.tree.members, seen.measurement.loads)
    members = {each.member: each for each in add_errors(seen.view.tree.members, seen.measurement.loads)}
    return {
        on_host(name, seen.view.name): {
            "cpu_percent": cpu,
            "memory_bytes": size,
            "load": loads.get(name),
            **_errors(members.get(name)),
        }
        for name, cpu, size in seen.measurement.members
    }


def _errors(view: MemberView | LoadView | None) -> Document:
    if view is None:
        return {"error_rate": None, "ejected_at": None, "ejection": ""}
    return {
        # Smaller changes would be news for every page.
        "error_rate": None if view.error_rate is None else round(view.error_rate, 3),
        "ejected_at": moment_or_none(view.ejected_at),
        "ejection": view.ejection,
    }


# Services


def _locations(seen: SeenHost) -> Document:
    view, measurement, before = seen.view, seen.measurement, seen.measurement_before
    if measurement is None or view.tree is None:
        return {}
    members = {_address(each): on_host(each.member, view.name) for each in view.tree.members}
    started = {} if before is None else {_key(each): each.started_requests for each in before.loads}
    period_s = 0.0 if before is None else measurement.at - before.at
    return {
        on_host(_key(each), view.name): {
            "service": resource_name(each.scope, each.service),
            "address": each.address,
            "member": members[each.address],
            "standing": each.standing,
            "reason": each.reason,
            "load": each.load,
            "requests": each.requests,
            "capacity": each.capacity,
            "requests_per_s": _rate(started.get(_key(each)), each.started_requests, period_s),
            "weight": None if each.weight is None else round(each.weight, 2),
            **_errors(each),
        }
        for each in measurement.loads
        if each.address in members
    }


def _key(load: LoadView) -> str:
    return f"{resource_name(load.scope, load.service)} at {load.address}"


def _rate(before: int | None, after: int | None, period_s: float) -> float | None:
    """Return requests a second; None: the location does not count them, or has a new process."""
    if before is None or after is None or after < before or period_s <= 0:
        return None
    return round((after - before) / period_s, 1)


# Groups


def _groups(parts: Sequence[HostPart]) -> list[Document]:
    """Return each group once. Hosts that share no etcd have different groups of the same name."""
    seen = [_group(each, part) for part in parts if part.seen.surroundings for each in part.seen.surroundings.groups]
    found: dict[str, list[Document]] = {}
    # The leader's own host knows which member it is.
    for group in sorted(seen, key=lambda each: (each["group"], each["member"] is None)):
        alike = found.setdefault(group["group"], [])
        if all({*each["members"]}.isdisjoint(group["members"]) for each in alike):
            alike.append(group)
    return [each for alike in found.values() for each in alike]


def _group(group: LeaderView, part: HostPart) -> Document:
    leading = (key for key, each in part.members.items() if each["pid"] == group.pid)
    return {
        "group": group.group,
        "leader": group.leader or None,
        "member": None if group.pid is None else next(leading, None),
        "since": moment_or_none(group.since),
        "why": group.why,
        "members": list(group.members),
    }


# Problems


def _problem(severity: str, title: str, **more: Any) -> Document:
    usual = {"why": "", "remedy": "", "members": [], "is_given_up": False, "is_host": False}
    return {"severity": severity, "title": title, **usual, **more}


def _weight(problem: Document) -> tuple[int, bool, int]:
    return _SEVERITIES.index(problem["severity"]), not problem["is_host"], -len(problem["members"])


def _problems(seen: SeenHost, now: float) -> Iterator[Document]:
    view, tree = seen.view, seen.view.tree
    if not view.is_current or tree is None:
        yield _silence(view)
        return
    members = add_errors(members_in_order(tree), () if seen.measurement is None else seen.measurement.loads)
    for trouble in troubles_of(members, tree.agents, host=view.name):
        yield _problem(
            "warning" if trouble.is_over else "error",
            f"{trouble.names} {trouble.what}",
            why=trouble.why,
            remedy="" if trouble.is_over else trouble.remedy,
            members=list(trouble.members),
            is_given_up=trouble.is_given_up,
        )
    failure = tree.change.differs if tree.change is not None and tree.change.result in _FAILED_CHANGES else ""
    warnings = [
        *([failure] if failure else []),
        *tree_lines(replace(tree, agents=()), now),
        *(() if seen.surroundings is None else seen.surroundings.warnings),
        *([view.reason] if view.reason else []),
    ]
    # The members of an agent that gave up are a problem already.
    notes = agent_lines(each for each in tree.agents if each.phase not in {"done", "gave_up"})
    prefix = f"{view.name}: " if view.name else ""
    yield from (_problem("warning", prefix + line) for line in warnings)
    yield from (_problem("note", prefix + line) for line in notes)


def _silence(view: HostView) -> Document:
    subject = f"host {view.name}" if view.name else "the cluster"
    state = "does not answer" if view.state in {"here", "joined"} else f"is {words(view.state)}"
    last = "" if view.tree_at is None else f"its last answer came at {clock_time(view.tree_at)}"
    remedy = "look at the machine and its network; `quaestor doctor` there checks the cluster"
    why = "; ".join(filter(None, (view.reason, last)))
    return _problem("error", f"{subject} {state}", why=why, remedy=remedy, is_host=True)
