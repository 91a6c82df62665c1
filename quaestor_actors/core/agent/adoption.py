"""Decides which running processes a restarted supervisor adopts as members, and which are duplicates.

The supervisor adopts the processes that the previous supervisor recorded in the state file. That file may be outdated,
half written or lost, so the supervisor also searches for processes with the agent's environment tag.

Thus a damaged state file never causes a member to be started twice.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from operator import attrgetter
from types import MappingProxyType

from quaestor_actors.core.agent import trial
from quaestor_actors.core.agent.failing_calls import CallMonitorState
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.agent.trial import Trial, TrialStage
from quaestor_actors.core.member.state import LIVE_STATES, MemberRules, SupervisedMember
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class TaggedMemberProcess:
    """A running process whose environment variables identify it as a member of this agent."""

    member_id: str
    incarnation: int
    port: int | None
    process: ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptionPlan:
    """What a restarted supervisor takes over: the agent's state, and the duplicate processes to kill."""

    agent_state: AgentState
    duplicate_processes: tuple[TaggedMemberProcess, ...]
    """The surplus processes of members for which another process is adopted."""


def plan_adoption(
    recorded_group: AgentState,
    configured_members: Mapping[str, str],
    *,
    alive_members: Iterable[str],
    found_processes: Iterable[TaggedMemberProcess],
    now: float,
    rules: MemberRules,
    change: Trial | None = None,
) -> AdoptionPlan:
    """Decide which running processes a new supervisor adopts as members, and which are duplicates.

    Args:
        recorded_group: the predecessor's state file; an empty state if there is none.
        configured_members: the members of the current configuration, with their fingerprints.
        alive_members: members whose recorded process still runs.
        found_processes: all processes with an environment tag of this agent.
        now: monotonic seconds.
        rules: the rules of the agent's members.
        change: the configuration as a change that may be on trial, or None if members get it without a trial.
    """
    living = frozenset(alive_members)
    recorded_group, found_processes = _adopt_successor_processes(recorded_group, found_processes)
    by_member: dict[str, list[TaggedMemberProcess]] = {}
    for each in sorted(found_processes, key=attrgetter("incarnation")):
        by_member.setdefault(each.member_id, []).append(each)
    members = dict(recorded_group.members)
    duplicates: list[TaggedMemberProcess] = []
    for name, candidates in by_member.items():
        member = members.get(name)
        if member is None or name not in living:
            newest = candidates[-1]
            if not _is_process_spawned_by_member(recorded_group, newest):
                members[name] = _build_adopted_member(member, newest, configured_members.get(name, ""), now, rules)
        kept = members[name].process if name in members else None
        if all(each.process != kept for each in candidates):
            # The member has ended, or has overwritten its environment. These processes inherited the tag from it.
            continue
        duplicates += [each for each in candidates if each.process != kept]
    # The agent goes further only when it knows whether its members may start.
    offered = (
        Trial(new_fingerprints=MappingProxyType(dict(configured_members)))
        if change is None
        else replace(change, stage=TrialStage.WAIT)
    )
    on_trial = trial.begin_trial(recorded_group.trial, members, offered, now)
    is_same = on_trial.change_number == recorded_group.trial.change_number
    # The settling time may have passed while nobody polled the call counts.
    has_gap = bool(on_trial.last_good_fingerprints)
    monitor = replace(recorded_group.error_rate_monitor, were_call_counts_lost_in_restart=has_gap)
    group = replace(
        recorded_group,
        members=MappingProxyType(members),
        configured_fingerprints=on_trial.fingerprints_to_run_now,
        trial=on_trial,
        error_rate_monitor=monitor if is_same else CallMonitorState(),
    )
    return AdoptionPlan(agent_state=group, duplicate_processes=tuple(duplicates))


def _adopt_successor_processes(
    recorded_group: AgentState, found_processes: Iterable[TaggedMemberProcess]
) -> tuple[AgentState, list[TaggedMemberProcess]]:
    """Assign running processes to the successors that the state file lists, by member and incarnation.

    Return the updated state of the agent, and the processes that are not successors.
    """
    # A health check that was tried on a process begins anew.
    successors = {name: second for name, second in recorded_group.successors.items() if not second.has_foreign_process}
    others: list[TaggedMemberProcess] = []
    for each in found_processes:
        second = successors.get(each.member_id)
        if second is None or second.incarnation != each.incarnation:
            others.append(each)
        elif second.process is None and second.state in LIVE_STATES:
            # The predecessor died between the start of the process and the next line of its state file.
            successors[each.member_id] = replace(second, process=each.process, port=each.port)
    return replace(recorded_group, successors=MappingProxyType(successors)), others


def _is_process_spawned_by_member(recorded_group: AgentState, found_process: TaggedMemberProcess) -> bool:
    """Return whether a tagged process is only a child of a member, and not the member's own process.

    A child inherits the member's environment tag, and may outlive the member. A process counts as a child if the state
    file already records the member's own process with the same or a later incarnation.
    """
    member = recorded_group.members.get(found_process.member_id)
    if member is None:
        return found_process.incarnation <= recorded_group.retired_incarnations.get(found_process.member_id, 0)
    is_recorded = member.state not in LIVE_STATES or member.process is not None
    return is_recorded and found_process.incarnation <= member.incarnation


def _build_adopted_member(
    member: SupervisedMember | None,
    found_process: TaggedMemberProcess,
    fingerprint: str,
    now: float,
    rules: MemberRules,
) -> SupervisedMember:
    in_doubt = member is not None and member.incarnation == found_process.incarnation and member.state in LIVE_STATES
    if member is not None and in_doubt:
        # The predecessor died between the start of the process and the next line of its state file.
        return replace(member, process=found_process.process, port=found_process.port)
    return SupervisedMember(
        member_id=found_process.member_id,
        state=MemberState.STARTING,
        reason="found running, without an entry in the state file",
        since=now,
        incarnation=max(found_process.incarnation, member.incarnation if member else 0),
        process=found_process.process,
        port=found_process.port,
        fingerprint=fingerprint,
        drained=member.drained if member else None,
        state_deadline=now + rules.startup_deadline_s,
    )


def upgrade_etcd_fingerprint(recorded: AgentState, agent: AgentSpec) -> AgentState:
    """Return the state with today's fingerprint for an etcd that version 0.2 has started, so that it keeps running."""
    if agent.agent_type != KEY_VALUE_STORE:
        return recorded
    launch = build_launch_spec(agent, 1)
    members = {
        name: replace(each, fingerprint=launch.fingerprint) if each.fingerprint == launch.hash_all_settings() else each
        for name, each in recorded.members.items()
    }
    return replace(recorded, members=MappingProxyType(members))
