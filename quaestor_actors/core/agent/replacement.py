"""A shortcut that restarts exited members quickly, before the agent's full state machine has run.

Usually a member that was serving restarts at once. The state machine in `core.agent.group` takes ten times as long to
decide that, and clients would wait meanwhile.

So this module predicts the restarts that are certain. The state machine runs afterwards, and always requests the same
starts.
"""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.core.agent.member_map import index_members
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import MemberRules, ProcessExited, SpawnProcess, SupervisedMember
from quaestor_actors.core.restart import RestartType, Strategy
from quaestor_actors.core.states import AgentPhase, MemberState

_PENDING_OR_STARTING_STATES = frozenset({MemberState.PENDING, MemberState.STARTING})


def predict_immediate_restarts(
    group: AgentState, exits: Mapping[str, ProcessExited], now: float, rules: MemberRules
) -> tuple[SpawnProcess, ...]:
    """Return the restarts that the agent's state machine is certain to request for the given exits.

    Return an empty tuple unless every one of the exits leads to an immediate restart.

    Args:
        group: its state before the ends.
        exits: all ends that the next decision is about, by member.
        now: the time of that decision.
        rules: the rules of the agent.
    """
    is_usual = (
        group.phase is AgentPhase.RUNNING
        and rules.strategy is Strategy.ONE_FOR_ONE
        and not group.held_members
        and not group.rollout.is_active
        and not group.successors
        and group.trial.last_good_fingerprints is None
        and not rules.is_one_off
        and _can_restart_members_within_limits(group, len(exits), now, rules)
        and all(
            _will_restart_immediately(group, group.members.get(name), exit_, now, rules)
            for name, exit_ in exits.items()
        )
    )
    if not is_usual:
        return ()
    return tuple(SpawnProcess(member_id=name, incarnation=exit_.incarnation + 1) for name, exit_ in exits.items())


def _can_restart_members_within_limits(group: AgentState, count: int, now: float, rules: MemberRules) -> bool:
    """Return whether `count` more restarts fit the intensity and the limit on concurrent starts."""
    if (
        rules.intensity is not None
        and len(rules.intensity.recent(group.restart_times, now)) + count > rules.intensity.limit
    ):
        return False
    if not rules.has_health_check or rules.start_concurrency is None:
        return True
    return index_members(group.members).count(_is_pending_or_starting) + count <= rules.start_concurrency


def _is_pending_or_starting(member: SupervisedMember) -> bool:
    return member.state in _PENDING_OR_STARTING_STATES


def _will_restart_immediately(
    group: AgentState, member: SupervisedMember | None, exit_: ProcessExited, now: float, rules: MemberRules
) -> bool:
    """Return whether a member is restarted without a delay after its process has exited."""
    if (
        member is None
        or member.member_id not in group.configured_fingerprints
        or member.state is not MemberState.SERVING
    ):
        return False
    if not member.should_run or member.is_restart_planned or member.has_foreign_process or member.process is None:
        return False
    if (
        exit_.incarnation != member.incarnation
        or exit_.leftover_process
        or group.retired_incarnations.get(member.member_id, 0) > exit_.incarnation
    ):
        return False
    if rules.restart is not RestartType.PERMANENT and (rules.restart is RestartType.TEMPORARY or exit_.is_normal):
        return False
    is_stable = now >= member.since + rules.backoff.stable_s
    return rules.backoff.delay_s(1 if is_stable else member.consecutive_failures + 1) == 0.0
