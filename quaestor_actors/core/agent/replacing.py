"""Replaces an agent's members on purpose, a few at a time: for new settings, a rolling restart, or recycling.

With `max_surge`, a member gets a successor, and the old process stops when that serves. Without it, the old process
stops first, and at most `max_unavailable` members are down at once. Recycling falls back on that if a successor fails,
because it may lack the old process's memory.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import NamedTuple

from quaestor_actors.core.agent import one_off, successors
from quaestor_actors.core.agent.failing_calls import CallMonitor
from quaestor_actors.core.agent.launch import JOB_FINGERPRINT_PREFIX
from quaestor_actors.core.agent.member_map import is_outdated, list_outdated
from quaestor_actors.core.agent.state import ACTIVE_PHASES, AgentSpecChanged, AgentState, MovedMemberState
from quaestor_actors.core.agent.transition import Transition
from quaestor_actors.core.agent.trial import begin_trial
from quaestor_actors.core.member.state import (
    CHECKED_STATES,
    HEALTHY_STATES,
    LIVE_STATES,
    TERMINAL_STATES,
    DrainRequested,
    Member,
    ReplaceRequested,
    RulesChanged,
    StartRequested,
    StopRequested,
    to_member_id,
)
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.drafts import draft

UNAVAILABLE_STATES = frozenset(MemberState) - HEALTHY_STATES - {MemberState.STOPPED}
"""What counts towards `max_unavailable`. A member that an operator has stopped or drained does not."""
_STATES_WITHOUT_CALLS = frozenset({MemberState.STARTING, MemberState.DRAINED, MemberState.DEGRADED})


class _Turn(NamedTuple):
    """The members whose turn it is, with the reasons."""

    stop_first: dict[str, str]
    start_first: dict[str, str]


def reconfigure(step: Transition, event: AgentSpecChanged) -> None:
    state = step.state
    jobs = [name for name, fingerprint in state.configured.items() if fingerprint.startswith(JOB_FINGERPRINT_PREFIX)]
    released = event.released - state.trial.released
    if event.change_number == state.trial.change_number:
        successors.promote_early(step, released)
    else:
        state.calls = CallMonitor()
    state.trial = draft(begin_trial(state.trial, step.members, event.trial, step.now))
    state.ports, state.previous_ports = event.ports, event.previous_ports
    state.without_secrets = event.without_secrets
    state.must_stop_first = False
    reason = "another member needs its port, socket, value or data" if released else event.removed_reason
    has_new = step.configure(replace(event, configured=state.trial.configured, removed_reason=reason))
    step.dispatch(state.configured, RulesChanged())
    if state.phase in {AgentPhase.STOPPING, AgentPhase.DONE}:
        return
    if not step.rules.is_job:
        # A job that becomes a service no longer waits for its time.
        step.dispatch([name for name in jobs if name in state.configured], StartRequested(event.added_reason))
    if has_new:
        step.revive()
    if not step.rules.is_one_off:
        _retry_changed(step)
    for name, moved in event.moved_states.items():
        _restore_moved(step, name, moved)


def _retry_changed(step: Transition) -> None:
    """Start the members that have failed or completed with other settings."""
    configured = step.state.configured
    for name, member in step.members.items():
        if name in configured and member.process is None and member.fingerprint not in {"", configured[name]}:
            step.revive()
            has_failed = member.state in {MemberState.FAILED, MemberState.BACKING_OFF} or member.has_failed_run
            if has_failed or member.completed:
                step.dispatch([name], StartRequested(step.state.trial.replacement_reason))


def _restore_moved(step: Transition, name: str, moved: MovedMemberState) -> None:
    """Give a floating member the state that it had on its previous host, unless it has been started here."""
    member, fingerprint = step.members.get(name), step.state.configured.get(name)
    if member is None or fingerprint is None or member.incarnation != member.retired:
        return
    if moved.drained:
        step.dispatch([name], DrainRequested(moved.drained))
    if moved.stopped:
        step.dispatch([name], StopRequested(moved.stopped))
        step.put(replace(step.members[name], completed=moved.completed, fingerprint=fingerprint))


def advance(step: Transition) -> None:
    """Note which replacements are over, and begin the next ones."""
    state = step.state
    successors.forget_ended(step)
    state.rollout.drop_finished(step.members, state.unoffered)
    if state.rollout.is_active and state.phase not in ACTIVE_PHASES:
        state.rollout.abort(state.reason or "the agent stops")
    if state.phase is not AgentPhase.RUNNING or state.held:
        return
    successors.stand_in(step)
    is_asked = state.trial.last_good is not None or state.rollout.left
    if is_asked or any(step.members.select_by_configuration(_is_outdated_or_due, state.configured)):
        successors.try_health_check(step)
        _replace_next(step, _set_goals(step))
    elif not step.successors:
        state.must_stop_first = False


def schedule(step: Transition) -> None:
    state = step.state
    state.delay_ends_at = min(_list_delays(step).values(), default=None)
    if step.rules.is_one_off:
        state.settles_at = one_off.find_next_deadline(step)
    else:
        at = state.trial.find_settle_time(step.members, step.successors, step.rules.settle_time_s)
        # After the settle time, only the balancers' answer is missing.
        state.settles_at = None if at is not None and at <= step.now and state.offer_questions else at


def _is_outdated_or_due(member: Member, configured: Mapping[str, str]) -> bool:
    return member.due is not None or is_outdated(member, configured)


def _set_goals(step: Transition) -> Mapping[str, str]:
    """Return the fingerprint that each member should have now, and change those that need not wait for a turn."""
    state = step.state
    if step.rules.is_one_off:
        return _spare(state, step.members)
    blocked = _find_blocked(state) if state.ports else set()
    if state.trial.last_good is not None:
        begun = {name for name, each in step.successors.items() if each.should_run and successors.is_tried(step, name)}
        goals = state.trial.choose_goals(step.members, begun=begun, blocked=blocked)
        changed = [name for name in goals if goals[name] != state.configured.get(name) and name not in step.successors]
        down = [name for name in changed if name not in state.configured or step.members[name].state not in LIVE_STATES]
        step.switch_and_start(down)
        return goals
    if not blocked:
        return state.configured
    outdated = list_outdated(step.members, state.configured)
    if not step.successors and blocked.issuperset(outdated):
        # Each has the port of the next one.
        step.dispatch(outdated, ReplaceRequested(state.trial.replacement_reason))
    return _spare(state, blocked)


def _spare(state: AgentState, names: Iterable[str]) -> Mapping[str, str]:
    """Return goals by which these members keep their processes."""
    return {**state.configured, **{name: state.members[name].fingerprint for name in names if name in state.members}}


def _find_blocked(state: AgentState) -> set[str]:
    """Return the members whose fixed port another member uses, or is about to use by the last good configuration."""
    owners, processes = {port: name for name, port in state.ports.items()}, state.all_processes
    holders = [(each.port, to_member_id(each.member_id)) for each in processes if each.process is not None]
    unchanged = [each.member_id for each in processes if each.should_run and each.member_id not in state.trial.switched]
    holders += [(state.previous_ports.get(name), name) for name in unchanged]
    return {owners[port] for port, name in holders if port in owners and owners[port] != name}


def _replace_next(step: Transition, goals: Mapping[str, str]) -> None:
    state, rollout, by_hand = step.state, step.state.rollout, step.state.rollout.reason
    # A member without a process serves no clients, so it may start at once.
    down = [name for name in rollout.left if step.members[name].state not in CHECKED_STATES]
    rollout.take(down, step.members)
    step.dispatch(down, StartRequested(by_hand))

    max_surge = 0 if state.must_stop_first else step.rules.max_surge
    turn = _choose_turn(step, goals, max_surge)
    rollout.take([name for name in rollout.left if name in turn.stop_first or name in turn.start_first], step.members)
    if not max_surge and rollout.left and not rollout.under_way:
        _abort_if_stuck(state, step.rules.max_unavailable)

    pending = state.trial.list_pending()
    step.switch([name for name in turn.stop_first if name in pending and goals[name] != state.configured.get(name)])
    step.await_offers([*down, *turn.stop_first])
    for name, reason in turn.stop_first.items():
        step.dispatch([name], ReplaceRequested(reason, is_by_operator=reason == by_hand))
    for name, reason in turn.start_first.items():
        successors.add(step, name, reason)


def _abort_if_stuck(state: AgentState, limit: int) -> None:
    failed = [
        name for name in state.configured if name in state.members and state.members[name].state is MemberState.FAILED
    ]
    if len(failed) >= limit:
        state.rollout.abort(f"{', '.join(failed)} failed, and no more than {limit} may be down (maxUnavailable)")


def _choose_turn(step: Transition, goals: Mapping[str, str], max_surge: int) -> _Turn:
    trial, reasons, recent = step.state.trial, _list_reasons(step, goals), _list_delays(step).keys()
    # A member that has been given up, and that the change removes, must not hold up the others.
    staying = goals if trial.last_good is None else trial.new
    members = {
        name: each for name, each in step.members.items() if name in staying or each.state not in TERMINAL_STATES
    }
    healthy = {name: each for name, each in members.items() if each.state in HEALTHY_STATES}
    unoffered = healthy.keys() & step.state.unoffered
    down = sum(each.state in UNAVAILABLE_STATES for name, each in members.items() if name in goals)
    free_stops = step.rules.max_unavailable - down - len(unoffered | recent)
    free_starts = max_surge - len(unoffered.union(step.successors, recent))

    # No limit delays a member that gets no calls. Clients lose nothing, and the new process may be the remedy.
    stop_first = {name: reason for name, reason in reasons.items() if members[name].state in _STATES_WITHOUT_CALLS}
    if trial.is_urgent and trial.is_in_progress:
        stop_first |= {name: reason for name, reason in reasons.items() if is_outdated(members[name], goals)}
    start_first = {}
    # The longest overdue come first. Otherwise members that leak faster than they are replaced would starve the last.
    for name, member in sorted(healthy.items(), key=lambda each: 0.0 if each[1].due is None else each[1].due_at):
        if name not in reasons or name in stop_first or name in unoffered:
            continue
        # A recent member holds up the others, but not itself.
        own = int(name in recent)
        # The successor of a member that is only recycled must not get a change before its turn.
        is_early = member.due is not None and not is_outdated(member, goals) and successors.is_tried(step, name)
        if max_surge and not is_early:
            if free_starts + own > 0:
                start_first[name] = reasons[name]
                free_starts -= 1
        elif free_stops + own > 0:
            stop_first[name] = reasons[name]
            free_stops -= 1
    return _Turn(stop_first, start_first)


def _list_reasons(step: Transition, goals: Mapping[str, str]) -> dict[str, str]:
    """Return the members that wait for their replacement."""
    reasons, left = {}, set(step.state.rollout.left)
    for name, member in step.members.items():
        # One without a goal has to stop, which a new supervisor may not have begun yet.
        if name in goals and name not in step.successors and member.state in CHECKED_STATES:
            if is_outdated(member, goals):
                reasons[name] = step.state.trial.replacement_reason
            elif name in left:
                reasons[name] = step.state.rollout.reason
            elif member.due is not None and member.state in HEALTHY_STATES:
                reasons[name] = f"recycled: {member.due}"
    return reasons


def _list_delays(step: Transition) -> dict[str, float]:
    """Return the members that have served for less than the rollout's delay, each with the end of that time."""
    if not (delay_s := step.rules.rollout_delay_s):
        return {}
    serving = (each for each in step.members.values() if each.state is MemberState.SERVING)
    return {each.member_id: each.since + delay_s for each in serving if step.now < each.since + delay_s}
