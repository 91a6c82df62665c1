"""Sums up an agent's state for the root: which conditions it meets, and how far it has come in a change."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from quaestor_actors.core.agent import one_off
from quaestor_actors.core.agent.member_map import index_members, list_outdated
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.member.state import HEALTHY_STATES, LIVE_STATES, TERMINAL_STATES, Member
from quaestor_actors.core.spec import Condition
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentReport:
    phase: AgentPhase = AgentPhase.WAITING
    reason: str = ""
    met_conditions: frozenset[Condition] = frozenset()
    """By all members."""
    is_away: bool = False
    """A member neither serves nor has completed. Before an agent has reported, nothing says so."""
    is_failing: bool = False
    """A member has failed, and does not serve again yet."""
    to_replace: tuple[str, ...] = ()
    """The members that a rolling restart or a change has still to replace."""
    rollout_abort_reason: str = ""
    rolling_restart_count: int = 0
    change: int = 0
    """The number of the latest change that had a trial."""
    change_stopped: str = ""
    """Why, if it was."""
    finished: TrialStage = TrialStage.WAIT
    """The last stage of that trial that the agent has finished."""
    canary_count: int | None = None
    """None if all members get the change."""
    is_one_off: bool = False
    has_processes: bool | None = None
    """A member has a process, or will get one by itself. None until that is known."""
    member_needing_operator: str = ""
    """Its name and its reason."""
    missing_prerequisite: str = ""
    """What the machine lacks, so that members cannot start."""
    affected: int = 0
    """The number of members that the change affects."""
    changed: int = 0
    """How many of those already run with the change."""
    settles_at: float | None = None
    """When the first changed member will have served for the settle time. None before it serves, and afterwards."""
    trial_remarks: tuple[int, tuple[str, ...]] = 0, ()
    """As in `AgentState`, once the change is proven."""


def build_agent_report(state: AgentState, *, is_one_off: bool = False) -> AgentReport:
    report, members = _report_progress(state, is_one_off=is_one_off), index_members(state.members)
    if state.phase is AgentPhase.WAITING or (not state.configured and state.trial.list_pending()):
        # Any members are left over from before, and the configured ones may not be known yet.
        return replace(report, is_away=True)

    def some(test: Callable[[Member, Mapping[str, str]], bool]) -> bool:
        return any(members.select_by_configuration(test, state.configured))

    reached = {
        Condition.STARTED: not some(_has_yet_to_start),
        Condition.SERVING: not some(_has_yet_to_serve),
        # While it runs for a change, old members keep depending on its last run.
        Condition.COMPLETED: not some(_has_yet_to_complete) or (state.has_completed and state.trial.is_in_progress),
    }
    halted = members.select_by_configuration(_is_halted, state.configured)
    return replace(
        report,
        met_conditions=frozenset(condition for condition, is_met in reached.items() if is_met),
        is_away=some(_is_unfinished_step if is_one_off else _is_away),
        is_failing=not is_one_off and some(_is_failing),
        member_needing_operator=next((f"{each.member_id}: {each.reason}" for each in halted), ""),
    )


def _has_yet_to_start(member: Member, configured: Mapping[str, str]) -> bool:
    return not member.has_process and _has_yet_to_complete(member, configured)


def _has_yet_to_serve(member: Member, configured: Mapping[str, str]) -> bool:
    return member.state is not MemberState.SERVING and not member.stands_by and member.member_id in configured


def _has_yet_to_complete(member: Member, configured: Mapping[str, str]) -> bool:
    """Nobody waits for a spare member."""
    return not member.counts_as_completed and not member.is_spare and member.member_id in configured


def _is_away(member: Member, configured: Mapping[str, str]) -> bool:
    return member.state not in HEALTHY_STATES and _has_yet_to_complete(member, configured)


def _is_unfinished_step(member: Member, configured: Mapping[str, str]) -> bool:
    is_tried_again = member.is_excused and member.state not in TERMINAL_STATES
    return is_tried_again or _has_yet_to_complete(member, configured)


def _is_failing(member: Member, configured: Mapping[str, str]) -> bool:
    has_failed = member.state in {MemberState.DEGRADED, MemberState.FAILED} or member.failures > 0
    return has_failed and member.state is not MemberState.STOPPED and _is_away(member, configured)


def _is_halted(member: Member, configured: Mapping[str, str]) -> bool:
    return member.state in TERMINAL_STATES and _has_yet_to_complete(member, configured)


def _has_or_awaits_process(member: Member) -> bool:
    return member.state in LIVE_STATES or member.state is MemberState.BACKING_OFF


def _report_progress(state: AgentState, *, is_one_off: bool) -> AgentReport:
    trial = state.trial
    return AgentReport(
        phase=state.phase,
        reason=state.reason,
        to_replace=_list_to_replace(state, is_one_off=is_one_off),
        rollout_abort_reason=state.rollout.abort_reason,
        rolling_restart_count=state.rollout.number,
        change=trial.change_number,
        change_stopped=trial.stop_reason,
        finished=one_off.find_finished_stage(trial) if is_one_off else _find_finished_stage(state),
        canary_count=trial.max_members,
        has_processes=any(state.select_processes(_has_or_awaits_process)),
        affected=trial.changed_count,
        changed=0 if trial.last_good is None else sum(map(trial.tries, state.members.values())),
        settles_at=None if is_one_off else state.settles_at,
        is_one_off=is_one_off,
        trial_remarks=state.trial_remarks if trial.is_proven or trial.last_good is None else (0, ()),
    )


def _list_to_replace(state: AgentState, *, is_one_off: bool) -> tuple[str, ...]:
    trial, members = state.trial, state.members
    names = {*state.rollout.left, *state.rollout.under_way}
    if trial.max_members is None and (trial.is_in_progress or not is_one_off):
        names |= {name for name in trial.list_pending() if name in members and not members[name].sits_out_changes}
    if not is_one_off:
        names.update(list_outdated(members, state.configured))
    return tuple(name for name in members if name in names) if names else ()


def _find_finished_stage(state: AgentState) -> TrialStage:
    trial = state.trial
    if trial.is_in_progress and any(map(trial.changes, state.unoffered)):
        return TrialStage.WAIT
    return trial.stage if state.phase is AgentPhase.DONE else trial.find_finished_stage(state.members)
