"""Decides when a supervisor creates, restarts, kills and stops its child actors.

The strategy is one_for_one. An actor that has ended is restarted at once the first time, and after growing delays if
it keeps ending. So a temporary cause, such as a port in use, does not end the tree. If there are more restarts than
the intensity allows, the supervisor terminates, as in OTP, and its own supervisor decides. An actor with its own
restart rule does not count towards that limit: it may finish or be given up while the others keep running.

The supervisor creates only a few processes at a time, so that each actor has its full time to start. It kills an actor
that misses its deadline only if the actor's process hangs: see `core.tree.hang_detection`.

An actor may run in the process of another actor, its carrier, and is created as soon as the carrier exists. When the
carrier's process ends, the actor is created again in the carrier's next process. Only the carrier's end counts towards
the intensity then.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from dataclasses import field, replace
from itertools import filterfalse
from types import MappingProxyType
from typing import assert_never

from quaestor_actors.core.chunked_map import ChunkedMap
from quaestor_actors.core.restart import Backoff, Intensity, RestartType
from quaestor_actors.core.states import ActorState
from quaestor_actors.core.tree import hang_detection
from quaestor_actors.core.tree.hang_detection import ActorHangCheckState, ProcessActivity
from quaestor_actors.util.data_classes import dataclass

READY_DEADLINE_S = 10.0
"""The seconds in which a new actor must report `Ready`.

If it has not, and hangs, it is killed and replaced.
"""

START_SLOT_TIMEOUT_S = 5.0
"""The seconds after which a starting actor that has not answered stops delaying the start of others."""

EXIT_DEADLINE_S = 1.0
"""The seconds after which an actor that reported its crash or its stop, but still exists, is killed."""

HEARTBEAT_TIMEOUT_S = 5.0
"""The seconds without a heartbeat after which an actor on which others depend is pinged."""

PING_ANSWER_DEADLINE_S = 5.0
"""The seconds in which an actor must answer a ping.

If it has not, and hangs, it is killed and replaced.
"""

MARGIN_PER_MEMBER_S = 0.02
"""The extra seconds that a carried actor may take to start or stop, for each member of its carrier.

All its actors start and stop together, one after the other. A hung carrier is found by its own heartbeat.
"""

ACTOR_MOVED_REASON = "moved to another process"

CARRIER_ENDED_REASON = "the process in which it ran has ended; restarted"
"""The reason shown for an actor that was restarted only because the process that hosted it has ended."""


FINAL_ACTOR_STATES = frozenset({ActorState.STOPPED, ActorState.DONE, ActorState.FAILED})
"""States that an actor does not leave by itself."""

STATES_WITHOUT_PROCESS = frozenset({ActorState.PENDING, ActorState.BACKING_OFF}) | FINAL_ACTOR_STATES
"""The states in which an actor has no process.

A message about an actor in such a state is late, because the actor's end is already known.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartRule:
    """The restart type and restart limit of an actor whose end does not affect its siblings."""

    restart: RestartType = RestartType.PERMANENT
    intensity: Intensity | None = None
    """The restart limit, above which the actor is given up, or None if there is no limit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildSpec:
    """The settings with which a supervisor starts, restarts and stops one child actor."""

    name: str
    stop_rank: int
    """The actor's place in the stop order.

    The actors of one rank are asked to stop when all lower ranks have stopped.
    """
    stop_deadline_s: float
    max_stop_attempts: int = 1
    """The maximum number of attempts to have the actor stop its processes, each by a new incarnation.

    Another attempt follows if an incarnation ends before its processes have stopped.
    """
    member_count: int = 0
    """The number of processes that the actor supervises. More of them may take longer to start and stop.

    A carrier counts those of all its actors, and each of these gets the time for them.
    """
    restart_rule: RestartRule | None = None
    """The actor's own restart rule, or None if it is always restarted.

    Without a rule, each restart counts in the supervisor's intensity.
    """
    carrier_name: str = ""
    """The name of the actor in whose process this actor runs, or empty if it has a process of its own."""
    needs_pings: bool = False
    """Whether the supervisor watches the actor's heartbeat and pings it, because nothing else shows a hang."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildActor:
    """The state of one actor. Times are seconds of the caller's monotonic clock."""

    spec: ChildSpec
    state: ActorState = ActorState.PENDING
    creation_reason: str = ""
    """The reason for creating the actor while it is queued for creation, or empty if it is not queued."""
    incarnation: int = 0
    carrier_name: str = ""
    """The name of the actor in whose process this actor currently runs, or empty if it has its own.

    After a configuration change, this may differ from `spec.carrier_name`, which applies to the next start.
    """
    pid: int | None = None
    since: float = 0.0
    created_at: float | None = None
    """The time at which the actor was created, or None once it has sent its first answer."""
    missed_deadline: ActorHangCheckState | None = None
    """The observations of the actor's process since it missed its deadline, which tell whether it hangs."""
    state_reason: str = "not started yet"
    deadline: float | None = None
    consecutive_failures: int = 0
    """The number of times that the actor has ended in a row, without running stably in between."""
    crashed_at: float | None = None
    """When the actor last ended unexpectedly and was restarted, because of `last_failure`."""
    last_failure: str = ""
    unconfirmed_stop_count: int = 0
    """The number of times that the actor was asked to stop its processes, but has not confirmed doing so."""
    is_removed_from_config: bool = False
    """Whether the actor is no longer configured, and so is not restarted after its end."""
    is_being_replaced: bool = False
    """Whether the actor was asked to end so that a new incarnation replaces it at once."""
    has_finished: bool = False
    """Whether the actor has reported by itself that its work is done, and is about to exit."""
    restart_times: tuple[float, ...] = ()
    """The times of the actor's recent restarts, if it has an intensity of its own."""
    has_unanswered_ping: bool = False
    """Whether the actor was pinged and has not answered yet."""
    pinged_at: float = 0.0
    last_response_at: float = 0.0
    """The time at which the actor last reported Ready, or answered a ping."""
    is_killed: bool = False
    """Whether the actor has missed a deadline, and was killed."""

    @property
    def was_ended_by_carrier_exit(self) -> bool:
        """Whether the actor's restart, done or pending, is only due to the end of the process that hosted it."""
        return CARRIER_ENDED_REASON in {self.state_reason, self.creation_reason}


@dataclass(frozen=True, slots=True, kw_only=True)
class SupervisorState:
    """All actors of a supervisor by name, and their recent restarts."""

    children: ChunkedMap[ChildActor]
    intensity: Intensity = field(default_factory=lambda: Intensity(limit=10, period_s=10.0))
    backoff: Backoff = field(default_factory=lambda: Backoff(initial_s=0.2, cap_s=5.0))
    max_concurrent_starts: int = 8
    """The maximum number of actor processes that may be starting at once.

    The next process is created when one of their actors has answered.
    """
    restart_times: tuple[float, ...] = ()
    is_stopping: bool = False
    is_stop_forced: bool = False
    has_given_up: bool = False


@dataclass(frozen=True, slots=True)
class StartChildren:
    """A request to the supervisor to create all its child actors."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildReady:
    """An actor reports that it is ready."""

    name: str
    incarnation: int
    pid: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildCrashed:
    """An actor reports an exception, and is about to exit because of it."""

    name: str
    incarnation: int
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildStopped:
    """An actor reports that it has stopped cleanly, and is about to exit.

    It has stopped on request or because its work is done.
    """

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildAnswered:
    """An actor has answered a ping."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class PingRequested:
    """A request to ping an actor, because its heartbeat is overdue or a status needs its answer."""

    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildEnded:
    """An actor has ended, together with its process if it had its own.

    The event may come more than once.
    """

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class StopChildren:
    """A request to the supervisor to stop all its child actors in their stop order.

    With `force`, their members get no time to end by themselves.
    """

    force: bool = False
    actors_with_orphans: frozenset[str] = frozenset()
    """The actors whose earlier incarnations, under a previous supervisor, may have left orphan processes.

    They stop these processes, and are created for it if necessary.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class ChildrenReconfigured:
    """The supervisor's list of child actors has changed to `specs`, and those that are named as unchanged.

    It creates the new actors, and stops and removes those that are no longer listed.
    """

    specs: tuple[ChildSpec, ...]
    unchanged_names: Container[str] = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplaceChild:
    """Stop an actor cleanly, and start a new incarnation of it with up-to-date initial settings."""

    name: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorDeadlinePassed:
    """The deadline of some actor may have passed."""

    activities: Mapping[str, ProcessActivity] = field(default_factory=lambda: MappingProxyType({}))
    """The activity of each overdue actor's process, by actor name.

    An overdue actor that is missing here is killed.
    """
    supervisor_busy_time_s: float = 0.0
    """The seconds for which the supervisor's own process has run or waited for a CPU since its start."""


Event = (
    StartChildren
    | ChildReady
    | ChildCrashed
    | ChildStopped
    | ChildAnswered
    | PingRequested
    | ChildEnded
    | StopChildren
    | ChildrenReconfigured
    | ReplaceChild
    | ActorDeadlinePassed
)


@dataclass(frozen=True, slots=True, kw_only=True)
class CreateChild:
    """Create an incarnation of an actor, and send it its initial message."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class StopChild:
    """Ask an actor to stop its processes, and to report when they have stopped."""

    name: str
    force: bool = False
    is_removed_from_config: bool = False
    """Whether the actor was removed from the configuration, and so will not be started again.

    Such an actor also stops the processes that are configured to keep running after the cluster stops.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class PingChild:
    """Ping an actor to check that it still responds."""

    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class KillChild:
    """Kill an actor at once, together with the actors below it."""

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TreatKilledChildAsEnded:
    """Treat a killed actor as ended although its process still exists.

    The process never runs again, but stays while it waits for a file system.
    """

    name: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class GiveUpSupervision:
    """End the supervisor, because it cannot keep its actors running.

    Its own supervisor or the launcher decides what follows.
    """

    reason: str


@dataclass(frozen=True, slots=True)
class ReportAllStopped:
    """Report that every actor has stopped."""


Effect = (
    CreateChild | StopChild | PingChild | KillChild | TreatKilledChildAsEnded | GiveUpSupervision | ReportAllStopped
)
SupervisorStateAndEffects = tuple[SupervisorState, tuple[Effect, ...]]


def create_supervisor_state(
    specs: Iterable[ChildSpec], intensity: Intensity | None = None, *, removed_specs: Iterable[ChildSpec] = ()
) -> SupervisorState:
    """Return the state of a supervisor that has not created any actor yet.

    Args:
        specs: the configured actors.
        intensity: how often they may end.
        removed_specs: actors that are no longer configured. They are created to stop the processes of their
            predecessors.
    """
    children = {
        spec.name: ChildActor(spec=spec, is_removed_from_config=True, state_reason="no longer configured")
        for spec in removed_specs
    }
    children |= {spec.name: ChildActor(spec=spec) for spec in specs}
    state = SupervisorState(children=ChunkedMap(children))
    return state if intensity is None else replace(state, intensity=intensity)


def decide(state: SupervisorState, event: Event, now: float) -> SupervisorStateAndEffects:
    """Apply one event to the supervisor, and return the new state and the effects to perform, in order."""
    transition = _Transition(state, now)
    transition.handle_event(event)
    transition.create_waiting_children()
    return transition.state, tuple(transition.effects)


def compute_next_deadline(state: SupervisorState) -> float | None:
    """Return the time at which `ActorDeadlinePassed` is due, or None if no actor has a deadline."""
    earliest = state.children.find_minimum(_get_deadline)
    times = [] if earliest is None else [earliest]
    if any(not child.spec.carrier_name for child in _list_children_awaiting_creation(state)):
        # A slot is free as soon as fewer than `max_concurrent_starts` actors are starting, so the newest of them count.
        times += sorted(_list_start_slot_expiries(state), reverse=True)[
            state.max_concurrent_starts - 1 : state.max_concurrent_starts
        ]
    return min(times, default=None)


def list_overdue_children(state: SupervisorState, now: float) -> list[str]:
    """Return the actors that have missed a deadline, and whose processes must be checked for activity.

    They will be killed, or abandoned, unless their processes are working.
    """
    late = _select_overdue_children(state, now)
    return [child.spec.name for child in late if _may_extend_deadline_while_busy(child) or child.is_killed]


def _may_extend_deadline_while_busy(child: ChildActor) -> bool:
    """Return whether an overdue actor gets more time for as long as its process is busy.

    This holds while it starts, stops or owes the answer to a ping, but not if it is only expected to exit.
    """
    is_starting = child.state is ActorState.STARTING and not child.is_being_replaced and not child.has_finished
    return is_starting or child.has_unanswered_ping or child.state is ActorState.STOPPING


# Queries of all children, whose results `ChunkedMap` caches


def _get_deadline(child: ChildActor) -> float | None:
    return child.deadline


def _has_deadline(child: ChildActor) -> bool:
    return child.deadline is not None


def _is_queued_for_creation(child: ChildActor) -> bool:
    return bool(child.creation_reason)


def _get_start_slot_expiry(child: ChildActor) -> tuple[str, float] | None:
    if child.state in STATES_WITHOUT_PROCESS or child.carrier_name or child.created_at is None:
        return None
    return child.spec.name, child.created_at + START_SLOT_TIMEOUT_S


def _get_needed_carriers(child: ChildActor) -> tuple[str, str] | None:
    return None if child.state in FINAL_ACTOR_STATES else (child.carrier_name, child.spec.carrier_name)


def _get_rank_unless_ended(child: ChildActor) -> int | None:
    return None if child.state in FINAL_ACTOR_STATES else child.spec.stop_rank


def _may_be_asked_to_stop(child: ChildActor) -> bool:
    # An actor that waits for its creation is asked to stop right after it.
    return (
        child.state not in FINAL_ACTOR_STATES and child.state is not ActorState.STOPPING and not child.creation_reason
    )


def _get_rank_unless_asked_to_stop(child: ChildActor) -> int | None:
    return child.spec.stop_rank if _may_be_asked_to_stop(child) else None


def _select_overdue_children(state: SupervisorState, now: float) -> list[ChildActor]:
    return [each for each in state.children.select(_has_deadline) if each.deadline is not None and each.deadline <= now]


def _list_start_slot_expiries(state: SupervisorState) -> list[float]:
    """Return the time until which each starting actor counts against the limit of concurrent starts."""
    return [expiry for _, expiry in state.children.collect(_get_start_slot_expiry)]


def _count_members_of_carrier(state: SupervisorState, child: ChildActor) -> int:
    carrier = state.children.get(child.spec.carrier_name)
    return 0 if carrier is None else carrier.spec.member_count


def _compute_margin_s(state: SupervisorState, child: ChildActor) -> float:
    return MARGIN_PER_MEMBER_S * _count_members_of_carrier(state, child)


def _list_children_awaiting_creation(state: SupervisorState) -> list[ChildActor]:
    """Return the child actors that are queued to be created.

    During a shutdown, actors are created only to stop leftover processes. The result then has only those that are
    next in the stop order, and their carriers.
    """
    waiting = list(state.children.select(_is_queued_for_creation))
    if not waiting or state.has_given_up:
        return []
    if not state.is_stopping:
        return waiting
    rank = state.children.find_minimum(_get_rank_unless_ended)
    due = [child for child in waiting if child.spec.stop_rank == rank]
    carriers = {child.spec.carrier_name for child in due}
    return [child for child in waiting if child.spec.stop_rank == rank or child.spec.name in carriers]


def _can_be_created(state: SupervisorState, child: ChildActor) -> bool:
    """Return whether an actor can be created now, because it needs no carrier or its carrier is running."""
    if not child.spec.carrier_name:
        return True
    carrier = state.children.get(child.spec.carrier_name)
    return carrier is not None and carrier.state in {ActorState.STARTING, ActorState.RUNNING}


def _is_carrier_starting_or_being_pinged(state: SupervisorState, child: ChildActor) -> bool:
    """Return whether the actor that hosts this one is still starting, or has an unanswered ping."""
    carrier = state.children.get(child.spec.carrier_name)
    return carrier is not None and (carrier.has_unanswered_ping or carrier.state is ActorState.STARTING)


def _is_hosting_live_actors(state: SupervisorState, name: str) -> bool:
    """Return whether other actors still need the process of the named actor."""
    return any(name in carriers for carriers in state.children.collect(_get_needed_carriers))


def _may_be_pinged(child: ChildActor) -> bool:
    return (
        child.spec.needs_pings
        and child.state is ActorState.RUNNING
        and not child.has_finished
        and not child.has_unanswered_ping
    )


def _may_have_left_processes(child: ChildActor) -> bool:
    return child.state is ActorState.BACKING_OFF and child.spec.max_stop_attempts > 1


def _explain_end(child: ChildActor) -> str:
    if child.has_finished or child.state is ActorState.CRASHED:
        return child.state_reason
    return "it did not answer, and was killed" if child.is_killed else "its process ended unexpectedly"


def _format_orphan_cleanup_reason(child: ChildActor) -> str:
    return f"started only to stop the processes that it left: {child.state_reason}"


def _is_stuck_after_kill(child: ChildActor, activity: ProcessActivity | None) -> bool:
    """Return whether a killed actor's process still exists, and is not merely waiting for a CPU."""
    if not child.is_killed or child.carrier_name or child.state in STATES_WITHOUT_PROCESS or activity is None:
        return False
    return activity.is_waiting_for_disk or not activity.is_waiting_for_cpu_or_disk


class _Transition:
    """The state of a supervisor while one event is applied to it, and the effects so far."""

    def __init__(self, state: SupervisorState, now: float) -> None:
        self.state = state
        self.effects: list[Effect] = []
        self._now = now

    def _store(self, *changed: ChildActor) -> None:
        children = self.state.children.with_entries({child.spec.name: child for child in changed})
        self.state = replace(self.state, children=children)

    def _remove(self, child: ChildActor) -> None:
        self.state = replace(self.state, children=self.state.children.remove_entry(child.spec.name))

    def handle_event(self, event: Event) -> None:
        match event:
            case StartChildren():
                pending = [c for c in self.state.children.values() if c.state is ActorState.PENDING]
                self._store(*(replace(child, creation_reason="started with the cluster") for child in pending))
            case ChildReady() | ChildCrashed() | ChildStopped() | ChildAnswered() | ChildEnded():
                self._handle_report(event)
            case PingRequested():
                self._ping(self.state.children[event.name])
            case StopChildren():
                self._stop_children(event)
            case ChildrenReconfigured():
                self._on_reconfigured(event)
            case ReplaceChild():
                self._replace_child(event)
            case ActorDeadlinePassed():
                self._check_deadlines(event)
            case _:
                assert_never(event)

    def _handle_report(self, event: ChildReady | ChildCrashed | ChildStopped | ChildAnswered | ChildEnded) -> None:
        """Handle an event about one incarnation of an actor, unless its end is already known."""
        child = self.state.children.get(event.name)
        if child is None or child.incarnation != event.incarnation or child.state in STATES_WITHOUT_PROCESS:
            return
        match event:
            case ChildReady():
                self._on_ready(child, event.pid)
            case ChildCrashed():
                self._on_crashed(child, event.reason)
            case ChildStopped():
                self._on_stopped(child)
            case ChildAnswered():
                self._on_answered(child)
            case ChildEnded():
                self._on_ended(child)
            case _:
                assert_never(event)

    def create_waiting_children(self) -> None:
        """Create as many waiting actors as the limit of concurrent starts and their carriers allow."""
        waiting = _list_children_awaiting_creation(self.state)
        if not waiting:
            return
        taken = sum(end > self._now for end in _list_start_slot_expiries(self.state))
        alone = [child for child in waiting if not child.spec.carrier_name]
        carried = [child for child in waiting if child.spec.carrier_name]
        for child in (*alone[: max(0, self.state.max_concurrent_starts - taken)], *carried):
            if not _can_be_created(self.state, child):
                continue
            must_stop = self.state.is_stopping or child.is_removed_from_config
            if must_stop and not _is_hosting_live_actors(self.state, child.spec.name):
                self._restart_to_stop_its_members(child)
            else:
                self._create(child, child.creation_reason)

    def _create(self, child: ChildActor, reason: str) -> None:
        """Create the next incarnation of an actor, or queue it if its carrier does not run."""
        child = replace(child, pid=None, since=self._now, missed_deadline=None)
        if not _can_be_created(self.state, child):
            self._store(
                replace(child, state=ActorState.PENDING, creation_reason=reason, deadline=None, created_at=None)
            )
            return
        started = replace(
            child,
            state=ActorState.STARTING,
            creation_reason="",
            incarnation=child.incarnation + 1,
            carrier_name=child.spec.carrier_name,
            created_at=self._now,
            state_reason=reason,
            deadline=self._now + READY_DEADLINE_S + _compute_margin_s(self.state, child),
            is_being_replaced=False,
            has_finished=False,
            has_unanswered_ping=False,
            is_killed=False,
        )
        self._store(started)
        self.effects.append(CreateChild(name=child.spec.name, incarnation=started.incarnation))

    def _on_ready(self, child: ChildActor, pid: int) -> None:
        if child.state is ActorState.STARTING and not child.is_being_replaced:
            now = self._now
            child = replace(child, state=ActorState.RUNNING, pid=pid, since=now, last_response_at=now, deadline=None)
        self._store(replace(child, created_at=None))

    def _on_answered(self, child: ChildActor) -> None:
        if child.state is ActorState.RUNNING and child.has_unanswered_ping:
            self._store(
                replace(
                    child, has_unanswered_ping=False, missed_deadline=None, last_response_at=self._now, deadline=None
                )
            )

    def _ping(self, child: ChildActor) -> None:
        if _may_be_pinged(child):
            deadline = self._now + PING_ANSWER_DEADLINE_S
            self._store(replace(child, has_unanswered_ping=True, pinged_at=self._now, deadline=deadline))
            self.effects.append(PingChild(name=child.spec.name))

    def _on_crashed(self, child: ChildActor, reason: str) -> None:
        was_asked = self.state.is_stopping and child.state is ActorState.STOPPING
        crashed = replace(
            child,
            state=ActorState.STOPPING if was_asked else ActorState.CRASHED,
            state_reason=reason,
            since=self._now,
            deadline=self._now + EXIT_DEADLINE_S,
            consecutive_failures=self._count_earlier_failures(child),
            has_unanswered_ping=False,
        )
        self._store(crashed)

    def _count_earlier_failures(self, child: ChildActor) -> int:
        """Return an actor's failures in a row, which are none if it has run stably since."""
        is_stable = child.state is ActorState.RUNNING and self._now - child.since >= self.state.backoff.stable_s
        return 0 if is_stable else child.consecutive_failures

    def _on_stopped(self, child: ChildActor) -> None:
        deadline = self._now + EXIT_DEADLINE_S
        if child.state in {ActorState.STARTING, ActorState.RUNNING} and child.spec.restart_rule is not None:
            self._store(replace(child, has_finished=True, state_reason="it has done its work", deadline=deadline))
        elif child.state is ActorState.STOPPING:
            reason = child.state_reason if child.is_being_replaced else "stopped in order"
            self._store(replace(child, state_reason=reason, unconfirmed_stop_count=0, deadline=deadline))

    def _on_ended(self, child: ChildActor) -> None:
        carried = [
            c.spec.name
            for c in (() if child.carrier_name else self.state.children.values())
            if c.carrier_name == child.spec.name and c.state not in STATES_WITHOUT_PROCESS
        ]
        self._decide_after_end(child)
        # Only now: the next carrier may exist already, and takes the carried actors at once.
        for name in carried:
            self._decide_after_end(self.state.children[name], has_lost_process=True)

    def _decide_after_end(self, child: ChildActor, *, has_lost_process: bool = False) -> None:
        """Decide whether an actor that has ended is restarted, replaced or removed.

        If only its carrier's process has ended, that is no failure of its own.
        """
        if self.state.has_given_up:
            return
        state, child = self.state, replace(child, has_unanswered_ping=False)
        is_stopping, stops = child.state is ActorState.STOPPING, child.unconfirmed_stop_count
        was_asked = child.is_removed_from_config or (state.is_stopping and is_stopping and not child.is_being_replaced)
        if was_asked and 0 < stops < child.spec.max_stop_attempts:
            self._restart_to_stop_its_members(child)
            return
        has_reported = is_stopping and stops == 0
        may_try_again = stops + 1 < child.spec.max_stop_attempts or _is_hosting_live_actors(state, child.spec.name)
        if state.is_stopping and not was_asked and not has_reported and may_try_again:
            # It ended before its rank was due to stop. A new incarnation must stop its processes.
            self._create(replace(child, unconfirmed_stop_count=stops + 1), _format_orphan_cleanup_reason(child))
            self._stop_next_rank()
        elif state.is_stopping:
            self._store_ended(child, ActorState.STOPPED, child.state_reason)
            self._stop_next_rank()
        elif child.is_removed_from_config:
            self._remove(child)
        elif child.is_being_replaced:
            self._create(replace(child, unconfirmed_stop_count=0), child.state_reason)
        elif has_lost_process and child.state is not ActorState.CRASHED:
            self._create(child, CARRIER_ENDED_REASON)
        elif child.spec.restart_rule is not None:
            self._apply_restart_rule(child, child.spec.restart_rule, _explain_end(child))
        else:
            self._restart_or_give_up(child, _explain_end(child))

    def _store_ended(self, child: ChildActor, state: ActorState, reason: str, deadline: float | None = None) -> None:
        self._store(replace(child, state=state, pid=None, since=self._now, state_reason=reason, deadline=deadline))

    def _apply_restart_rule(self, child: ChildActor, rule: RestartRule, reason: str) -> None:
        if rule.restart is RestartType.TEMPORARY or (rule.restart is RestartType.TRANSIENT and child.has_finished):
            why = reason if child.has_finished else f"{reason}; not started again, as it is temporary"
            self._store_ended(child, ActorState.DONE, why)
            return
        if (intensity := rule.intensity) is not None:
            recent = (*intensity.recent(child.restart_times, self._now), self._now)
            child = replace(child, restart_times=recent)
            if len(recent) > intensity.limit:
                why = f"{reason}; {len(recent)} restarts within {intensity.period_s:g} s (limit {intensity.limit})"
                self._store_ended(child, ActorState.FAILED, why)
                return
        self._restart_or_back_off(child, reason)

    def _restart_or_give_up(self, child: ChildActor, reason: str) -> None:
        intensity = self.state.intensity
        recent = (*intensity.recent(self.state.restart_times, self._now), self._now)
        self.state = replace(self.state, restart_times=recent, has_given_up=len(recent) > intensity.limit)
        if self.state.has_given_up:
            within = f"{len(recent)} restarts of actors within {intensity.period_s:g} s (limit {intensity.limit})"
            self.effects.append(GiveUpSupervision(reason=f"{child.spec.name}: {reason}; {within}"))
        else:
            self._restart_or_back_off(child, reason)

    def _restart_or_back_off(self, child: ChildActor, reason: str) -> None:
        failures = self._count_earlier_failures(child) + 1
        child = replace(child, consecutive_failures=failures)
        if not child.has_finished:
            child = replace(child, crashed_at=self._now, last_failure=reason)
        if delay_s := self.state.backoff.delay_s(failures):
            waiting = f"{reason}; failure {failures} in a row, next try after {delay_s:g} s"
            self._store_ended(child, ActorState.BACKING_OFF, waiting, self._now + delay_s)
        else:
            self._create(child, f"{reason}; restarted")

    def _stop_children(self, event: StopChildren) -> None:
        children = self.state.children.values()
        if self.state.is_stopping:
            if event.force and not self.state.is_stop_forced:
                self.state = replace(self.state, is_stop_forced=True)
                self.effects += (
                    StopChild(name=c.spec.name, force=True) for c in children if c.state is ActorState.STOPPING
                )
            return
        waiting = [c for c in children if c.state is ActorState.PENDING]
        pausing = [c for c in children if c.state is ActorState.BACKING_OFF]
        needed = {
            c.spec.name
            for c in waiting
            if c.creation_reason and (c.spec.name in event.actors_with_orphans or c.is_removed_from_config)
        }
        needed |= {c.spec.name for c in pausing if _may_have_left_processes(c)}
        needed |= {c.spec.carrier_name for c in (*waiting, *pausing) if c.spec.name in needed}
        unneeded = [c for c in (*waiting, *pausing) if c.spec.name not in needed]
        self._store(*(replace(c, state=ActorState.STOPPED, creation_reason="", deadline=None) for c in unneeded))
        self.state = replace(self.state, is_stopping=True, is_stop_forced=event.force)
        for child in pausing:
            if child.spec.name in needed:
                self._create(child, _format_orphan_cleanup_reason(child))
        self._stop_next_rank()

    def _stop_next_rank(self) -> None:
        children = self.state.children
        if (rank := children.find_minimum(_get_rank_unless_ended)) is None:
            self.effects.append(ReportAllStopped())
        elif rank == children.find_minimum(_get_rank_unless_asked_to_stop):
            due = [child for child in children.select(_may_be_asked_to_stop) if child.spec.stop_rank == rank]
            self._store(*(self._mark_stopping(child, "cluster stop") for child in due))
            self.effects += (StopChild(name=child.spec.name, force=self.state.is_stop_forced) for child in due)

    def _mark_stopping(self, child: ChildActor, reason: str) -> ChildActor:
        stops = child.unconfirmed_stop_count
        return replace(
            child,
            state=ActorState.STOPPING,
            since=self._now,
            state_reason=reason,
            deadline=self._now + child.spec.stop_deadline_s + _compute_margin_s(self.state, child),
            # An actor that was removed, configured again and removed again counts only once.
            unconfirmed_stop_count=max(stops, 1) if child.state is ActorState.STOPPING else stops + 1,
            missed_deadline=None,
            has_unanswered_ping=False,
        )

    def _restart_to_stop_its_members(self, child: ChildActor) -> None:
        """Start a new incarnation of an actor only to stop the processes that the previous one left.

        Otherwise they would outlive the cluster by accident.
        """
        self._create(child, _format_orphan_cleanup_reason(child))
        name, force = child.spec.name, self.state.is_stop_forced
        # One that waits for its carrier is asked as soon as it is created.
        if (created := self.state.children[name]).state is ActorState.STARTING:
            self._store(self._mark_stopping(created, "cluster stop"))
            self.effects.append(StopChild(name=name, force=force, is_removed_from_config=child.is_removed_from_config))

    def _on_reconfigured(self, event: ChildrenReconfigured) -> None:
        if self.state.is_stopping or self.state.has_given_up:
            return
        specs = {spec.name: spec for spec in event.specs}
        known = self.state.children
        for name in filterfalse(event.unchanged_names.__contains__, known):
            child = known[name]
            if name in specs:
                moves = (
                    child.spec.carrier_name != specs[name].carrier_name and child.state not in STATES_WITHOUT_PROCESS
                )
                replacing = child.is_being_replaced or child.is_removed_from_config or moves
                if moves:
                    # Its successor in the other process continues with the state that it saved.
                    child = replace(child, state_reason=ACTOR_MOVED_REASON)
                    self.effects.append(KillChild(name=name, incarnation=child.incarnation))
                self._store(replace(child, spec=specs[name], is_removed_from_config=False, is_being_replaced=replacing))
            elif _may_have_left_processes(child):
                self._restart_to_stop_its_members(replace(child, is_removed_from_config=True))
            elif child.creation_reason and child.spec.max_stop_attempts > 1:
                # Its predecessor, under an earlier supervisor, may have left processes.
                self._store(replace(child, is_removed_from_config=True))
            elif child.state in STATES_WITHOUT_PROCESS:
                self._remove(child)
            elif not child.is_removed_from_config:
                self._store(replace(self._mark_stopping(child, "no longer configured"), is_removed_from_config=True))
                self.effects.append(StopChild(name=name, is_removed_from_config=True))
        added = "added to the configuration"
        self._store(
            *(ChildActor(spec=spec, creation_reason=added) for name, spec in specs.items() if name not in known)
        )

    def _replace_child(self, event: ReplaceChild) -> None:
        if self.state.is_stopping or self.state.has_given_up:
            return
        child = self.state.children.get(event.name)
        if child is None or child.is_removed_from_config or child.creation_reason:
            return
        if child.state in FINAL_ACTOR_STATES:
            self._create(replace(child, restart_times=(), consecutive_failures=0), event.reason)
        elif child.state in STATES_WITHOUT_PROCESS:
            self._create(child, event.reason)
        elif child.state is ActorState.STOPPING:
            self._store(replace(child, is_being_replaced=True))
        elif child.state is ActorState.RUNNING:
            self._store(replace(self._mark_stopping(child, event.reason), is_being_replaced=True))
            self.effects.append(StopChild(name=event.name))
        else:
            # It starts with an outdated first message. It cannot be asked to stop yet, so it is killed.
            self._store(replace(child, is_being_replaced=True, state_reason=event.reason, deadline=self._now))
            self.effects.append(KillChild(name=event.name, incarnation=child.incarnation))

    def _check_deadlines(self, event: ActorDeadlinePassed) -> None:
        if self.state.has_given_up:
            return
        changed: list[ChildActor] = []
        soon = self._now + EXIT_DEADLINE_S
        for child in _select_overdue_children(self.state, self._now):
            activity = event.activities.get(child.spec.name) if _may_extend_deadline_while_busy(child) else None
            if _is_stuck_after_kill(child, event.activities.get(child.spec.name)):
                changed.append(replace(child, deadline=soon))
                self.effects.append(TreatKilledChildAsEnded(name=child.spec.name, incarnation=child.incarnation))
            elif child.state is ActorState.BACKING_OFF:
                self._create(child, f"{child.state_reason}; restarted")
            elif _may_extend_deadline_while_busy(child) and _is_carrier_starting_or_being_pinged(self.state, child):
                # It cannot act before its carrier does. If the carrier hangs, both get another process.
                changed.append(replace(child, missed_deadline=None, deadline=soon))
            elif activity and (
                missed := hang_detection.extend_deadline_unless_hung(
                    child.missed_deadline,
                    activity,
                    members=child.spec.member_count + _count_members_of_carrier(self.state, child),
                    now=self._now,
                    supervisor_awake_s=event.supervisor_busy_time_s,
                )
            ):
                changed.append(replace(child, missed_deadline=missed, deadline=missed.next_check_at))
            else:
                changed.append(replace(child, missed_deadline=None, is_killed=True, deadline=soon))
                self.effects.append(KillChild(name=child.spec.name, incarnation=child.incarnation))
        self._store(*changed)
