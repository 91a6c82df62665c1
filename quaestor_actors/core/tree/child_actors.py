"""Decides when a supervisor creates, restarts, kills and stops its child actors: OTP's one_for_one, as a pure function.

`decide` takes one event, and returns the next state with the effects, which `actors/children.py` performs.

    a start   `create_queued`, `create`, `on_ready`
    a crash   `on_crashed` if the actor can still report it, then `on_ended`, `restart`, `back_off`, `create`
    a hang    `ping`, then `on_deadline`, which kills it unless its process is only busy. The rest is as for a crash
    the stop  `stop_all`, then `stop_next_rank` after each end

An actor is restarted at once the first time, and then after growing delays. So a temporary cause, such as a port in
use, does not end the tree. With more restarts than the intensity allows, the supervisor gives up, and its own
supervisor decides. An actor with a `RestartRule` does not count: it may finish or be given up while the others run.

Two things are not as in OTP:

- An actor may run in the process of another, its carrier. When that process ends, the actor is created again in the
  next one, and only the carrier's end counts as a failure.
- The members of an actor outlive it. If it ends before it has stopped them, another incarnation is created for that.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from dataclasses import field
from itertools import filterfalse
from typing import assert_never

from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.restart import Backoff, Intensity, RestartType
from quaestor_actors.core.states import ActorState
from quaestor_actors.core.tree.hang_detection import Extension, ProcessActivity, extend_deadline
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.drafts import draft, draftable, freeze

READY_DEADLINE_S = 10.0
START_SLOT_TIMEOUT_S = 5.0
"""After this, an actor that is not ready no longer delays the start of others."""
EXIT_DEADLINE_S = 1.0
"""For an actor that has reported its crash or its stop, or was killed."""
HEARTBEAT_TIMEOUT_S = 5.0
PING_ANSWER_DEADLINE_S = 5.0
MARGIN_PER_MEMBER_S = 0.02
"""A carried actor's extra time to start or stop, for each member of the carrier, whose actors all take turns.

A hung carrier is found by its own heartbeat.
"""

CARRIER_ENDED_REASON = "the process in which it ran has ended; restarted"

FINAL_STATES = frozenset({ActorState.STOPPED, ActorState.DONE, ActorState.FAILED})
"""An actor does not leave these by itself."""
STATES_WITHOUT_PROCESS = FINAL_STATES | {ActorState.PENDING, ActorState.BACKING_OFF}


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartRule:
    restart: RestartType = RestartType.PERMANENT
    intensity: Intensity | None = None
    """Without one, the actor is never given up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildSpec:
    name: str
    stop_rank: int
    """The actors of one rank are asked to stop when all lower ranks have stopped."""
    stop_deadline_s: float
    max_stop_attempts: int = 1
    """How many incarnations may try to stop the actor's members."""
    member_count: int = 0
    """More members need more time. A carrier counts those of all its actors."""
    restart_rule: RestartRule | None = None
    """Without one, the actor is always restarted, and that counts towards the supervisor's intensity."""
    carrier: str = ""
    """Empty for an actor with a process of its own."""
    needs_pings: bool = False
    """Nothing else would show a hang, so the actor is pinged when its heartbeat is overdue."""


@draftable
class ChildActor:
    """Times are monotonic seconds."""

    spec: ChildSpec
    state: ActorState = ActorState.PENDING
    reason: str = "not started yet"
    since: float = 0.0
    deadline: float | None = None
    extension: Extension | None = None
    incarnation: int = 0
    pid: int | None = None
    carrier: str = ""
    """Of this incarnation. `spec.carrier` is that of the next one."""
    queued: str = ""
    """Why the actor is to be created, while it waits for a start slot or for its carrier."""
    created_at: float | None = None
    """None once it is ready."""

    failures: int = 0
    """In a row."""
    restart_times: tuple[float, ...] = ()
    """Only with an intensity of its own."""
    crashed_at: float | None = None
    last_failure: str = ""

    owes_answer: bool = False
    pinged_at: float = 0.0
    answered_at: float = 0.0
    """Its report that it is ready counts, too."""

    stop_attempts: int = 0
    """0 again when the actor confirms that its members have stopped."""
    is_removed: bool = False
    """It is no longer configured, and is forgotten when it has stopped."""
    is_being_replaced: bool = False
    has_finished: bool = False
    """It has reported by itself that its work is done."""
    is_killed: bool = False
    """Because it has missed a deadline."""

    @property
    def has_lost_carrier(self) -> bool:
        """Whether that is the only reason for its last or its coming restart."""
        return CARRIER_ENDED_REASON in {self.reason, self.queued}


@draftable
class SupervisorState:
    children: ChunkedMap[ChildActor]
    intensity: Intensity
    backoff: Backoff = field(default_factory=lambda: Backoff(initial_s=0.2, cap_s=5.0))
    max_concurrent_starts: int = 8
    """Only a few processes start at a time, so that each has its full time for it."""
    restart_times: tuple[float, ...] = ()
    is_stopping: bool = False
    is_stop_forced: bool = False
    has_given_up: bool = False


def create_supervisor_state(
    specs: Iterable[ChildSpec], intensity: Intensity | None = None, *, removed: Iterable[ChildSpec] = ()
) -> SupervisorState:
    """Return the state before `StartChildren`. The `removed` actors only stop what their predecessors have left."""
    children = {spec.name: ChildActor(spec=spec, is_removed=True, reason="no longer configured") for spec in removed}
    children |= {spec.name: ChildActor(spec=spec) for spec in specs}
    return SupervisorState(children=ChunkedMap(children), intensity=intensity or Intensity(limit=10, period_s=10.0))


def decide(before: SupervisorState, event: Event, now: float) -> tuple[SupervisorState, tuple[Effect, ...]]:
    """Return the state after an event, and the effects in their order."""
    step = _Transition(before, now)
    step.handle(event)
    step.create_queued()
    return freeze(step.state, before), tuple(step.effects)


class _Transition:
    """A step that takes a `child` changes a draft. Whoever has made that draft stores it."""

    def __init__(self, before: SupervisorState, now: float) -> None:
        self.state = draft(before)
        self.effects: list[Effect] = []
        self.now = now

    def handle(self, event: Event) -> None:
        if isinstance(event, _Incarnation) and not self.is_current(event):
            return
        match event:
            case StartChildren():
                self.queue_all()
            case ChildReady() | ChildCrashed() | ChildStopped() | ChildAnswered():
                self.on_report(event)
            case ChildEnded():
                self.on_ended(event.name)
            case PingRequested():
                self.ping(event.name)
            case ActorDeadlinePassed():
                self.on_deadline(event)
            case StopChildren():
                self.stop_all(event)
            case ChildrenReconfigured():
                self.reconfigure(event)
            case ReplaceChild():
                self.replace(event.name, event.reason)
            case _:
                assert_never(event)

    def is_current(self, event: _Incarnation) -> bool:
        """Return whether an event is about an incarnation whose end is not known yet."""
        known = self.state.children.get(event.name)
        return (
            known is not None and known.incarnation == event.incarnation and known.state not in STATES_WITHOUT_PROCESS
        )

    def on_report(self, event: ChildReady | ChildCrashed | ChildStopped | ChildAnswered) -> None:
        child = draft(self.state.children[event.name])
        match event:
            case ChildReady():
                self.on_ready(child, event.pid)
            case ChildCrashed():
                self.on_crashed(child, event.reason)
            case ChildStopped():
                self.on_stopped(child)
            case ChildAnswered():
                self.on_answered(child)
            case _:
                assert_never(event)
        self.store(child)

    def enter(self, child: ChildActor, state: ActorState, reason: str, timeout_s: float | None = None) -> None:
        child.state, child.reason, child.since = state, reason, self.now
        child.deadline = None if timeout_s is None else self.now + timeout_s
        if state in STATES_WITHOUT_PROCESS:
            child.pid = None

    def store(self, *drafts: ChildActor) -> None:
        children = self.state.children
        changed = {child.spec.name: freeze(child, children[child.spec.name]) for child in drafts}
        self.state.children = children.with_entries(changed)

    # The start

    def queue_all(self) -> None:
        pending = [draft(each) for each in self.state.children.values() if each.state is ActorState.PENDING]
        for child in pending:
            child.queued = "started with the cluster"
        self.store(*pending)

    def create_queued(self) -> None:
        """Create as many actors as the start slots and their carriers allow."""
        state = self.state
        if not (queued := _list_queued(state)):
            return
        free = state.max_concurrent_starts - sum(expiry > self.now for expiry in _list_slot_expiries(state))
        alone = [each for each in queued if not each.spec.carrier]
        carried = [each for each in queued if each.spec.carrier]
        for each in (*alone[: max(0, free)], *carried):
            if _lacks_carrier(state, each):
                continue
            child = draft(each)
            if (state.is_stopping or child.is_removed) and not _carries_others(state, child):
                self.create_to_stop(child)
            else:
                self.create(child, child.queued)
            self.store(child)

    def create(self, child: ChildActor, reason: str) -> None:
        """Create the next incarnation, or queue it until its carrier exists."""
        child.pid = child.extension = None
        if _lacks_carrier(self.state, child):
            self.enter(child, ActorState.PENDING, child.reason)
            child.queued, child.created_at = reason, None
            return
        margin_s = MARGIN_PER_MEMBER_S * _count_carrier_members(self.state, child)
        self.enter(child, ActorState.STARTING, reason, READY_DEADLINE_S + margin_s)
        child.incarnation += 1
        child.queued, child.created_at, child.carrier = "", self.now, child.spec.carrier
        child.is_being_replaced = child.has_finished = child.owes_answer = child.is_killed = False
        self.effects.append(CreateChild(name=child.spec.name, incarnation=child.incarnation))

    def on_ready(self, child: ChildActor, pid: int) -> None:
        child.created_at = None
        if child.state is ActorState.STARTING and not child.is_being_replaced:
            self.enter(child, ActorState.RUNNING, child.reason)
            child.pid, child.answered_at = pid, self.now

    # The end of an actor, and its restart

    def on_crashed(self, child: ChildActor, reason: str) -> None:
        was_asked = self.state.is_stopping and child.state is ActorState.STOPPING
        self.forgive_if_stable(child)
        self.enter(child, ActorState.STOPPING if was_asked else ActorState.CRASHED, reason, EXIT_DEADLINE_S)
        child.owes_answer = False

    def on_ended(self, name: str) -> None:
        children = self.state.children
        others = () if children[name].carrier else children.values()
        carried = [each for each in others if each.carrier == name and each.state not in STATES_WITHOUT_PROCESS]
        # The carrier comes first, so that its next incarnation takes the others at once.
        self.follow_end(name, with_carrier=False)
        for each in carried:
            self.follow_end(each.spec.name, with_carrier=True)

    def follow_end(self, name: str, *, with_carrier: bool) -> None:
        state = self.state
        if state.has_given_up:
            return
        child = draft(state.children[name])
        child.owes_answer = False
        stops_with_cluster = state.is_stopping and child.state is ActorState.STOPPING and not child.is_being_replaced
        was_asked = stops_with_cluster or child.is_removed
        if was_asked and 0 < child.stop_attempts < child.spec.max_stop_attempts:
            self.create_to_stop(child)
            self.store(child)
        elif state.is_stopping:
            self.end_during_stop(child, was_asked=was_asked)
            self.store(child)
            self.stop_next_rank()
        elif child.is_removed:
            state.children = state.children.remove_entry(name)
        else:
            self.restart(child, with_carrier=with_carrier)
            if not self.state.has_given_up:
                self.store(child)

    def restart(self, child: ChildActor, *, with_carrier: bool) -> None:
        if child.is_being_replaced:
            child.stop_attempts = 0
            self.create(child, child.reason)
        elif with_carrier and child.state is not ActorState.CRASHED:
            self.create(child, CARRIER_ENDED_REASON)
        elif child.spec.restart_rule is None:
            self.restart_or_give_up(child, _explain_end(child))
        else:
            self.restart_by_rule(child, child.spec.restart_rule, _explain_end(child))

    def restart_or_give_up(self, child: ChildActor, reason: str) -> None:
        state, intensity = self.state, self.state.intensity
        state.restart_times = (*intensity.recent(state.restart_times, self.now), self.now)
        if (count := len(state.restart_times)) > intensity.limit:
            excess = f"{count} restarts of actors within {intensity.period_s:g} s (limit {intensity.limit})"
            state.has_given_up = True
            self.effects.append(GiveUp(reason=f"{child.spec.name}: {reason}; {excess}"))
        else:
            self.back_off(child, reason)

    def restart_by_rule(self, child: ChildActor, rule: RestartRule, reason: str) -> None:
        if rule.restart is RestartType.TEMPORARY or (rule.restart is RestartType.TRANSIENT and child.has_finished):
            why = reason if child.has_finished else f"{reason}; not started again, as it is temporary"
            self.enter(child, ActorState.DONE, why)
            return
        if (intensity := rule.intensity) is not None:
            child.restart_times = (*intensity.recent(child.restart_times, self.now), self.now)
            if (count := len(child.restart_times)) > intensity.limit:
                excess = f"{count} restarts within {intensity.period_s:g} s (limit {intensity.limit})"
                self.enter(child, ActorState.FAILED, f"{reason}; {excess}")
                return
        self.back_off(child, reason)

    def back_off(self, child: ChildActor, reason: str) -> None:
        """Create the actor again after a delay, which is 0 for its first failure."""
        self.forgive_if_stable(child)
        child.failures += 1
        if not child.has_finished:
            child.crashed_at, child.last_failure = self.now, reason
        if delay_s := self.state.backoff.delay_s(child.failures):
            waiting = f"{reason}; failure {child.failures} in a row, next try after {delay_s:g} s"
            self.enter(child, ActorState.BACKING_OFF, waiting, delay_s)
        else:
            self.create(child, f"{reason}; restarted")

    def forgive_if_stable(self, child: ChildActor) -> None:
        if child.state is ActorState.RUNNING and self.now - child.since >= self.state.backoff.stable_s:
            child.failures = 0

    # Pings and deadlines

    def ping(self, name: str) -> None:
        if _may_be_pinged(known := self.state.children[name]):
            child = draft(known)
            child.owes_answer, child.pinged_at, child.deadline = True, self.now, self.now + PING_ANSWER_DEADLINE_S
            self.store(child)
            self.effects.append(PingChild(name=name))

    def on_answered(self, child: ChildActor) -> None:
        if child.state is ActorState.RUNNING and child.owes_answer:
            child.owes_answer, child.answered_at = False, self.now
            child.deadline = child.extension = None

    def on_deadline(self, event: ActorDeadlinePassed) -> None:
        if self.state.has_given_up:
            return
        late = []
        for child in map(draft, _list_overdue(self.state, self.now)):
            if child.state is ActorState.BACKING_OFF:
                self.create(child, f"{child.reason}; restarted")
                self.store(child)
            elif child.state is ActorState.STOPPING and child.spec.name in event.awaiting_callers:
                child.deadline = self.now + child.spec.stop_deadline_s
                late.append(child)
            else:
                self.kill_unless_busy(child, event)
                late.append(child)
        self.store(*late)

    def kill_unless_busy(self, child: ChildActor, event: ActorDeadlinePassed) -> None:
        name, activity = child.spec.name, event.activities.get(child.spec.name)
        child.deadline = self.now + EXIT_DEADLINE_S
        if _is_stuck_after_kill(child, activity):
            self.effects.append(AbandonChild(name=name, incarnation=child.incarnation))
            return
        if _may_be_busy(child) and _waits_for_carrier(self.state, child):
            # If the carrier hangs, both get another process.
            child.extension = None
            return
        if _may_be_busy(child) and activity is not None:
            members = child.spec.member_count + _count_carrier_members(self.state, child)
            child.extension = extend_deadline(
                child.extension, activity, members=members, now=self.now, supervisor_busy_s=event.supervisor_busy_s
            )
            if child.extension is not None:
                child.deadline = child.extension.next_check_at
                return
        child.extension, child.is_killed = None, True
        self.effects.append(KillChild(name=name, incarnation=child.incarnation))

    # The stop

    def stop_all(self, event: StopChildren) -> None:
        state = self.state
        if not state.is_stopping:
            state.is_stopping, state.is_stop_forced = True, event.force
            self.cancel_starts(event.actors_with_orphans)
            self.stop_next_rank()
        elif event.force and not state.is_stop_forced:
            state.is_stop_forced = True
            stopping = (each for each in state.children.values() if each.state is ActorState.STOPPING)
            self.effects += (StopChild(name=each.spec.name, force=True) for each in stopping)

    def cancel_starts(self, actors_with_orphans: frozenset[str]) -> None:
        """Of the actors that wait for a start, keep only those with members to stop, and their carriers."""
        children = self.state.children.values()
        pending = [each for each in children if each.state is ActorState.PENDING]
        delayed = [each for each in children if each.state is ActorState.BACKING_OFF]
        queued = (each for each in pending if each.queued)
        needed = {each.spec.name for each in queued if each.is_removed or each.spec.name in actors_with_orphans}
        needed |= {each.spec.name for each in delayed if each.spec.max_stop_attempts > 1}
        needed |= {each.spec.carrier for each in (*pending, *delayed) if each.spec.name in needed}
        cancelled = [draft(each) for each in (*pending, *delayed) if each.spec.name not in needed]
        for child in cancelled:
            child.state, child.queued, child.deadline = ActorState.STOPPED, "", None
        self.store(*cancelled)
        for child in (draft(each) for each in delayed if each.spec.name in needed):
            self.create(child, _explain_cleanup(child))
            self.store(child)

    def stop_next_rank(self) -> None:
        children = self.state.children
        if (rank := children.find_minimum(_get_rank_unless_ended)) is None:
            self.effects.append(ReportAllStopped())
        elif rank == children.find_minimum(_get_rank_unless_asked):
            due = [draft(each) for each in children.select(_may_be_asked_to_stop) if each.spec.stop_rank == rank]
            for child in due:
                self.stop(child, "cluster stop")
            self.store(*due)

    def stop(self, child: ChildActor, reason: str, *, is_removed: bool = False) -> None:
        # An actor that was removed, configured again and removed again counts only once.
        if child.state is not ActorState.STOPPING or not child.stop_attempts:
            child.stop_attempts += 1
        margin_s = MARGIN_PER_MEMBER_S * _count_carrier_members(self.state, child)
        self.enter(child, ActorState.STOPPING, reason, child.spec.stop_deadline_s + margin_s)
        child.extension, child.owes_answer = None, False
        force = self.state.is_stop_forced
        self.effects.append(StopChild(name=child.spec.name, force=force, is_removed=is_removed))

    def on_stopped(self, child: ChildActor) -> None:
        deadline = self.now + EXIT_DEADLINE_S
        if child.state is ActorState.STOPPING:
            child.stop_attempts, child.deadline = 0, deadline
            if not child.is_being_replaced:
                child.reason = "stopped in order"
        elif child.state in {ActorState.STARTING, ActorState.RUNNING} and child.spec.restart_rule is not None:
            child.has_finished, child.reason, child.deadline = True, "it has done its work", deadline

    def end_during_stop(self, child: ChildActor, *, was_asked: bool) -> None:
        has_confirmed = child.state is ActorState.STOPPING and not child.stop_attempts
        has_attempts = child.stop_attempts + 1 < child.spec.max_stop_attempts
        if not (was_asked or has_confirmed) and (has_attempts or _carries_others(self.state, child)):
            # It has ended before its rank was due.
            child.stop_attempts += 1
            self.create(child, _explain_cleanup(child))
        else:
            self.enter(child, ActorState.STOPPED, child.reason)

    def create_to_stop(self, child: ChildActor) -> None:
        """Have a new incarnation stop the members of the last one, which would otherwise outlive the cluster."""
        self.create(child, _explain_cleanup(child))
        # One that waits for its carrier comes here again from `create_queued`.
        if child.state is ActorState.STARTING:
            self.stop(child, "cluster stop", is_removed=child.is_removed)

    # A new configuration

    def reconfigure(self, event: ChildrenReconfigured) -> None:
        state, known = self.state, self.state.children
        if state.is_stopping or state.has_given_up:
            return
        specs = {spec.name: spec for spec in event.specs}
        for name in filterfalse(event.unchanged.__contains__, known):
            if name in specs:
                self.update(specs[name])
            else:
                self.remove(name)
        reason = "added to the configuration"
        added = {name: ChildActor(spec=spec, queued=reason) for name, spec in specs.items() if name not in known}
        state.children = state.children.with_entries(added)

    def update(self, spec: ChildSpec) -> None:
        child = draft(self.state.children[spec.name])
        if child.spec.carrier != spec.carrier and child.state not in STATES_WITHOUT_PROCESS:
            # The next incarnation continues with the state that this one has saved.
            child.is_being_replaced, child.reason = True, "moved to another process"
            self.effects.append(KillChild(name=spec.name, incarnation=child.incarnation))
        if child.is_removed:
            child.is_removed, child.is_being_replaced = False, True
        child.spec = spec
        self.store(child)

    def remove(self, name: str) -> None:
        child = draft(self.state.children[name])
        was_removed, child.is_removed = child.is_removed, True
        may_have_members = child.spec.max_stop_attempts > 1
        if may_have_members and child.state is ActorState.BACKING_OFF:
            self.create_to_stop(child)
        elif may_have_members and child.queued:
            pass  # It stays queued, to stop what its predecessor under an earlier supervisor may have left.
        elif child.state in STATES_WITHOUT_PROCESS:
            self.state.children = self.state.children.remove_entry(name)
            return
        elif not was_removed:
            self.stop(child, "no longer configured", is_removed=True)
        self.store(child)

    def replace(self, name: str, reason: str) -> None:
        known = self.state.children.get(name)
        if self.state.is_stopping or self.state.has_given_up or known is None or known.is_removed or known.queued:
            return
        child = draft(known)
        if child.state in FINAL_STATES:
            child.restart_times, child.failures = (), 0
        if child.state in STATES_WITHOUT_PROCESS:
            self.create(child, reason)
        else:
            child.is_being_replaced = True
            if child.state is ActorState.RUNNING:
                self.stop(child, reason)
            elif child.state is not ActorState.STOPPING:
                # It starts with an outdated first message, and cannot be asked to stop yet.
                child.reason, child.deadline = reason, self.now
                self.effects.append(KillChild(name=name, incarnation=child.incarnation))
        self.store(child)


# Questions about the state


def compute_next_deadline(state: SupervisorState) -> float | None:
    """Return when `ActorDeadlinePassed` is due."""
    earliest = state.children.find_minimum(_get_deadline)
    times = [] if earliest is None else [earliest]
    if any(not child.spec.carrier for child in _list_queued(state)):
        # Restarts wait for no slot, so more actors than that may be starting. The newest of them count.
        slots = state.max_concurrent_starts
        times += sorted(_list_slot_expiries(state), reverse=True)[slots - 1 : slots]
    return min(times, default=None)


def list_suspects(state: SupervisorState, now: float) -> list[str]:
    """Return the overdue actors whose activity `ActorDeadlinePassed` must bring."""
    return [child.spec.name for child in _list_overdue(state, now) if _may_be_busy(child) or child.is_killed]


def _list_overdue(state: SupervisorState, now: float) -> list[ChildActor]:
    return [each for each in state.children.select(_has_deadline) if each.deadline is not None and each.deadline <= now]


def _list_queued(state: SupervisorState) -> list[ChildActor]:
    """Return the actors to create. During the stop, those are only the next in its order, and their carriers."""
    queued = list(state.children.select(_is_queued))
    if not queued or state.has_given_up:
        return []
    if not state.is_stopping:
        return queued
    rank = state.children.find_minimum(_get_rank_unless_ended)
    carriers = {child.spec.carrier for child in queued if child.spec.stop_rank == rank}
    return [child for child in queued if child.spec.stop_rank == rank or child.spec.name in carriers]


def _list_slot_expiries(state: SupervisorState) -> list[float]:
    return [expiry for _, expiry in state.children.collect(_get_slot_expiry)]


def _lacks_carrier(state: SupervisorState, child: ChildActor) -> bool:
    if not child.spec.carrier:
        return False
    carrier = state.children.get(child.spec.carrier)
    return carrier is None or carrier.state not in {ActorState.STARTING, ActorState.RUNNING}


def _waits_for_carrier(state: SupervisorState, child: ChildActor) -> bool:
    carrier = state.children.get(child.spec.carrier)
    return carrier is not None and (carrier.owes_answer or carrier.state is ActorState.STARTING)


def _count_carrier_members(state: SupervisorState, child: ChildActor) -> int:
    carrier = state.children.get(child.spec.carrier)
    return 0 if carrier is None else carrier.spec.member_count


def _carries_others(state: SupervisorState, child: ChildActor) -> bool:
    return any(child.spec.name in carriers for carriers in state.children.collect(_get_needed_carriers))


def _may_be_pinged(child: ChildActor) -> bool:
    is_working = child.state is ActorState.RUNNING and not child.has_finished
    return child.spec.needs_pings and is_working and not child.owes_answer


def _may_be_busy(child: ChildActor) -> bool:
    """Return whether work excuses a missed deadline. It does not if all that is left to do is to exit."""
    is_starting = child.state is ActorState.STARTING and not child.is_being_replaced and not child.has_finished
    return is_starting or child.owes_answer or child.state is ActorState.STOPPING


def _is_stuck_after_kill(child: ChildActor, activity: ProcessActivity | None) -> bool:
    """Return whether its process still exists, and does not merely wait for a CPU."""
    if not child.is_killed or child.carrier or child.state in STATES_WITHOUT_PROCESS or activity is None:
        return False
    return activity.is_waiting_for_disk or not activity.is_waiting_for_cpu_or_disk


def _explain_end(child: ChildActor) -> str:
    if child.has_finished or child.state is ActorState.CRASHED:
        return child.reason
    return "it did not answer, and was killed" if child.is_killed else "its process ended unexpectedly"


def _explain_cleanup(child: ChildActor) -> str:
    return f"started only to stop the processes that it left: {child.reason}"


# `ChunkedMap` caches its results by function, so these cannot be lambdas.


def _get_deadline(child: ChildActor) -> float | None:
    return child.deadline


def _has_deadline(child: ChildActor) -> bool:
    return child.deadline is not None


def _is_queued(child: ChildActor) -> bool:
    return bool(child.queued)


def _get_slot_expiry(child: ChildActor) -> tuple[str, float] | None:
    if child.state in STATES_WITHOUT_PROCESS or child.carrier or child.created_at is None:
        return None
    return child.spec.name, child.created_at + START_SLOT_TIMEOUT_S


def _get_needed_carriers(child: ChildActor) -> tuple[str, str] | None:
    return None if child.state in FINAL_STATES else (child.carrier, child.spec.carrier)


def _get_rank_unless_ended(child: ChildActor) -> int | None:
    return None if child.state in FINAL_STATES else child.spec.stop_rank


def _may_be_asked_to_stop(child: ChildActor) -> bool:
    # A queued actor is asked right after its creation.
    return child.state not in FINAL_STATES and child.state is not ActorState.STOPPING and not child.queued


def _get_rank_unless_asked(child: ChildActor) -> int | None:
    return child.spec.stop_rank if _may_be_asked_to_stop(child) else None


# Events


@dataclass(frozen=True, slots=True, kw_only=True)
class _Incarnation:
    name: str
    incarnation: int


@dataclass(frozen=True, slots=True)
class StartChildren:
    pass


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildReady(_Incarnation):
    pid: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildCrashed(_Incarnation):
    """It reports an exception, and is about to exit."""

    reason: str


@dataclass(frozen=True, slots=True)
class ChildStopped(_Incarnation):
    """It has stopped on request or has done its work, and is about to exit."""


@dataclass(frozen=True, slots=True)
class ChildAnswered(_Incarnation):
    pass


@dataclass(frozen=True, slots=True)
class ChildEnded(_Incarnation):
    """It is gone, with its process if it had its own. This may come more than once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PingRequested:
    """The actor's heartbeat is overdue, or a status needs its answer."""

    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorDeadlinePassed:
    activities: Mapping[str, ProcessActivity] = field(default_factory=dict)
    """By actor. An overdue one that is missing here is killed."""
    supervisor_busy_s: float = 0.0
    """How long the supervisor's own process has run or waited for a CPU since its start."""
    awaiting_callers: frozenset[str] = frozenset()
    """The overdue actors with a member that may not stop yet, because a caller waits for it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StopChildren:
    force: bool = False
    """Members get no time to end by themselves."""
    actors_with_orphans: frozenset[str] = frozenset()
    """Their predecessors, under an earlier supervisor, may have left members."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildrenReconfigured:
    """An actor that neither field names is removed."""

    specs: tuple[ChildSpec, ...]
    unchanged: Container[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplaceChild:
    """Stop the actor, and create it again with a new first message."""

    name: str
    reason: str


_ChildEvent = ChildReady | ChildCrashed | ChildStopped | ChildAnswered | ChildEnded | PingRequested | ReplaceChild
Event = StartChildren | StopChildren | ChildrenReconfigured | ActorDeadlinePassed | _ChildEvent


# Effects


@dataclass(frozen=True, slots=True)
class CreateChild(_Incarnation):
    """Create it, and send it its first message."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StopChild:
    """Ask the actor to stop its members, and to confirm that."""

    name: str
    force: bool = False
    is_removed: bool = False
    """It is no longer configured, so it also stops the members that would outlive the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PingChild:
    name: str


@dataclass(frozen=True, slots=True)
class KillChild(_Incarnation):
    """The actors below it end, too."""


@dataclass(frozen=True, slots=True)
class AbandonChild(_Incarnation):
    """Treat a killed actor as ended. Its process never runs again, but stays while it waits for a file system."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GiveUp:
    """End the supervisor."""

    reason: str


@dataclass(frozen=True, slots=True)
class ReportAllStopped:
    pass


Effect = CreateChild | StopChild | PingChild | KillChild | AbandonChild | GiveUp | ReportAllStopped
