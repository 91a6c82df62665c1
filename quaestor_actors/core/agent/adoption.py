"""Decides which running processes a new supervisor adopts as members, and which are duplicates.

It adopts those in the last supervisor's state file. That file may be outdated, half written or lost, so it also takes
the processes that have the agent's environment tag (`adapters.members.membership`). Thus a damaged file never causes a
member to be started twice.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from operator import attrgetter
from typing import NamedTuple

from quaestor_actors.core.agent.failing_calls import CallMonitor
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.agent.trial import Trial, TrialStage, begin_trial
from quaestor_actors.core.member.state import LIVE_STATES, Member, MemberRules
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.drafts import draft, freeze


class FoundProcess(NamedTuple):
    member_id: str
    incarnation: int
    port: int | None
    process: ProcessId


class Adoption(NamedTuple):
    state: AgentState
    duplicates: tuple[FoundProcess, ...]


def plan_adoption(
    recorded: AgentState,
    configured: Mapping[str, str],
    *,
    alive: Iterable[str],
    found: Iterable[FoundProcess],
    now: float,
    rules: MemberRules,
    trial: Trial | None = None,
) -> Adoption:
    """`alive` names the members whose recorded process still runs."""
    state, alive = draft(recorded), set(alive)
    by_member: dict[str, list[FoundProcess]] = {}
    for each in sorted(_take_successors(state, found), key=attrgetter("incarnation")):
        by_member.setdefault(each.member_id, []).append(each)
    state.members = members = dict(recorded.members)
    duplicates: list[FoundProcess] = []
    for name, processes in by_member.items():
        if (name not in members or name not in alive) and not _is_orphan(recorded, processes[-1]):
            members[name] = _adopt(members.get(name), processes[-1], configured.get(name, ""), now, rules)
        kept = members[name].process if name in members else None
        # If the member's own process is not among them, they are its children, which have inherited its tag.
        if any(each.process == kept for each in processes):
            duplicates += [each for each in processes if each.process != kept]

    # A trial begins at its first stage, until the root says whether the members may start.
    incoming = Trial(new=dict(configured)) if trial is None else replace(trial, stage=TrialStage.WAIT)
    state.trial = begin_trial(recorded.trial, members, incoming, now)
    state.configured = state.trial.configured
    if state.trial.change_number == recorded.trial.change_number:
        # The settle time may have passed while nobody polled the call counts.
        state.calls = replace(state.calls, has_lost_counts=bool(state.trial.last_good))
    else:
        state.calls = CallMonitor()
    return Adoption(freeze(state, recorded), tuple(duplicates))


def _take_successors(state: AgentState, found: Iterable[FoundProcess]) -> list[FoundProcess]:
    """Give the recorded successors their processes, and return all others."""
    # A foreign successor only tries a changed health check on the member's own process. That test begins anew.
    state.successors = successors = {name: each for name, each in state.successors.items() if not each.foreign}
    others = []
    for each in found:
        successor = successors.get(each.member_id)
        if successor is None or successor.incarnation != each.incarnation:
            others.append(each)
        elif successor.process is None and successor.state in LIVE_STATES:
            successors[each.member_id] = replace(successor, process=each.process, port=each.port)
    return others


def _is_orphan(recorded: AgentState, found: FoundProcess) -> bool:
    """Return whether a process has only inherited the tag: the file has another one for its incarnation or a later."""
    member = recorded.members.get(found.member_id)
    if member is None:
        return found.incarnation <= recorded.retired.get(found.member_id, 0)
    is_recorded = member.state not in LIVE_STATES or member.process is not None
    return is_recorded and found.incarnation <= member.incarnation


def _adopt(member: Member | None, found: FoundProcess, fingerprint: str, now: float, rules: MemberRules) -> Member:
    if member is not None and member.incarnation == found.incarnation and member.state in LIVE_STATES:
        # The last supervisor died between the start of the process and the next line of its state file.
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


def has_met_dependencies(adopted: AgentState) -> bool:
    """Return whether an adopted member, or one of a killed supervisor, shows that the dependencies were met.

    A member with other settings does not: the configured ones may need a migration first.
    """
    return adopted.phase is not AgentPhase.STOPPING and any(
        (adopted.is_supervised or each.process is not None)
        and (each.completed or each.fingerprint == adopted.configured.get(name))
        for name, each in adopted.members.items()
    )


def upgrade_etcd_fingerprint(recorded: AgentState, agent: AgentSpec) -> AgentState:
    """Return the state with today's fingerprint for an etcd that version 0.2 has started, so that it keeps running."""
    if agent.agent_type != KEY_VALUE_STORE:
        return recorded
    launch, state = build_launch_spec(agent, 1), draft(recorded)
    for name, member in recorded.members.items():
        if member.fingerprint == launch.hash_all_settings():
            state.members = {**state.members, name: replace(member, fingerprint=launch.fingerprint)}
    return freeze(state, recorded)
