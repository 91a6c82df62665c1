"""The actors under one supervisor: which of them exist, how they are restarted, and the order in which they stop.

The strategy is one_for_one. The supervisor restarts an actor that ended, at once the first time and after growing
pauses when it keeps ending. So a cause that passes, such as a port that is taken for a while, does not end the tree. If
more actors end within the period than the intensity allows, the supervisor gives up, as in OTP: it terminates, and its
own supervisor decides. An actor with a restart rule of its own does not count there: it may be done or given up while
the other actors go on.

The supervisor creates only a few processes at a time, so that each actor has its full deadline, however many there are.
It kills an actor that misses its deadline only if the actor's process hangs: see `core.tree.hang_detection`.

An actor may be carried by another one, in whose process it runs. It is created as soon as its carrier exists. When the
carrier's process ends, the carried actors are created again in the next one. Only the carrier has failed then, so only
its end counts in the intensity.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from types import MappingProxyType
from typing import assert_never

from quaestor_actors.core.restart import Backoff, Intensity, RestartType
from quaestor_actors.core.tree import hang_detection
from quaestor_actors.core.tree.hang_detection import MissedDeadline, ProcessActivity

READY_DEADLINE_S = 10.0
"""An actor that has not reported Ready by then, and hangs, is killed and replaced."""

START_SLOT_S = 5.0
"""An actor that has not answered by then no longer delays the creation of others."""

EXIT_DEADLINE_S = 1.0
"""An actor that reported its crash or its stop, and still exists after this time, is killed."""

ASK_EVERY_S = 5.0
"""How often the supervisor asks an actor on which others depend whether it works."""

ANSWER_DEADLINE_S = 5.0
"""An actor that has not answered by then, and hangs, is killed and replaced."""

MOVED = "moved to another process"

LOST_PROCESS = "the process that carried it ended; restarted"
"""The reason of an actor that was created again only because its carrier has ended."""


class ActorState(StrEnum):
    """The states in the life of an actor."""

    PENDING = "pending"
    STARTING = "starting"
    RUNNING = "running"
    CRASHED = "crashed"
    BACKING_OFF = "backing_off"
    STOPPING = "stopping"
    STOPPED = "stopped"
    DONE = "done"
    """It has ended by itself, and is not restarted."""
    FAILED = "failed"
    """The supervisor gave it up."""


AT_REST = frozenset({ActorState.STOPPED, ActorState.DONE, ActorState.FAILED})
"""States that an actor does not leave by itself."""

ABSENT = frozenset({ActorState.PENDING, ActorState.BACKING_OFF}) | AT_REST
"""States without a process. News of an actor in one of them is late: its end is known already."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartRule:
    """How the supervisor restarts an actor whose end does not concern the other actors."""

    restart: RestartType = RestartType.PERMANENT
    intensity: Intensity | None = None
    """After more restarts than this the actor is given up; None: there is no limit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildSpec:
    """The specification of one actor."""

    name: str
    stop_rank: int
    """Actors of a lower rank stop first; those of the next rank are asked when all of them have stopped."""
    stop_deadline_s: float
    stop_tries: int = 1
    """How many incarnations are asked to stop, one after the other, if each ends before its processes have stopped."""
    members: int = 0
    """How many processes the actor keeps. The more there are, the longer it may take to start and stop them."""
    restart_rule: RestartRule | None = None
    """None: the actor is always restarted, and each restart counts in the supervisor's intensity."""
    carrier: str = ""
    """The actor in whose process this one runs; empty: it has a process of its own."""
    is_asked: bool = False
    """The supervisor asks the actor now and then whether it works, because nothing else would show that it hangs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Child:
    """The state of one actor. Times are seconds of the caller's monotonic clock."""

    spec: ChildSpec
    state: ActorState = ActorState.PENDING
    creation_reason: str = ""
    """Why the actor is to be created. Set only while a pending actor waits for its turn."""
    incarnation: int = 0
    carrier: str = ""
    """The actor in whose process this incarnation runs. After a change of the specification, the next one may move."""
    pid: int | None = None
    since: float = 0.0
    created_at: float | None = None
    """None once the actor has given its first answer."""
    missed_deadline: MissedDeadline | None = None
    """What its process has done since its deadline passed."""
    reason: str = "not started yet"
    deadline: float | None = None
    failures: int = 0
    """Ends in a row without a stable time between them."""
    unconfirmed_stops: int = 0
    """How many incarnations were asked to stop and have not reported Stopped."""
    removed: bool = False
    """The actor is no longer configured: it is not restarted after its end."""
    replacing: bool = False
    """The actor was asked to end, and the next incarnation follows at once."""
    finished: bool = False
    """The actor has reported, without a request to stop, that its work is done. Its end follows."""
    restarts: tuple[float, ...] = ()
    """Its recent restarts, if it has an intensity of its own."""
    owes_answer: bool = False
    """It was asked whether it works."""
    asked_at: float = 0.0
    answered_at: float = 0.0
    """When it last reported Ready, or answered."""
    is_killed: bool = False
    """It has missed a deadline, and was killed."""

    @property
    def has_lost_process(self) -> bool:
        """Whether it was created again, or waits for that, only because its carrier has ended."""
        return LOST_PROCESS in {self.reason, self.creation_reason}


@dataclass(frozen=True, slots=True, kw_only=True)
class SupervisorState:
    """All actors of a supervisor by name, and their recent restarts."""

    children: Mapping[str, Child]
    intensity: Intensity = field(default_factory=lambda: Intensity(limit=10, period_s=10.0))
    backoff: Backoff = field(default_factory=lambda: Backoff(initial_s=0.2, cap_s=5.0))
    start_slots: int = 8
    """How many processes may start at the same time. The next one is created when one of their actors has answered."""
    restarts: tuple[float, ...] = ()
    stopping: bool = False
    forced: bool = False
    given_up: bool = False


@dataclass(frozen=True, slots=True)
class StartChildren:
    """Create every actor."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildReady:
    """An actor works."""

    name: str
    incarnation: int
    pid: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildCrashed:
    """An actor reports the exception that ends it. Its end follows."""

    name: str
    incarnation: int
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildStopped:
    """An actor reports that it has stopped in order, on request or because its work is done. Its end follows."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildAnswered:
    """An actor answers that it works."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class AnswerWanted:
    """Ask an actor now whether it works, before the regular time."""

    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildEnded:
    """An actor has ended, with its process if it had one of its own. The event may come more than once."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class StopChildren:
    """Stop every actor, in order. With `force` their members get no time to end by themselves."""

    force: bool = False
    with_leftovers: frozenset[str] = frozenset()
    """Actors whose predecessors, under an earlier supervisor, may have left processes.

    They stop these processes, and are created for it if necessary.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildrenReconfigured:
    """The supervisor has these actors from now on. It creates new ones, and stops and removes all others."""

    specs: tuple[ChildSpec, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplaceChild:
    """Stop an actor in order, and create its next incarnation with a new first message."""

    name: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorDeadlinePassed:
    """The deadline of some actor may have passed."""

    activities: Mapping[str, ProcessActivity] = field(default_factory=lambda: MappingProxyType({}))
    """What the processes of the `overdue` actors do. An overdue actor that is missing here is killed."""
    supervisor_awake_s: float = 0.0
    """How long the supervisor's own process has had something to do since its start."""


Event = (
    StartChildren
    | ChildReady
    | ChildCrashed
    | ChildStopped
    | ChildAnswered
    | AnswerWanted
    | ChildEnded
    | StopChildren
    | ChildrenReconfigured
    | ReplaceChild
    | ActorDeadlinePassed
)


@dataclass(frozen=True, slots=True, kw_only=True)
class CreateChild:
    """Create this incarnation of an actor, and send it its first message."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class StopChild:
    """Ask an actor to stop its processes and to report."""

    name: str
    force: bool = False
    removed: bool = False
    """The actor will not be started again: it also ends the processes that would outlive the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AskChild:
    """Ask an actor whether it works."""

    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class KillChild:
    """End the actor now, without its help. The actors below it end with it."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class AbandonChild:
    """Take a killed actor for ended. It never runs again, but the kernel keeps it while it waits for a file system."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class GiveUp:
    """End the supervisor, which cannot keep its actors running. Its own supervisor or guardian decides."""

    reason: str


@dataclass(frozen=True, slots=True)
class ReportAllStopped:
    """Report that every actor has stopped."""


Effect = CreateChild | StopChild | AskChild | KillChild | AbandonChild | GiveUp | ReportAllStopped
Step = tuple[SupervisorState, tuple[Effect, ...]]


def create(
    specs: Iterable[ChildSpec], intensity: Intensity | None = None, *, former: Iterable[ChildSpec] = ()
) -> SupervisorState:
    """Return the state of a supervisor that has not created any actor yet.

    Args:
        specs: the configured actors.
        intensity: how often they may end.
        former: actors that are no longer configured. They are created to stop the processes of their predecessors.
    """
    children = {spec.name: Child(spec=spec, removed=True, reason="no longer configured") for spec in former}
    children |= {spec.name: Child(spec=spec) for spec in specs}
    state = SupervisorState(children=MappingProxyType(children))
    return state if intensity is None else replace(state, intensity=intensity)


def decide(state: SupervisorState, event: Event, now: float) -> Step:
    """Return the state after the event, and the effects in their order."""
    state, effects = _decide(state, event, now)
    state, created = _create_waiting(state, now)
    return state, (*effects, *created)


def _decide(state: SupervisorState, event: Event, now: float) -> Step:  # noqa: C901, PLR0911 - a table
    match event:
        case StartChildren():
            pending = [c for c in state.children.values() if c.state is ActorState.PENDING]
            return _updated(
                state, *(replace(child, creation_reason="started with the cluster") for child in pending)
            ), ()
        case ChildReady():
            return _ready(state, event, now), ()
        case ChildCrashed():
            return _crashed(state, event, now), ()
        case ChildStopped():
            return _stopped(state, event, now), ()
        case ChildAnswered():
            return _answered(state, event, now), ()
        case AnswerWanted():
            return _ask(state, state.children[event.name], now)
        case ChildEnded():
            return _ended(state, event, now)
        case StopChildren():
            return _stop(state, event, now)
        case ChildrenReconfigured():
            return _reconfigured(state, event, now)
        case ReplaceChild():
            return _replace_child(state, event, now)
        case ActorDeadlinePassed():
            return _check_deadlines(state, event, now)
        case _:
            assert_never(event)


def next_deadline(state: SupervisorState) -> float | None:
    """Return when `ActorDeadlinePassed` is due; None if no actor has a deadline."""
    times = [child.deadline for child in state.children.values() if child.deadline is not None]
    if any(not child.spec.carrier for child in _awaiting_creation(state)):
        # A slot is free as soon as fewer than `start_slots` actors are starting, so the newest of them count.
        times += sorted(_start_slot_ends(state), reverse=True)[state.start_slots - 1 : state.start_slots]
    return min(times, default=None)


def overdue(state: SupervisorState, now: float) -> list[str]:
    """Return the actors that will be killed, or abandoned, unless their processes are working."""
    late = (child for child in state.children.values() if _is_overdue(child, now))
    return [child.spec.name for child in late if _may_be_slow(child) or child.is_killed]


def _may_be_slow(child: Child) -> bool:
    """Return whether an actor gets more time while its process works. An actor that is to end anyway does not."""
    is_starting = child.state is ActorState.STARTING and not child.replacing and not child.finished
    return is_starting or child.owes_answer or child.state is ActorState.STOPPING


def _is_overdue(child: Child, now: float) -> bool:
    return child.deadline is not None and child.deadline <= now


def _updated(state: SupervisorState, *changed: Child) -> SupervisorState:
    children = dict(state.children)
    children.update({child.spec.name: child for child in changed})
    return replace(state, children=MappingProxyType(children))


def _start_slot_ends(state: SupervisorState) -> list[float]:
    """Return, for each actor that has not answered yet, until when it takes a start slot."""
    present = (child for child in state.children.values() if child.state not in ABSENT and not child.carrier)
    return [child.created_at + START_SLOT_S for child in present if child.created_at is not None]


def _awaiting_creation(state: SupervisorState) -> list[Child]:
    """Return the actors that wait for their creation.

    While the supervisor stops, these are only the actors of the rank that stops now, and the carriers that they need.
    """
    waiting = [child for child in state.children.values() if child.creation_reason]
    if not waiting or state.given_up:
        return []
    if not state.stopping:
        return waiting
    rank = min(child.spec.stop_rank for child in state.children.values() if child.state not in AT_REST)
    due = [child for child in waiting if child.spec.stop_rank == rank]
    carriers = {child.spec.carrier for child in due}
    return [child for child in waiting if child.spec.stop_rank == rank or child.spec.name in carriers]


def _create_waiting(state: SupervisorState, now: float) -> Step:
    """Create waiting actors, as far as there are free start slots, or carriers for them."""
    waiting = _awaiting_creation(state)
    if not waiting:
        return state, ()
    taken = sum(end > now for end in _start_slot_ends(state))
    effects: list[Effect] = []
    alone = [child for child in waiting if not child.spec.carrier]
    carried = [child for child in waiting if child.spec.carrier]
    for child in (*alone[: max(0, state.start_slots - taken)], *carried):
        if not _has_place(state, child):
            continue
        if (state.stopping or child.removed) and not _carries(state, child.spec.name):
            state, following = _stop_leftovers(state, child, now)
        else:
            state, following = _create(state, [child], child.creation_reason, now)
        effects.extend(following)
    return state, tuple(effects)


def _has_place(state: SupervisorState, child: Child) -> bool:
    """Return whether an actor can be created now: it gets a process of its own, or its carrier has one."""
    if not child.spec.carrier:
        return True
    carrier = state.children.get(child.spec.carrier)
    return carrier is not None and carrier.state in {ActorState.STARTING, ActorState.RUNNING}


def _is_carrier_in_doubt(state: SupervisorState, child: Child) -> bool:
    """Return whether the carrier of an actor still owes an answer."""
    carrier = state.children.get(child.spec.carrier)
    return carrier is not None and (carrier.owes_answer or carrier.state is ActorState.STARTING)


def _carries(state: SupervisorState, name: str) -> bool:
    """Return whether other actors still need the process of this one."""
    carried = (child for child in state.children.values() if name in {child.carrier, child.spec.carrier})
    return any(child.state not in AT_REST for child in carried)


def _create(state: SupervisorState, children: Iterable[Child], reason: str, now: float) -> Step:
    effects: list[Effect] = []
    for child in children:
        if not _has_place(state, child):
            waiting = replace(
                child, state=ActorState.PENDING, creation_reason=reason, pid=None, since=now, deadline=None
            )
            state = _updated(state, replace(waiting, created_at=None, missed_deadline=None))
            continue
        incarnation = child.incarnation + 1
        started = replace(
            child,
            state=ActorState.STARTING,
            creation_reason="",
            incarnation=incarnation,
            carrier=child.spec.carrier,
            pid=None,
            since=now,
            created_at=now,
            missed_deadline=None,
            reason=reason,
            deadline=now + READY_DEADLINE_S,
            replacing=False,
            finished=False,
            owes_answer=False,
            is_killed=False,
        )
        state = _updated(state, started)
        effects.append(CreateChild(name=child.spec.name, incarnation=incarnation))
    return state, tuple(effects)


def _find(state: SupervisorState, name: str, incarnation: int) -> Child | None:
    child = state.children.get(name)
    return child if child is not None and child.incarnation == incarnation else None


def _ready(state: SupervisorState, event: ChildReady, now: float) -> SupervisorState:
    child = _find(state, event.name, event.incarnation)
    if child is None or child.state in ABSENT:
        return state
    child = replace(child, created_at=None)
    if child.state is not ActorState.STARTING or child.replacing:
        return _updated(state, child)
    ask_at = now + ASK_EVERY_S if child.spec.is_asked else None
    return _updated(
        state, replace(child, state=ActorState.RUNNING, pid=event.pid, since=now, answered_at=now, deadline=ask_at)
    )


def _answered(state: SupervisorState, event: ChildAnswered, now: float) -> SupervisorState:
    child = _find(state, event.name, event.incarnation)
    if child is None or child.state is not ActorState.RUNNING or not child.owes_answer:
        return state
    return _updated(
        state, replace(child, owes_answer=False, missed_deadline=None, answered_at=now, deadline=now + ASK_EVERY_S)
    )


def _may_be_asked(child: Child) -> bool:
    return child.spec.is_asked and child.state is ActorState.RUNNING and not child.finished and not child.owes_answer


def _asked(child: Child, now: float) -> Child:
    return replace(child, owes_answer=True, asked_at=now, deadline=now + ANSWER_DEADLINE_S)


def _ask(state: SupervisorState, child: Child, now: float) -> Step:
    if not _may_be_asked(child):
        return state, ()
    return _updated(state, _asked(child, now)), (AskChild(name=child.spec.name),)


def _crashed(state: SupervisorState, event: ChildCrashed, now: float) -> SupervisorState:
    child = _find(state, event.name, event.incarnation)
    if child is None or child.state in ABSENT:
        return state
    was_asked = state.stopping and child.state is ActorState.STOPPING
    new_state = ActorState.STOPPING if was_asked else ActorState.CRASHED
    failures = 0 if _is_stable(state, child, now) else child.failures
    deadline = now + EXIT_DEADLINE_S
    crashed = replace(child, state=new_state, reason=event.reason, since=now, deadline=deadline, failures=failures)
    return _updated(state, replace(crashed, owes_answer=False))


def _is_stable(state: SupervisorState, child: Child, now: float) -> bool:
    return child.state is ActorState.RUNNING and now - child.since >= state.backoff.stable_s


def _stopped(state: SupervisorState, event: ChildStopped, now: float) -> SupervisorState:
    child = _find(state, event.name, event.incarnation)
    if (
        child is not None
        and child.state in {ActorState.STARTING, ActorState.RUNNING}
        and child.spec.restart_rule is not None
    ):
        return _updated(
            state, replace(child, finished=True, reason="it has done its work", deadline=now + EXIT_DEADLINE_S)
        )
    if child is None or child.state is not ActorState.STOPPING:
        return state
    reason = child.reason if child.replacing else "stopped in order"
    return _updated(state, replace(child, reason=reason, unconfirmed_stops=0, deadline=now + EXIT_DEADLINE_S))


def _ended(state: SupervisorState, event: ChildEnded, now: float) -> Step:
    child = _find(state, event.name, event.incarnation)
    if child is None or child.state in ABSENT or state.given_up:
        return state, ()
    carried = [c.spec.name for c in state.children.values() if c.carrier == event.name and c.state not in ABSENT]
    state, effects = _one_ended(state, child, now)
    # Only now: the next carrier may exist already, and takes them at once.
    for name in carried:
        if state.given_up:
            break
        state, following = _one_ended(state, state.children[name], now, has_lost_process=True)
        effects = (*effects, *following)
    return state, effects


def _one_ended(state: SupervisorState, child: Child, now: float, *, has_lost_process: bool = False) -> Step:
    """Decide on an actor that has ended. If it has only lost its process, that is no failure of its own."""
    child = replace(child, owes_answer=False)
    is_stopping = child.state is ActorState.STOPPING
    was_asked = child.removed or (state.stopping and is_stopping and not child.replacing)
    if was_asked and 0 < child.unconfirmed_stops < child.spec.stop_tries:
        return _stop_leftovers(state, child, now)
    has_reported = is_stopping and child.unconfirmed_stops == 0
    may_try_again = child.unconfirmed_stops + 1 < child.spec.stop_tries or _carries(state, child.spec.name)
    if state.stopping and not was_asked and not has_reported and may_try_again:
        # It ended before its turn to stop. A new incarnation must stop its processes.
        state, created = _create(
            state, [replace(child, unconfirmed_stops=child.unconfirmed_stops + 1)], _cleanup_reason(child), now
        )
        state, asked = _next_rank(state, now)
        return state, (*created, *asked)
    if state.stopping:
        ended = replace(child, state=ActorState.STOPPED, pid=None, since=now, deadline=None)
        return _next_rank(_updated(state, ended), now)
    if child.removed:
        return _without(state, child), ()
    if child.replacing:
        return _create(state, [replace(child, unconfirmed_stops=0)], child.reason, now)
    if has_lost_process and child.state is not ActorState.CRASHED:
        return _create(state, [child], LOST_PROCESS, now)
    has_given_reason = child.finished or child.state is ActorState.CRASHED
    how = "it did not answer, and was killed" if child.is_killed else "its process ended unexpectedly"
    reason = child.reason if has_given_reason else how
    if child.spec.restart_rule is not None:
        return _follow_own_rule(state, child, reason, now)
    return _restart(state, child, reason, now)


def _follow_own_rule(state: SupervisorState, child: Child, reason: str, now: float) -> Step:
    rule = child.spec.restart_rule
    assert rule is not None  # noqa: S101 - checked by the caller
    ended = replace(child, state=ActorState.DONE, pid=None, since=now, reason=reason, deadline=None)
    if rule.restart is RestartType.TRANSIENT and child.finished:
        return _updated(state, ended), ()
    if rule.restart is RestartType.TEMPORARY:
        why = reason if child.finished else f"{reason}; not started again, as it is temporary"
        return _updated(state, replace(ended, reason=why)), ()
    if rule.intensity is not None:
        recent = (*rule.intensity.recent(child.restarts, now), now)
        if len(recent) > rule.intensity.limit:
            limit, period_s = rule.intensity.limit, rule.intensity.period_s
            why = f"{reason}; {len(recent)} restarts within {period_s:g} s (limit {limit})"
            return _updated(state, replace(ended, state=ActorState.FAILED, reason=why, restarts=recent)), ()
        child = replace(child, restarts=recent)
    return _restart_or_back_off(state, child, reason, now)


def _restart(state: SupervisorState, child: Child, reason: str, now: float) -> Step:
    recent = (*(at for at in state.restarts if at > now - state.intensity.period_s), now)
    state = replace(state, restarts=recent)
    if len(recent) > state.intensity.limit:
        why = (
            f"{child.spec.name}: {reason}; {len(recent)} restarts of actors within {state.intensity.period_s:g} s "
            f"(limit {state.intensity.limit})"
        )
        return replace(state, given_up=True), (GiveUp(reason=why),)
    return _restart_or_back_off(state, child, reason, now)


def _restart_or_back_off(state: SupervisorState, child: Child, reason: str, now: float) -> Step:
    failures = 1 if _is_stable(state, child, now) else child.failures + 1
    child = replace(child, failures=failures)
    delay_s = state.backoff.delay_s(failures)
    if delay_s == 0.0:
        return _create(state, [child], f"{reason}; restarted", now)
    waiting = f"{reason}; failure {failures} in a row, next try after {delay_s:g} s"
    pause = replace(child, state=ActorState.BACKING_OFF, pid=None, since=now, reason=waiting, deadline=now + delay_s)
    return _updated(state, pause), ()


def _stop(state: SupervisorState, event: StopChildren, now: float) -> Step:
    force = event.force
    if not state.stopping:
        waiting = [c for c in state.children.values() if c.state is ActorState.PENDING]
        pausing = [c for c in state.children.values() if c.state is ActorState.BACKING_OFF]
        needed = {
            c.spec.name for c in waiting if c.creation_reason and (c.spec.name in event.with_leftovers or c.removed)
        }
        needed |= {c.spec.name for c in pausing if _may_have_left_processes(c)}
        needed |= {c.spec.carrier for c in (*waiting, *pausing) if c.spec.name in needed}
        unneeded = [c for c in (*waiting, *pausing) if c.spec.name not in needed]
        ended = [replace(c, state=ActorState.STOPPED, creation_reason="", deadline=None) for c in unneeded]
        state = replace(_updated(state, *ended), stopping=True, forced=force)
        effects: list[Effect] = []
        for child in pausing:
            if child.spec.name in needed:
                state, created = _create(state, [child], _cleanup_reason(child), now)
                effects.extend(created)
        state, following = _next_rank(state, now)
        return state, (*effects, *following)
    if not force or state.forced:
        return state, ()
    asked = [c.spec.name for c in state.children.values() if c.state is ActorState.STOPPING]
    return replace(state, forced=True), tuple(StopChild(name=name, force=True) for name in asked)


def _next_rank(state: SupervisorState, now: float) -> Step:
    left = [c for c in state.children.values() if c.state not in AT_REST]
    if not left:
        return state, (ReportAllStopped(),)
    rank = min(child.spec.stop_rank for child in left)
    # An actor that waits for its creation is asked to stop right after it.
    due = [c for c in left if c.spec.stop_rank == rank and c.state is not ActorState.STOPPING and not c.creation_reason]
    state = _updated(state, *(_stopping(child, "cluster stop", now) for child in due))
    return state, tuple(StopChild(name=c.spec.name, force=state.forced) for c in due)


def _stopping(child: Child, reason: str, now: float) -> Child:
    deadline = now + child.spec.stop_deadline_s
    # An actor that was removed, configured again and removed again counts only once.
    stops = max(child.unconfirmed_stops, 1) if child.state is ActorState.STOPPING else child.unconfirmed_stops + 1
    stopping = replace(
        child, state=ActorState.STOPPING, since=now, reason=reason, deadline=deadline, unconfirmed_stops=stops
    )
    return replace(stopping, missed_deadline=None, owes_answer=False)


def _stop_leftovers(state: SupervisorState, child: Child, now: float) -> Step:
    """Create a new incarnation to stop the processes of the last one: they must not outlive the cluster by accident."""
    state, created = _create(state, [child], _cleanup_reason(child), now)
    if not created:
        # It waits for its carrier, and is then asked at once.
        return state, ()
    state = _updated(state, _stopping(state.children[child.spec.name], "cluster stop", now))
    return state, (*created, StopChild(name=child.spec.name, force=state.forced, removed=child.removed))


def _may_have_left_processes(child: Child) -> bool:
    return child.state is ActorState.BACKING_OFF and child.spec.stop_tries > 1


def _cleanup_reason(child: Child) -> str:
    return f"created to stop what is left: {child.reason}"


def _without(state: SupervisorState, child: Child) -> SupervisorState:
    return replace(state, children=MappingProxyType({n: c for n, c in state.children.items() if n != child.spec.name}))


def _reconfigured(state: SupervisorState, event: ChildrenReconfigured, now: float) -> Step:
    if state.stopping or state.given_up:
        return state, ()
    specs = {spec.name: spec for spec in event.specs}
    effects: list[Effect] = []
    for name, child in state.children.items():
        if name in specs:
            moves = child.spec.carrier != specs[name].carrier and child.state not in ABSENT
            replacing = child.replacing or child.removed or moves
            state = _updated(state, replace(child, spec=specs[name], removed=False, replacing=replacing))
            if moves:
                # Its successor in the other process goes on with what it kept.
                state = _updated(state, replace(state.children[name], reason=MOVED))
                effects.append(KillChild(name=name, incarnation=child.incarnation))
        elif _may_have_left_processes(child):
            state, following = _stop_leftovers(state, replace(child, removed=True), now)
            effects.extend(following)
        elif child.creation_reason and child.spec.stop_tries > 1:
            # Its predecessor, under an earlier supervisor, may have left processes.
            state = _updated(state, replace(child, removed=True))
        elif child.state in ABSENT:
            state = _without(state, child)
        elif not child.removed:
            state = _updated(state, replace(_stopping(child, "no longer configured", now), removed=True))
            effects.append(StopChild(name=name, removed=True))
    added = "added to the configuration"
    new = [Child(spec=spec, creation_reason=added) for name, spec in specs.items() if name not in state.children]
    return _updated(state, *new), tuple(effects)


def _replace_child(state: SupervisorState, event: ReplaceChild, now: float) -> Step:
    child = state.children.get(event.name)
    if child is None or state.stopping or state.given_up or child.removed or child.creation_reason:
        return state, ()
    if child.state in ABSENT:
        fresh = replace(child, restarts=(), failures=0) if child.state in AT_REST else child
        return _create(state, [fresh], event.reason, now)
    if child.state is ActorState.STOPPING:
        return _updated(state, replace(child, replacing=True)), ()
    if child.state is not ActorState.RUNNING:
        # It starts with an outdated first message. It cannot be asked to stop yet, so it is killed.
        ending = replace(child, replacing=True, reason=event.reason, deadline=now)
        return _updated(state, ending), (KillChild(name=event.name, incarnation=child.incarnation),)
    return _updated(state, replace(_stopping(child, event.reason, now), replacing=True)), (StopChild(name=event.name),)


def _cannot_end(child: Child, activity: ProcessActivity | None) -> bool:
    """Return whether the process of a killed actor is still there, and does not even wait for a processor."""
    if not child.is_killed or child.carrier or child.state in ABSENT or activity is None:
        return False
    return activity.is_blocked or not activity.waits


def _check_deadlines(state: SupervisorState, event: ActorDeadlinePassed, now: float) -> Step:
    if state.given_up:
        return state, ()
    effects: list[Effect] = []
    changed: list[Child] = []
    for child in state.children.values():
        if not _is_overdue(child, now):
            continue
        activity = event.activities.get(child.spec.name) if _may_be_slow(child) else None
        if _cannot_end(child, event.activities.get(child.spec.name)):
            changed.append(replace(child, deadline=now + EXIT_DEADLINE_S))
            effects.append(AbandonChild(name=child.spec.name, incarnation=child.incarnation))
        elif _may_be_asked(child):
            changed.append(_asked(child, now))
            effects.append(AskChild(name=child.spec.name))
        elif child.state is ActorState.BACKING_OFF:
            state, created = _create(state, [child], f"{child.reason}; restarted", now)
            effects.extend(created)
        elif _may_be_slow(child) and _is_carrier_in_doubt(state, child):
            # It cannot act before its carrier does. If the carrier hangs, both get another process.
            changed.append(replace(child, missed_deadline=None, deadline=now + EXIT_DEADLINE_S))
        elif activity and (
            missed := hang_detection.judge(
                child.missed_deadline,
                activity,
                members=child.spec.members,
                now=now,
                supervisor_awake_s=event.supervisor_awake_s,
            )
        ):
            changed.append(replace(child, missed_deadline=missed, deadline=missed.judge_again_at))
        else:
            changed.append(replace(child, missed_deadline=None, is_killed=True, deadline=now + EXIT_DEADLINE_S))
            effects.append(KillChild(name=child.spec.name, incarnation=child.incarnation))
    return _updated(state, *changed), tuple(effects)
