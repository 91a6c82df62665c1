"""Predicts the restarts that are certain, so that they begin before the agent's state machine has run.

Usually a member that was serving restarts at once. `supervision.py` takes many times as long to decide that, and
clients would wait meanwhile. It runs afterwards, and always asks for the same starts.
"""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.core.agent.member_map import index_members
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import Member, MemberRules, ProcessExited, SpawnProcess
from quaestor_actors.core.restart import RestartType, Strategy
from quaestor_actors.core.states import AgentPhase, MemberState


def predict_restarts(
    state: AgentState, exits: Mapping[str, ProcessExited], now: float, rules: MemberRules
) -> tuple[SpawnProcess, ...]:
    """Return a start for each exit, or none at all. `exits` and `now` must be those of the next decision."""
    is_replacing = state.held or state.rollout.is_active or state.successors or state.trial.last_good is not None
    is_usual = state.phase is AgentPhase.RUNNING and rules.strategy is Strategy.ONE_FOR_ONE and not rules.is_one_off
    if is_replacing or not is_usual or not _fits_limits(state, len(exits), now, rules):
        return ()
    if not all(_restarts_at_once(state, name, event, now, rules) for name, event in exits.items()):
        return ()
    return tuple(SpawnProcess(name, event.incarnation + 1) for name, event in exits.items())


def _fits_limits(state: AgentState, count: int, now: float, rules: MemberRules) -> bool:
    intensity = rules.intensity
    if intensity is not None and len(intensity.recent(state.restart_times, now)) + count > intensity.limit:
        return False
    if not rules.has_health_check or rules.start_concurrency is None:
        return True
    return index_members(state.members).count(_is_pending_or_starting) + count <= rules.start_concurrency


def _is_pending_or_starting(member: Member) -> bool:
    return member.state is MemberState.PENDING or member.state is MemberState.STARTING


def _restarts_at_once(state: AgentState, name: str, event: ProcessExited, now: float, rules: MemberRules) -> bool:
    member = state.members.get(name)
    if member is None or name not in state.configured or member.state is not MemberState.SERVING:
        return False
    if not member.should_run or member.is_restart_planned or member.foreign or member.process is None:
        return False
    if event.incarnation != member.incarnation or event.orphan or state.retired.get(name, 0) > event.incarnation:
        return False
    if rules.restart is not RestartType.PERMANENT and (rules.restart is RestartType.TEMPORARY or event.is_normal):
        return False
    is_stable = now >= member.since + rules.backoff.stable_s
    return rules.backoff.delay_s(1 if is_stable else member.failures + 1) == 0.0
