"""Which running processes a new supervisor adopts as its members, and which it ends as duplicates.

It adopts the processes in its predecessor's state file. That file may be late, torn or lost. So every member also has a
mark in its environment, by which the supervisor finds the missing ones. No member is ever started twice because of a
damaged file.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from operator import attrgetter
from types import MappingProxyType

from quaestor_actors.core.agent import trial
from quaestor_actors.core.agent.failing_calls import Watch
from quaestor_actors.core.agent.state import Group
from quaestor_actors.core.agent.trial import Stage, Trial
from quaestor_actors.core.member.state import LIVE, Member, MemberRules, MemberState
from quaestor_actors.core.process_id import ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundProcess:
    """A live process with the mark of one of this agent's members."""

    member_id: str
    incarnation: int
    port: int | None
    process: ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptionPlan:
    """The group to resume from, and the duplicates to end."""

    group: Group
    duplicates: tuple[FoundProcess, ...]
    """Second processes of members that go on with another process."""


def plan_adoption(
    known: Group,
    configured: Mapping[str, str],
    *,
    alive: Iterable[str],
    found: Iterable[FoundProcess],
    now: float,
    rules: MemberRules,
    change: Trial | None = None,
) -> AdoptionPlan:
    """Return the group to resume from.

    Args:
        known: the predecessor's state file; an empty group if there is none.
        configured: the members of the current configuration, with their fingerprints.
        alive: members whose recorded process still runs.
        found: all processes with a mark of this agent.
        now: monotonic seconds.
        rules: the rules of the agent's members.
        change: the configuration as a change that may be on trial; None: members take it on as it is.
    """
    living = frozenset(alive)
    known, found = _with_second_processes(known, found)
    by_member: dict[str, list[FoundProcess]] = {}
    for each in sorted(found, key=attrgetter("incarnation")):
        by_member.setdefault(each.member_id, []).append(each)
    members = dict(known.members)
    duplicates: list[FoundProcess] = []
    for name, candidates in by_member.items():
        member = members.get(name)
        if member is None or name not in living:
            newest = candidates[-1]
            if not _is_left_behind(known, newest):
                members[name] = _adopted(member, newest, configured.get(name, ""), now, rules)
        kept = members[name].process if name in members else None
        if all(each.process != kept for each in candidates):
            # The member has ended, or has overwritten its environment. These processes inherited the mark from it.
            continue
        duplicates += [each for each in candidates if each.process != kept]
    # The agent goes further only when it knows whether its members may start.
    offered = Trial(goal=MappingProxyType(dict(configured))) if change is None else replace(change, stage=Stage.WAIT)
    on_trial = trial.begin(known.trial, members, offered, now)
    group = replace(known, members=MappingProxyType(members), configured=on_trial.configured, trial=on_trial)
    is_same = on_trial.number == known.trial.number
    # The settling time may have passed while nobody looked at the calls.
    group = replace(group, calls=replace(known.calls, is_resumed=bool(on_trial.former)) if is_same else Watch())
    return AdoptionPlan(group=group, duplicates=tuple(duplicates))


def _with_second_processes(known: Group, found: Iterable[FoundProcess]) -> tuple[Group, list[FoundProcess]]:
    """Return the group with the processes beside its members, and all other processes."""
    # A health check that was tried on a process begins anew.
    beside = {name: second for name, second in known.beside.items() if not second.foreign}
    others: list[FoundProcess] = []
    for each in found:
        second = beside.get(each.member_id)
        if second is None or second.incarnation != each.incarnation:
            others.append(each)
        elif second.process is None and second.state in LIVE:
            # The predecessor died between the start of the process and the next line of its state file.
            beside[each.member_id] = replace(second, process=each.process, port=each.port)
    return replace(known, beside=MappingProxyType(beside)), others


def _is_left_behind(known: Group, found: FoundProcess) -> bool:
    """Return whether a process was started by its member, and not by a supervisor.

    Such a process inherits the member's environment, and may outlive the member in a session of its own. The state file
    shows this: it has the member's own process of this incarnation, or a later one.
    """
    member = known.members.get(found.member_id)
    if member is None:
        return found.incarnation <= known.retired.get(found.member_id, 0)
    is_noted = member.state not in LIVE or member.process is not None
    return is_noted and found.incarnation <= member.incarnation


def _adopted(member: Member | None, found: FoundProcess, fingerprint: str, now: float, rules: MemberRules) -> Member:
    in_doubt = member is not None and member.incarnation == found.incarnation and member.state in LIVE
    if member is not None and in_doubt:
        # The predecessor died between the start of the process and the next line of its state file.
        return replace(member, process=found.process, port=found.port)
    return Member(
        member_id=found.member_id,
        state=MemberState.STARTING,
        reason="found running, without an entry in the state file",
        since=now,
        incarnation=max(found.incarnation, member.incarnation if member else 0),
        process=found.process,
        port=found.port,
        fingerprint=fingerprint,
        drained=member.drained if member else None,
        deadline=now + rules.startup_deadline_s,
    )
