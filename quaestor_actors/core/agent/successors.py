"""Judges an agent's new processes: a successor waits, takes over or is stopped, and a trial goes on or fails.

A changed health check is tried in the same way, by a successor that only borrows its member's process.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.core.agent import failing_calls, offers
from quaestor_actors.core.agent.member_map import get_deadline
from quaestor_actors.core.agent.slow_calls import Growth
from quaestor_actors.core.agent.state import CallsCounted
from quaestor_actors.core.agent.transition import Transition
from quaestor_actors.core.agent.trial import TrialStage, find_failure, is_serving_or_starting
from quaestor_actors.core.member.state import (
    HEALTHY_STATES,
    LIVE_STATES,
    TERMINAL_STATES,
    DrainRequested,
    Health,
    Member,
    MemberEvent,
    PortHeldByMember,
    PromoteSuccessor,
    RegisterMember,
    SpawnFailed,
    StartProbe,
    StopRequested,
    to_member_id,
    to_successor_id,
)
from quaestor_actors.core.pool_question import Blame
from quaestor_actors.core.restart import RestartType, Strategy
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.drafts import draft, freeze

_IN_USE = re.compile(r"(?i)in use|EADDRINUSE|failed to bind|\block(?:ed|file)?\b|already running|another instance")
"""How common programs report a taken port or lock. It only decides whether the reason gets the hint."""
_IN_USE_HINT = " (if it needs a port or a lock of the old process, set neverRunTwice: true)"


def add(step: Transition, name: str, reason: str) -> None:
    old, new_id = step.members[name], to_successor_id(name)
    step.put(Member(member_id=new_id, reason=reason, since=step.now, incarnation=old.incarnation, retired=old.retired))


def stand_in(step: Transition) -> None:
    """Give the unhealthy members of a pool their next processes, while the old ones finish their calls and stop.

    That only begins a restart sooner that would follow at once. It is counted as usual, when the old process has ended.
    Until then, the member is `due`, as one that is recycled.
    """
    state, rules = step.state, step.rules
    is_usual = rules.restart is RestartType.PERMANENT and rules.strategy is Strategy.ONE_FOR_ONE
    if not rules.has_queue or not is_usual or state.must_stop_first or state.trial.last_good is not None:
        return
    for member in list(step.members.select(_has_just_failed)):
        if member.member_id not in step.successors and len(step.successors) < rules.max_surge:
            step.put(replace(member, due=member.reason))
            add(step, member.member_id, f"{member.reason}; restarted")


def _has_just_failed(member: Member) -> bool:
    """One that hangs is killed at once."""
    is_first = not member.failures and not member.failed_starts and member.due is None
    return is_first and member.is_ending_unhealthy and member.health is not Health.TIMEOUT


def is_coming(step: Transition, name: str) -> bool:
    return name in step.successors and step.successors[name].should_run


def is_tried(step: Transition, name: str) -> bool:
    """Return whether a member's successor is on trial. That of a rolling restart has the old settings."""
    trial = step.state.trial
    return trial.is_in_progress and name not in step.state.rollout.under_way and name in trial.list_pending()


def find_fingerprint(step: Transition, name: str) -> str:
    return step.state.trial.new[name] if is_tried(step, name) else step.state.configured[name]


def advance(step: Transition) -> None:
    state, trial = step.state, step.state.trial
    unoffered = state.unoffered | {to_successor_id(name) for name in step.successors if offers.is_awaited(step, name)}
    if trial.last_good is not None:
        trial.awaits_blame = any(map(trial.tries, state.select_processes(_awaits_blame)))
    switched = trial.switched
    trial.evaluate(step.members, step.successors, step.now, step.rules.settle_time_s, unoffered)
    if trial.switched is not switched:
        step.follow_trial()
    if trial.is_in_progress and state.phase is AgentPhase.GAVE_UP and trial.count_pending(step.members):
        # The change may be the remedy.
        step.revive()
    for name, successor in list(step.successors.items()):
        member = step.members.get(name)
        # A real successor gets a number of its own with its start.
        is_check = member is not None and successor.fingerprint and successor.incarnation == member.incarnation
        if successor.should_run and (is_check or successor.foreign):
            _judge_health_check(step, name)
        elif successor.should_run and (reason := _explain_needless(step, name)):
            _stop(step, name, reason)
        elif successor.should_run:
            _judge(step, name)


def _awaits_blame(process: Member) -> bool:
    return process.blame is Blame.OPEN


def _explain_needless(step: Transition, name: str) -> str:
    if name not in step.members or name not in step.state.configured:
        return "the member is no longer configured"
    if not step.members[name].should_run:
        return "the member stops"
    member, goal = step.members[name], find_fingerprint(step, name)
    is_reached = member.fingerprint == goal and member.due is None and name not in step.state.rollout.under_way
    return (
        "the configuration changed again" if is_reached or step.successors[name].fingerprint not in {"", goal} else ""
    )


def _judge(step: Transition, name: str) -> None:
    member, successor, trial = step.members[name], step.successors[name], step.state.trial
    is_on_trial, is_by_hand = is_tried(step, name), name in step.state.rollout.under_way
    failure, offer_error = find_failure(successor), step.offer_errors.get(successor.member_id, "")
    # Otherwise nothing could fail: the successor starts again, or both processes keep serving.
    if (failure or offer_error) and (is_on_trial or is_by_hand or member.due is not None):
        reason = failure + _IN_USE_HINT if _IN_USE.search(failure) else failure or offer_error
        if is_on_trial:
            step.fail_trial(name, reason)
        elif not is_by_hand:
            step.state.must_stop_first = True
            _stop(step, name, f"{reason}; the previous process stops first")
            return
        else:
            step.state.rollout.abort(f"{name}{'' if offer_error else ' did not serve after its restart'}: {reason}")
        _stop(step, name, f"{reason}; the previous process keeps running")
        return
    # If the member starts at this moment, the answer would reach the wrong process.
    is_spawning = member.state in LIVE_STATES and not member.has_process
    has_passed = not is_on_trial or (trial.is_proven and trial.stage is TrialStage.REPLACE and not trial.must_wait)
    awaits_failure = member.due is not None and member.is_ending_unhealthy
    if successor.state not in HEALTHY_STATES or is_spawning or awaits_failure or not has_passed:
        return
    if offers.is_awaited(step, name):
        step.awaiting_offer.add(name)
    else:
        _promote(step, name)


def _promote(step: Transition, name: str) -> None:
    """Make a successor the member's process, and drain and stop the old one."""
    old, new = step.members[name], step.successors[name]
    step.put(replace(new, member_id=name))
    if old.due is not None and old.failures and not old.has_process:
        step.put(_inherit_failures(step.members[name], old, step))
    step.put(replace(old, member_id=new.member_id))
    if is_tried(step, name):
        step.state.trial.switched = {**step.state.trial.switched, name: step.now}
        step.follow_trial()
    if new.member_id not in step.offered:
        step.await_offers([name])
    step.effects.append(PromoteSuccessor(name))
    if step.rules.has_health_check:
        step.effects.append(StartProbe(name, new.incarnation))
    if old.drained is not None:
        step.dispatch([name], DrainRequested(old.drained))
    elif new.port is not None:
        step.effects.append(RegisterMember(name, new.incarnation, new.port))
    _stop(step, name, "its successor serves")


def _inherit_failures(new: Member, old: Member, step: Transition) -> Member:
    member = draft(new)
    member.failures, member.failing_since, member.cause = old.failures, old.failing_since, old.cause
    member.failed_at, member.crashed_at, member.since = old.failed_at, old.crashed_at, step.now
    member.deadline = min(get_deadline(new), step.now + step.rules.backoff.stable_s)
    return freeze(member, new)


def promote_early(step: Transition, names: Iterable[str]) -> None:
    """Let proven successors take over before their turn, because others need the old processes' ports or data."""
    for name in sorted(names) if step.state.trial.is_proven else ():
        both = step.members.get(name), step.successors.get(name)
        if is_tried(step, name) and all(each and each.state in HEALTHY_STATES for each in both):
            _promote(step, name)


def yield_to_member(step: Transition, name: str, event: MemberEvent) -> None:
    """Cancel a successor that turns out to need its member's port or socket. The member then stops first."""
    # During a change, the plan has released any other member that has the port.
    if isinstance(event, PortHeldByMember) and (event.holder == name or not step.state.trial.is_in_progress):
        reason = f"port {event.port} is in use, and cannot be shared"
    elif isinstance(event, SpawnFailed) and event.must_stop_first:
        reason = event.reason
    else:
        return
    if name in step.successors and step.successors[name].incarnation == event.incarnation:
        if name in step.state.rollout.under_way:
            step.state.rollout.put_back(name)
        step.state.must_stop_first = True
        _stop(step, name, reason)
        step.dispatch([to_successor_id(name)], SpawnFailed(event.incarnation, "the member ends first"))


def judge_calls(step: Transition, event: CallsCounted) -> None:
    """Fail the change if a new process fails clearly more calls than the old version, or is too slow.

    While that is in doubt, the change waits.
    """
    state, trial = step.state, step.state.trial
    if event.change_number != trial.change_number or not trial.compares_error_rates:
        return
    if trial.is_rollback and step.rules.has_queue and not trial.is_urgent and failing_calls.has_old_failed(event.poll):
        # Calls had better wait for the new processes than fail at the old ones.
        trial.is_urgent = True
        for name in list(step.successors):
            _stop(step, name, "the previous process fails every call, and stops first")
    if trial.is_urgent:
        # The new version cannot do worse.
        trial.is_in_doubt = False
        return
    may_rest = bool(trial.last_good) and step.rules.min_members is not None
    poll = failing_calls.split_by_kind(event.poll)
    state.calls, failures = failing_calls.compare(
        state.calls, poll, step.now, has_stopped_old=bool(trial.served), may_rest=may_rest
    )
    growth, settle_s = Growth(len(trial.last_good or ()), len(trial.new)), step.rules.settle_time_s
    state.calls, slow = failing_calls.compare_paces(state.calls, poll, step.now, growth=growth, settle_s=settle_s)
    excused = (each for each in state.all_processes if each.blame is Blame.INPUT and trial.tries(each))
    remarks = [f"{to_member_id(each.member_id)}: its death was put down to bad input: {each.cause}" for each in excused]
    failures, state.trial_remarks = slow | failures, (trial.change_number, (*state.calls.list_remarks(), *remarks))
    for location, reason in failures.items():
        successor = step.successors.get(location.member)
        if successor is not None and successor.should_run and successor.incarnation == location.incarnation:
            _stop(step, location.member, f"{reason}; the previous process keeps running")
        trial.fail(location.member, reason)
    trial.is_in_doubt = not failures and state.calls.is_in_doubt(step.now)
    if failures:
        step.follow_trial()


def _stop(step: Transition, name: str, reason: str) -> None:
    step.dispatch([to_successor_id(name)], StopRequested(reason))


def forget_ended(step: Transition) -> None:
    ended = [name for name, each in step.successors.items() if not each.should_run and each.state in TERMINAL_STATES]
    step.retire(ended)
    for name in ended:
        del step.successors[name]


def try_health_check(step: Transition) -> None:
    """Try a changed health check on one healthy member, beside the previous one."""
    if not step.state.trial.tries_health_check or step.successors:
        return
    members = [each for name, each in step.members.items() if name in step.state.configured]
    if member := next((each for each in members if each.state in HEALTHY_STATES and each.process is not None), None):
        check = Member(
            member_id=to_successor_id(member.member_id),
            state=MemberState.STARTING,
            reason="testing the new health check",
            since=step.now,
            incarnation=member.incarnation,
            process=member.process,
            port=member.port,
            foreign=True,  # Whatever the check finds, the process keeps running.
            fingerprint=member.fingerprint,
            deadline=step.now + step.rules.startup_deadline_s,
        )
        step.put(check)
        step.effects.append(StartProbe(check.member_id, check.incarnation))
    elif not any(is_serving_or_starting(each) or each.is_resting for each in members):
        # Nobody serves by the previous check, so the new one may be the remedy.
        step.state.trial.is_proven = True


def _judge_health_check(step: Transition, name: str) -> None:
    member, check, trial = step.members.get(name), step.successors[name], step.state.trial
    if member is None or member.process is None or check.process not in {None, member.process}:
        _stop(step, name, "the test of the new health check is no longer needed")
    elif not trial.tries_health_check:
        is_right = trial.is_proven and trial.has_new_health_check
        _stop(step, name, f"the health check {'is right' if is_right else 'need not be tried any more'}")
    elif failure := find_failure(check):
        step.fail_trial(name, f"the changed health check fails: {check.check or failure}")
        _stop(step, name, "the previous health check continues")
