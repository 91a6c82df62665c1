"""Tells which processes follow the ends of others, in the usual case: members that served start again at once.

Clients wait meanwhile, and `core.agent.group` takes ten times as long to decide on everything else, too. It decides
afterwards, and always asks for these starts.
"""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.core.agent.state import Group, Phase
from quaestor_actors.core.member.state import Member, MemberRules, MemberState, ProcessExited, Spawn
from quaestor_actors.core.restart import RestartType, Strategy

_TAKES_TURN = frozenset({MemberState.PENDING, MemberState.STARTING})


def starts_after(group: Group, exits: Mapping[str, ProcessExited], now: float, rules: MemberRules) -> tuple[Spawn, ...]:
    """Return the starts that follow these ends for certain; none if any of the ends may lead to something else.

    Args:
        group: its state before the ends.
        exits: all ends that the next decision is about, by member.
        now: the time of that decision.
        rules: the rules of the agent.
    """
    is_usual = (
        group.phase is Phase.RUNNING
        and rules.strategy is Strategy.ONE_FOR_ONE
        and not group.held
        and not group.rollout.is_active
        and not group.beside
        and group.trial.former is None
        and not rules.is_one_off
        and _are_few(group, len(exits), now, rules)
        and all(_restarts(group, group.members.get(name), exit_, now, rules) for name, exit_ in exits.items())
    )
    if not is_usual:
        return ()
    return tuple(Spawn(member_id=name, incarnation=exit_.incarnation + 1) for name, exit_ in exits.items())


def _are_few(group: Group, count: int, now: float, rules: MemberRules) -> bool:
    """Return whether so many more members may restart, and start, at this moment."""
    if rules.intensity is not None and len(rules.intensity.recent(group.restarts, now)) + count > rules.intensity.limit:
        return False
    if not rules.probed or rules.start_concurrency is None:
        return True
    return sum(member.state in _TAKES_TURN for member in group.members.values()) + count <= rules.start_concurrency


def _restarts(group: Group, member: Member | None, exit_: ProcessExited, now: float, rules: MemberRules) -> bool:
    """Return whether a member starts again at once after its end."""
    if member is None or member.member_id not in group.configured or member.state is not MemberState.SERVING:
        return False
    if not member.wanted or member.planned or member.foreign or member.process is None:
        return False
    if (
        exit_.incarnation != member.incarnation
        or exit_.left
        or group.retired.get(member.member_id, 0) > exit_.incarnation
    ):
        return False
    if rules.restart is not RestartType.PERMANENT and (rules.restart is RestartType.TEMPORARY or exit_.normal):
        return False
    is_stable = now >= member.since + rules.backoff.stable_s
    return rules.backoff.delay_s(1 if is_stable else member.failures + 1) == 0.0
