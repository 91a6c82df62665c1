"""The state machine of an agent: when its members start, what one's end means for the others, and when to give up.

    waiting -> running -> stopping
                 |  ^
                 |  +---- started by hand, with a new configuration, or when its dependencies are back
                 +--> gave_up      too many restarts, or the failure of a member that the others need
                 +--> done         its members have done their work (auto shutdown)

This is OTP's supervisor, without its processes. An exit goes to the member's own state machine
(`core/member/lifecycle.py`), which answers with a notice. `_on_restart` applies the intensity and the strategy to that,
and `_start_pending` lets the member start again.

Planned replacements are apart, in `replacing.py` and `successors.py`, and what the queues say is in `demand.py`. All
work on one `Transition`, called `step`.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import assert_never

from quaestor_actors.core.agent import demand, offers, one_off, replacing, successors
from quaestor_actors.core.agent.member_map import get_deadline, index_members, is_gone, is_starting, is_waiting_to_start
from quaestor_actors.core.agent.state import (
    ACTIVE_PHASES,
    AgentRestartRequested,
    AgentSpecChanged,
    AgentStartRequested,
    AgentState,
    AgentStopRequested,
    CallsCounted,
    DeadlineCheckDue,
    Dependencies,
    Event,
    JobRunDue,
    MemberStartsAllowed,
    MemberStartsBlocked,
    OffersAnswered,
    PoolsAnswered,
    RestartMember,
    RollingRestartRequested,
    ToMember,
)
from quaestor_actors.core.agent.transition import Decision, Transition
from quaestor_actors.core.member.lifecycle import resume_member
from quaestor_actors.core.member.state import (
    ENDING_STATES,
    LIVE_STATES,
    TERMINAL_STATES,
    CheckRequested,
    DeadlinePassed,
    Member,
    MemberDone,
    MemberEvent,
    MemberGaveUp,
    MemberRestarts,
    MemberRules,
    Notice,
    ReplaceRequested,
    RetryRequested,
    StartAdmitted,
    StartDeferred,
    StartRequested,
    StopRequested,
    UndrainRequested,
    to_member_id,
)
from quaestor_actors.core.restart import AutoShutdown, Strategy
from quaestor_actors.core.states import AgentPhase, MemberState


def decide_agent(
    before: AgentState,
    events: Iterable[Event],
    now: float,
    rules: MemberRules,
    draw: float,
    *,
    free_starts: int | None = None,
) -> Decision:
    """Return the agent after the events of one moment, and the effects in their order.

    At most `free_starts` members start, apart from those that have failed.
    """
    step = Transition(before, now, rules, draw)
    for event in events:
        _handle(step, event)
    return _conclude(step, free_starts)


def resume_agent(before: AgentState, alive: Iterable[str], now: float, rules: MemberRules, draw: float) -> Decision:
    """Go on where a dead supervisor has stopped. `alive` names the members whose recorded process still runs."""
    step, alive = Transition(before, now, rules, draw), set(alive)
    for member in before.all_processes:
        step.accept(resume_member(member, now, step.choose_rules(member), draw, is_alive=member.member_id in alive))
    return _conclude(step, None)


def _handle(step: Transition, event: Event) -> None:  # noqa: C901, PLR0912 - a table
    state = step.state
    match event:
        case ToMember():
            _pass_on(step, event.member_id, event.event)
        case DeadlineCheckDue():
            due = [*step.members.select_due(step.now), *step.successors.values()]
            step.dispatch([each.member_id for each in due if get_deadline(each) <= step.now], DeadlinePassed())
        case AgentStartRequested():
            _start(step, event)
        case AgentStopRequested():
            step.enter(AgentPhase.STOPPING, event.reason)
            step.dispatch([each.member_id for each in state.all_processes], StopRequested(event.reason, event.force))
        case AgentRestartRequested():
            _restart_all(step, event.reason)
        case RestartMember():
            if _revive_for(step, event.member_id):
                _restart(step, event.member_id, event.reason, is_by_operator=True)
        case RollingRestartRequested():
            names = [name for name in event.members if _revive_for(step, name) and not step.members[name].is_resting]
            state.rollout.begin(names, event.reason)
            state.must_stop_first = False
        case MemberStartsAllowed():
            state.can_start_members = True
            if state.phase is AgentPhase.WAITING:
                step.enter(AgentPhase.RUNNING)
        case MemberStartsBlocked():
            state.can_start_members = False
            if state.phase in ACTIVE_PHASES:
                step.enter(AgentPhase.WAITING, event.reason)
        case Dependencies():
            _on_dependencies(step, event)
        case RetryRequested():
            _retry(step, event)
        case JobRunDue():
            step.is_run_due = True
            step.dispatch(state.configured, StartRequested(event.reason))
        case AgentSpecChanged():
            replacing.reconfigure(step, event)
        case OffersAnswered():
            offers.note_answers(step, event)
        case PoolsAnswered():
            demand.follow_pools(step, event)
        case CallsCounted():
            successors.judge_calls(step, event)
        case _:
            assert_never(event)


def _conclude(step: Transition, free_starts: int | None) -> Decision:
    """Draw the consequences of the events for the whole agent."""
    while step.notices:
        for notice in _take_notices(step):
            _on_notice(step, notice)
    _release_held(step)
    offers.end_waits(step)
    if step.rules.is_one_off:
        one_off.advance(step)
    else:
        successors.advance(step)
    replacing.advance(step)
    demand.wake_needed(step)
    if step.state.phase is AgentPhase.RUNNING:
        _hold_job(step)
        _start_pending(step, free_starts)
    _forget_removed(step)
    offers.choose_questions(step)
    replacing.schedule(step)
    return step.finish()


# A member has ended by itself


def _take_notices(step: Transition) -> list[Notice]:
    """Return them in the order of the configuration, which decides whose strategy comes first."""
    notices, step.notices = step.notices, []
    if len(notices) > 1:
        positions = {name: position for position, name in enumerate(step.members)}
        notices.sort(key=lambda each: positions[each.member_id])
    return notices


def _on_notice(step: Transition, notice: Notice) -> None:
    if step.state.phase not in ACTIVE_PHASES:
        return
    name, trial = notice.member_id, step.state.trial
    # A member that fails on trial fails the change, and not its agent.
    is_on_trial = trial.tries(step.members[name])
    match notice:
        case MemberRestarts() if name in step.state.held:
            """It is part of a common restart that is already under way, and already counted."""
        case MemberRestarts() if is_on_trial:
            _restart_together(step, name, [each for each in _list_companions(step, name) if trial.tries(each)])
        case MemberRestarts():
            _on_restart(step, name, notice.reason)
        case MemberGaveUp():
            if not is_on_trial and (step.rules.essential or step.rules.strategy is not Strategy.ONE_FOR_ONE):
                _give_up(step, f"{name}: {notice.reason}")
        case MemberDone():
            if not (is_on_trial and trial.has_quit(step.members[name])):
                _on_done(step, f"{name} {notice.reason}")
        case _:
            assert_never(notice)


def _on_restart(step: Transition, name: str, reason: str) -> None:
    """Count a restart against the agent's limit, its intensity, and then follow the strategy."""
    state, intensity = step.state, step.rules.intensity
    if intensity is not None and not state.dependencies.away:
        state.restart_times = (*intensity.recent(state.restart_times, step.now), step.now)
        if len(state.restart_times) > intensity.limit:
            excess = f"{len(state.restart_times)} restarts within {intensity.period_s:g} s (limit {intensity.limit})"
            step.dispatch([name], StopRequested(f"{reason}; given up after {excess}", afterwards=MemberState.FAILED))
            _give_up(step, f"{name}: {reason}; {excess}")
            return
    _restart_together(step, name, _list_companions(step, name))


def _list_companions(step: Transition, name: str) -> list[Member]:
    members = step.members
    return [members[each] for each in step.rules.strategy.list_companions(name, members) if _takes_part(members[each])]


def _takes_part(member: Member) -> bool:
    # A member that was given up by itself still should run, so its state counts, too.
    return member.should_run and member.state not in TERMINAL_STATES


def _restart_together(step: Transition, name: str, companions: list[Member]) -> None:
    if others := [each.member_id for each in companions]:
        step.state.held |= {name, *others}
        step.dispatch(reversed(others), ReplaceRequested(f"restarted with {name} ({step.rules.strategy.value})"))


def _release_held(step: Transition) -> None:
    """Let the members of a common restart start, once all have ended.

    One that still serves does not block the others: the last supervisor has died before it told that one to stop.
    """
    states = {step.members[name].state for name in step.state.held if name in step.members}
    if states and states.isdisjoint({*ENDING_STATES, MemberState.BACKING_OFF}):
        step.state.held = frozenset()


def _give_up(step: Transition, reason: str) -> None:
    step.enter(AgentPhase.GAVE_UP, reason)
    step.state.held = frozenset()
    # A member that has failed by itself, or that an operator has stopped, keeps its own reason.
    others = [name for name, member in step.members.items() if _takes_part(member)]
    step.dispatch(others, StopRequested(f"{reason}; agent given up", afterwards=MemberState.FAILED))


def _on_done(step: Transition, reason: str) -> None:
    match step.rules.auto_shutdown:
        case AutoShutdown.NEVER:
            return
        case AutoShutdown.ALL_SIGNIFICANT if any(each.state not in TERMINAL_STATES for each in step.members.values()):
            return
    step.enter(AgentPhase.DONE, reason)
    step.dispatch(step.members, StopRequested(f"auto shutdown: {reason}"))


# Starts. `quick_restart.py` predicts the usual one, and must never predict one that does not follow here


def _start_pending(step: Transition, free: int | None) -> None:
    """Start members up to the agent's own limit, and the `free` start slots of the host."""
    state = step.state
    limit = step.rules.start_concurrency if step.rules.has_health_check else None
    starting = step.members.count(is_starting) + sum(map(is_starting, step.successors.values()))
    has_urgent = any(state.select_processes(_is_urgent))
    for member in state.select_processes(is_waiting_to_start):
        has_slot = free is None or free > 0
        if (limit is not None and starting >= limit) or not (has_slot or has_urgent):
            return
        name = to_member_id(member.member_id)
        is_held = name in state.held or (member.due is not None and successors.is_coming(step, name))
        if name in state.configured and not is_held and (has_slot or _is_urgent(member)):
            _admit(step, member)
            starting += 1
            if free is not None:
                free -= 1


def _is_urgent(member: Member) -> bool:
    """Clients miss a member that has failed. All others can wait for a start slot."""
    return is_waiting_to_start(member) and member.failures > 0


def _admit(step: Transition, member: Member) -> None:
    name = to_member_id(member.member_id)
    if (skipped := step.find_highest_incarnation(name) - member.incarnation) > 0:
        # Successors have had these numbers. Only a process that took the place of another counts as a restart.
        step.put(replace(member, incarnation=member.incarnation + skipped, retired=member.retired + skipped))
    fingerprint = step.state.configured[name] if member.member_id == name else successors.find_fingerprint(step, name)
    step.dispatch([member.member_id], StartAdmitted(fingerprint))


def _hold_job(step: Transition) -> None:
    if step.rules.is_job and not step.is_run_due:
        pending = [name for name, member in step.members.items() if member.state is MemberState.PENDING]
        step.dispatch(pending, StopRequested("waits for its time"))


def _forget_removed(step: Transition) -> None:
    gone = [each.member_id for each in step.members.select_by_configuration(is_gone, step.state.configured)]
    step.retire(gone)
    for name in gone:
        step.state.members = index_members(step.members.remove_entry(name))


# Requests of operators and of the root


def _pass_on(step: Transition, name: str, event: MemberEvent) -> None:
    """Pass an event to a member, after the agent has taken note of what concerns it."""
    match event:
        case _ if name not in step.members:
            successors.yield_to_member(step, to_member_id(name), event)
        case StartRequested():
            if not _revive_for(step, name):
                return
        case StopRequested():
            step.state.rollout.skip([name])
        case StartDeferred() if event.outdated_holder:
            step.dispatch([event.outdated_holder], ReplaceRequested(step.state.trial.replacement_reason))
    step.dispatch([name], event)


def _revive_for(step: Transition, name: str) -> bool:
    """Return whether an operator may start a member. If so, an agent that has ended runs again."""
    if may_start := step.state.phase is not AgentPhase.STOPPING and name in step.state.configured:
        step.revive()
    return may_start


def _start(step: Transition, event: AgentStartRequested) -> None:
    state = step.state
    was_killed = state.is_supervised and state.phase is not AgentPhase.STOPPING
    state.can_start_members, state.is_supervised = event.can_start_members, True
    if event.is_fresh_launch and not (was_killed and state.phase is AgentPhase.DONE):
        # A member that was lost with the cluster has not failed, so it does not back off either.
        down = [
            each for each in step.members.values() if each.state is MemberState.BACKING_OFF or not _takes_part(each)
        ]
        down = [each for each in down if not each.is_resting]
        if was_killed:
            down = [each for each in down if not each.is_stopped_on_purpose]
        else:
            state.has_completed = False
            step.dispatch(step.members, UndrainRequested("cluster start"))
        names = [each.member_id for each in down if each.member_id in state.configured]
        step.dispatch(names, StartRequested("cluster start"))
        state.restart_times = ()
        step.activate()
    elif state.phase in ACTIVE_PHASES:
        step.activate()


def _restart_all(step: Transition, reason: str) -> None:
    if step.state.phase is AgentPhase.STOPPING:
        return
    names = [name for name in step.members if name in step.state.configured]
    step.state.restart_times, step.state.held = (), frozenset(names)
    step.activate()
    for name in names:
        _restart(step, name, reason, is_by_operator=False)


def _restart(step: Transition, name: str, reason: str, *, is_by_operator: bool) -> None:
    if (member := step.members[name]).is_resting:
        return
    if member.state not in LIVE_STATES or not member.should_run:
        step.dispatch([name], StartRequested(reason))
    if member.state in LIVE_STATES:
        step.dispatch([name], ReplaceRequested(reason, is_by_operator))


def _on_dependencies(step: Transition, new: Dependencies) -> None:
    old, step.state.dependencies = step.state.dependencies, new
    if not set(old.away).issubset(new.away):
        _retry(step, RetryRequested("tried again, because a dependency is back"))
    if new.is_suspected and not old.is_suspected:
        step.dispatch(step.members, CheckRequested())


def _retry(step: Transition, event: RetryRequested) -> None:
    """Forgive all failures, also of members that were given up: an outage is seen only after it has begun."""
    if step.state.phase not in {AgentPhase.STOPPING, AgentPhase.DONE}:
        step.revive()
        step.state.restart_times = ()
        step.dispatch(step.state.configured, event)
