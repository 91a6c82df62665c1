"""Makes a rollout wait until the balancers offer each new process to clients.

They are asked about a successor when it is about to pass the trial or to take over, and their answer holds for that one
decision. A member that was replaced without such an answer counts as unavailable until they confirm it.
"""

from __future__ import annotations

from quaestor_actors.core.agent.member_map import list_outdated
from quaestor_actors.core.agent.state import AgentState, Objection, OffersAnswered
from quaestor_actors.core.agent.transition import Transition
from quaestor_actors.core.member.state import TERMINAL_STATES, Member, to_member_id
from quaestor_actors.core.states import MemberState

SHOW_OBJECTION_AFTER_S = 1.0
"""Each new process is withheld for a moment."""


def choose_questions(step: Transition) -> None:
    """Name the processes whose next step waits only for the balancers' answer."""
    state, trial = step.state, step.state.trial
    # A process may be offered at first, and withheld before it has proven the change.
    is_proving = trial.is_in_progress and not trial.is_proven

    def is_ready(process: Member) -> bool:
        is_tried = is_proving and trial.tries(process) and to_member_id(process.member_id) not in step.awaiting_offer
        is_settling = is_tried and step.now < process.since + step.rules.settle_time_s
        return process.state is MemberState.SERVING and not is_settling

    names = [name for name in step.successors if is_awaited(step, name) and (is_proving or name in step.awaiting_offer)]
    processes = [step.successors[name] for name in names]
    # On a shared port, the balancers may still be connected to the previous process.
    processes += filter(None, map(step.members.get, sorted(state.unoffered.difference(step.successors))))
    questions = tuple(each.member_id for each in processes if is_ready(each))
    if questions != state.offer_questions:
        state.offer_questions = questions
        state.objections = {name: each for name, each in state.objections.items() if name in questions}


def is_awaited(step: Transition, name: str) -> bool:
    """Return whether a member's successor serves on a port of its own, which the balancers have yet to confirm."""
    old, new = step.members.get(name), step.successors[name]
    if step.rules.offer_timeout_s is None or old is None or new.member_id in step.offered:
        return False
    both_serve = old.state is new.state is MemberState.SERVING and new.should_run and not new.foreign
    return both_serve and new.port not in {None, old.port}


def note_answers(step: Transition, event: OffersAnswered) -> None:
    state, limit_s = step.state, step.rules.offer_timeout_s
    for (name, incarnation), reason in event.objections.items():
        process = state.find_process(name)
        if name not in state.offer_questions or process is None or process.incarnation != incarnation:
            continue
        if not reason:
            state.unoffered -= {name}
            step.offered.add(name)
            continue
        known = state.objections.get(name)
        since = known.since if known is not None and known.incarnation == incarnation else step.now
        shown = reason if step.now >= since + SHOW_OBJECTION_AFTER_S else ""
        state.objections = {**state.objections, name: Objection(incarnation, since, shown)}
        if limit_s is not None and step.now >= since + limit_s:
            step.offer_errors[name] = f"its new process was not offered within {limit_s:g} s: {reason}"


def end_waits(step: Transition) -> None:
    """Fail the change or the rolling restart of members that are overdue, and forget those that hold up nothing."""
    state, trial, rollout = step.state, step.state.trial, step.state.rollout
    if not state.unoffered:
        return
    for name in sorted(state.unoffered & step.offer_errors.keys()):
        if trial.is_in_progress and trial.changes(name):
            step.fail_trial(name, step.offer_errors[name])
        if name in rollout.under_way:
            rollout.abort(f"{name}: {step.offer_errors[name]}")
    has_outdated = bool(list_outdated(step.members, state.configured))

    def matters(name: str) -> bool:
        holds_up = has_outdated or name in rollout.under_way or (trial.is_in_progress and trial.changes(name))
        return holds_up and name not in rollout.left and _can_be_offered(state, name)

    if needless := {name for name in state.unoffered if step.rules.offer_timeout_s is None or not matters(name)}:
        state.unoffered -= needless


def _can_be_offered(state: AgentState, name: str) -> bool:
    """Return whether a member serves with its configured settings, or will do so without an operator's help."""
    member = state.members.get(name)
    if member is None or not member.should_run or member.state in TERMINAL_STATES or member.drained is not None:
        return False
    is_current = member.foreign or member.fingerprint == state.configured.get(name)
    return member.state is not MemberState.SERVING or (is_current and member.port is not None)
