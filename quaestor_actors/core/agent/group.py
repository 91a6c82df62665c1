"""The state machine of an agent, which decides when its members start, restart and are given up.

    waiting -> running -> stopping
                 |  ^
                 |  +---- started by hand, with a new configuration, or when its dependencies are back
                 +--> gave_up      too many restarts, or the failure of a member that the others need
                 +--> done         its members have done their work (auto shutdown)

`core.member.lifecycle` handles each single member. This module decides how one member's exit affects the others.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace
from types import MappingProxyType
from typing import assert_never

from quaestor_actors.core.agent import failing_calls, offers, one_off, ports, rolling, successors, trial
from quaestor_actors.core.agent.failing_calls import CallMonitorState
from quaestor_actors.core.agent.launch import JOB_FINGERPRINT_PREFIX
from quaestor_actors.core.agent.member_map import (
    MemberMap,
    MemberPredicate,
    get_deadline,
    index_members,
    is_starting,
    is_waiting_to_start,
)
from quaestor_actors.core.agent.rolling import Rollout
from quaestor_actors.core.agent.state import (
    AgentRestartRequested,
    AgentSpecChanged,
    AgentStartRequested,
    AgentState,
    AgentStopRequested,
    CallCountsReceived,
    DeadlineCheckDue,
    Dependencies,
    Event,
    JobRunDue,
    MemberEventReported,
    MemberStartsAllowed,
    MemberStartsBlocked,
    MovedMemberState,
    OfferAnswersReceived,
    RestartMember,
    RollingRestartRequested,
)
from quaestor_actors.core.agent.successors import SuccessorOutcome
from quaestor_actors.core.agent.trial import Trial
from quaestor_actors.core.member import lifecycle
from quaestor_actors.core.member.state import (
    HEALTH_CHECKED_STATES,
    HEALTHY_STATES,
    LIVE_STATES,
    TERMINAL_STATES,
    DeadlinePassed,
    DependantFailed,
    DrainRequested,
    Effect,
    FailedRunAwaited,
    MemberEndedWithoutRestart,
    MemberEvent,
    MemberFailedAndWillRestart,
    MemberGaveUp,
    MemberNoticeToAgent,
    MemberRules,
    PortHeldByMember,
    ProcessBecameIdle,
    PromoteSuccessor,
    RegisterMember,
    ReplaceRequested,
    RetryRequested,
    RulesChanged,
    SpawnFailed,
    StartAdmitted,
    StartDeferred,
    StartProbe,
    StartRequested,
    StopRequested,
    SupervisedMember,
    UndrainRequested,
    WatchForIdleProcess,
    strip_successor_suffix,
    to_successor_id,
)
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.restart import AutoShutdown, Strategy
from quaestor_actors.core.spec import NEVER
from quaestor_actors.core.states import AgentPhase, MemberState

AgentStateAndEffects = tuple[AgentState, tuple[Effect, ...]]
STOPPED_TO_FREE_PORT_OR_DATA_REASON = "another member needs its port, socket, value or data"


def list_member_names(agent_type: str, count: int) -> list[str]:
    """Return the ids of an agent's members: `TYPE/1` ... `TYPE/count`."""
    return [str(MemberName.build(agent_type, number)) for number in range(1, count + 1)]


def apply_agent_events(
    group: AgentState,
    events: Iterable[Event],
    now: float,
    rules: MemberRules,
    draw: float,
    *,
    free_starts: int | None = None,
) -> AgentStateAndEffects:
    """Apply a batch of events to an agent's state, and return the new state and the effects, in order.

    `free_starts`, if given, is the most members that may start now. Members that restart after a failure start
    regardless of it.
    """
    decision = _AgentStateTransition(group, now, rules, draw, free_starts)
    for event in events:
        decision.handle_event(event)
    return decision.finish()


def resume_agent_state(
    group: AgentState, alive: Iterable[str], now: float, rules: MemberRules, draw: float
) -> AgentStateAndEffects:
    """Resume an agent's saved state after its supervisor has died, and return the state and effects.

    `alive` names the members whose recorded process still runs.
    """
    decision = _AgentStateTransition(group, now, rules, draw)
    living = frozenset(alive)
    for member in group.all_processes:
        is_alive, own_rules = member.member_id in living, decision.choose_rules(member)
        decision.store_member_state_and_effects(
            lifecycle.resume_member(member, is_alive=is_alive, now=now, rules=own_rules, random_draw=draw)
        )
    return decision.finish()


def mark_agent_unsupervised(group: AgentState) -> AgentState:
    """Return the agent's state to save at a clean shutdown, so that the next launch starts afresh."""
    return replace(group, is_supervised=False)


def has_met_dependencies(adopted: AgentState) -> bool:
    """Return whether an adopted member, or one of a killed supervisor, shows that the dependencies were met.

    A member with other settings does not: the configured ones may need a migration first.
    """
    return adopted.phase is not AgentPhase.STOPPING and any(
        (adopted.is_supervised or each.process is not None)
        and (each.completed or each.fingerprint == adopted.configured_fingerprints.get(name))
        for name, each in adopted.members.items()
    )


def find_next_agent_deadline(group: AgentState) -> float | None:
    """Return the time of the earliest deadline of an agent or its members, or None if there is none."""
    times = [
        *(group.settles_at, group.rollout_delay_ends_at, index_members(group.members).find_next_deadline()),
        *(successor.state_deadline for successor in group.successors.values()),
    ]
    return min((at for at in times if at is not None), default=None)


def are_all_members_stopped(group: AgentState) -> bool:
    """Return whether no member of an agent has a process or waits for a restart after a backoff."""
    return not any(group.select_processes(_is_active))


def _is_active(member: SupervisedMember) -> bool:
    return member.state not in TERMINAL_STATES and member.state is not MemberState.PENDING


def _is_waiting_after_failure(member: SupervisedMember) -> bool:
    return is_waiting_to_start(member) and bool(member.consecutive_failures)


def _is_gone(member: SupervisedMember, configured: Mapping[str, str]) -> bool:
    return member.state in TERMINAL_STATES and member.member_id not in configured


def _is_stopped_on_purpose(member: SupervisedMember) -> bool:
    """Return whether a member was stopped by an operator, or has finished its work."""
    return not member.should_run and member.afterwards is MemberState.STOPPED


class _AgentStateTransition:
    """Computes one transition of an agent's state machine, and collects the effects that it causes.

    It changes a draft, which has an attribute for each field of `AgentState` that is not derived from the others.
    """

    def __init__(
        self, group: AgentState, now: float, rules: MemberRules, draw: float, free_starts: int | None = None
    ) -> None:
        self._before = group
        self._members = index_members(group.members)
        self._successors = dict(group.successors)
        self._configured = group.configured_fingerprints
        self._phase = group.phase
        self._reason = group.reason
        self._can_start_members = group.can_start_members
        self._dependencies = group.dependencies
        self._retired_incarnations = group.retired_incarnations
        self._restart_times = group.restart_times
        self._held_members = group.held_members
        self._rollout = group.rollout
        self._trial = group.trial
        self._ports = group.ports
        self._previous_ports = group.previous_ports
        self._offers = group.pending_balancer_offers
        self._error_rate_monitor = group.error_rate_monitor
        self._must_stop_old_processes_first = group.must_stop_old_processes_first
        self._has_completed = group.has_completed
        self._successful_runs = group.successful_runs
        self._fingerprints_without_secrets = group.fingerprints_without_secrets
        self._has_time_limit = group.has_run_blocked_config_change
        self._is_supervised = group.is_supervised

        # What lasts for this transition only
        self._effects: list[Effect] = []
        self._unhandled_member_exit_notices: list[MemberNoticeToAgent] = []
        self._idle_members: set[str] = set()
        self._process_ids_offered_by_balancers: set[str] = set()
        """The ids of the processes that all balancers have just confirmed they offer to clients."""
        self._offer_errors: dict[str, str] = {}
        """The error message for each new process that the balancers have not offered within the time limit."""
        self._successors_awaiting_offer: set[str] = set()
        """The members whose successor is ready, and takes over as soon as the balancers offer it."""
        self._is_job_run_due = False
        self._now = now
        self._rules = rules
        self._draw = draw
        self._free_starts = free_starts

    def _build_state(self) -> AgentState:
        return replace(
            self._before,
            members=self._members,
            successors=MappingProxyType(self._successors),
            configured_fingerprints=self._configured,
            phase=self._phase,
            reason=self._reason,
            can_start_members=self._can_start_members,
            dependencies=self._dependencies,
            retired_incarnations=self._retired_incarnations,
            restart_times=self._restart_times,
            held_members=self._held_members,
            rollout=self._rollout,
            trial=self._trial,
            ports=self._ports,
            previous_ports=self._previous_ports,
            pending_balancer_offers=self._offers,
            error_rate_monitor=self._error_rate_monitor,
            must_stop_old_processes_first=self._must_stop_old_processes_first,
            has_completed=self._has_completed,
            successful_runs=self._successful_runs,
            fingerprints_without_secrets=self._fingerprints_without_secrets,
            has_run_blocked_config_change=self._has_time_limit,
            is_supervised=self._is_supervised,
            settles_at=self._find_settle_time(),
            rollout_delay_ends_at=min(self._list_rollout_delay_ends().values(), default=None),
        )

    def store_member_state_and_effects(
        self, step: tuple[SupervisedMember, tuple[Effect | MemberNoticeToAgent, ...]]
    ) -> None:
        """Store a member's new state from its own state machine, and collect its effects and notices."""
        member, caused = step
        is_own = member.member_id in self._members
        if is_own:
            self._store_member(member)
        else:
            self._successors[strip_successor_suffix(member.member_id)] = member
        for each in caused:
            if not isinstance(each, MemberNoticeToAgent):
                self._effects.append(each)
            elif is_own:
                # The failure of a successor takes nothing away from the agent.
                self._unhandled_member_exit_notices.append(each)

    def _store_member(self, member: SupervisedMember) -> None:
        self._members = self._members.with_member(member)

    def _select_processes(self, predicate: MemberPredicate) -> Iterator[SupervisedMember]:
        return itertools.chain(self._members.select(predicate), list(filter(predicate, self._successors.values())))

    def _find_process(self, name: str) -> SupervisedMember | None:
        return self._members.get(name) or self._successors.get(strip_successor_suffix(name))

    def _dispatch(self, names: Iterable[str], fact: MemberEvent) -> None:
        """Pass an event to the state machine of each named member, and record the results."""
        for name in names:
            if (member := self._find_process(name)) is not None:
                self.store_member_state_and_effects(
                    lifecycle.decide_member(member, fact, self._now, self.choose_rules(member), self._draw)
                )

    def choose_rules(self, member: SupervisedMember) -> MemberRules:
        rules, change = self._rules, self._trial
        if rules.failure_threshold == NEVER and not change.is_proven and change.is_process_running_new_spec(member):
            # Otherwise the change would wait for it without end.
            rules = replace(rules, failure_threshold=1)
        return replace(rules, is_dependency_away=True) if self._dependencies.away else rules

    def _enter_phase(self, phase: AgentPhase, reason: str) -> None:
        self._phase, self._reason = phase, reason

    # Events

    def handle_event(self, event: Event) -> None:  # noqa: C901, PLR0912 - a table
        match event:
            case AgentStartRequested():
                self._start_all_members(event)
            case MemberStartsAllowed():
                self._can_start_members = True
                if self._phase is AgentPhase.WAITING:
                    self._enter_phase(AgentPhase.RUNNING, "")
            case MemberStartsBlocked():
                self._can_start_members = False
                if self._phase in {AgentPhase.RUNNING, AgentPhase.WAITING}:
                    self._enter_phase(AgentPhase.WAITING, event.reason)
            case Dependencies():
                self._update_dependencies(event)
            case RetryRequested():
                self._retry(event)
            case AgentStopRequested():
                self._enter_phase(AgentPhase.STOPPING, event.reason)
                stopped = [member.member_id for member in self._members_and_successors]
                self._dispatch(stopped, StopRequested(reason=event.reason, force=event.force))
            case AgentRestartRequested():
                self._replace_all_members(event)
            case AgentSpecChanged():
                self._apply_new_member_configuration(event)
            case MemberEventReported():
                self._handle_member_event(event)
            case RestartMember():
                if self._prepare_manual_start(event.member_id):
                    self._restart_members([event.member_id], event.reason, by_hand=True)
            case RollingRestartRequested():
                names = tuple(name for name in event.members if self._prepare_manual_start(name))
                count = self._rollout.rolling_restart_count + 1
                self._rollout = Rollout(reason=event.reason, remaining_members=names, rolling_restart_count=count)
                self._must_stop_old_processes_first = False
            case JobRunDue():
                self._is_job_run_due = True
                self._dispatch(list(self._configured), StartRequested(reason=event.reason))
            case OfferAnswersReceived():
                self._handle_is_offered_query_answers(event)
            case CallCountsReceived():
                self._check_error_rates(event)
            case DeadlineCheckDue():
                seconds = (each for each in self._successors.values() if get_deadline(each) <= self._now)
                due = [each.member_id for each in itertools.chain(self._members.select_due(self._now), seconds)]
                self._dispatch(due, DeadlinePassed())
            case _:
                assert_never(event)

    @property
    def _members_and_successors(self) -> tuple[SupervisedMember, ...]:
        return *self._members.values(), *self._successors.values()

    def _start_all_members(self, event: AgentStartRequested) -> None:
        continues = self._is_supervised and self._phase is not AgentPhase.STOPPING
        self._can_start_members = event.can_start_members
        self._is_supervised = True
        if event.is_fresh_launch and continues and self._phase is AgentPhase.DONE:
            return
        if event.is_fresh_launch:
            # A member that was lost with the cluster has not failed, so it does not back off either.
            at_rest = TERMINAL_STATES | {MemberState.BACKING_OFF}
            down = [m for m in self._members.values() if m.state in at_rest or not m.should_run]
            if continues:
                down = [m for m in down if not _is_stopped_on_purpose(m)]
            else:
                self._has_completed = False
                self._dispatch(list(self._members), UndrainRequested(reason="cluster start"))
            names = [m.member_id for m in down if m.member_id in self._configured]
            self._dispatch(names, StartRequested(reason="cluster start"))
            self._restart_times = ()
        if event.is_fresh_launch or self._phase in {AgentPhase.WAITING, AgentPhase.RUNNING}:
            self._set_phase_to_running_or_waiting()

    def _update_dependencies(self, new: Dependencies) -> None:
        old, self._dependencies = self._dependencies, new
        if not set(old.away).issubset(new.away):
            self._retry(RetryRequested(reason="tried again, because a dependency is back"))
        if new.is_suspected and not old.is_suspected:
            self._dispatch(list(self._members), DependantFailed())

    def _retry(self, event: RetryRequested) -> None:
        """Forgive all failures, also of members that were given up: an outage is seen only after it has begun."""
        if self._phase in {AgentPhase.STOPPING, AgentPhase.DONE}:
            return
        self._resume_given_up_or_done_agent()
        self._restart_times = ()
        self._dispatch(list(self._configured), event)

    def _replace_all_members(self, event: AgentRestartRequested) -> None:
        if self._phase is AgentPhase.STOPPING:
            return
        names = [name for name in self._members if name in self._configured]
        self._restart_times = ()
        self._held_members = frozenset(names)
        self._set_phase_to_running_or_waiting()
        self._restart_members(names, event.reason)

    def _restart_members(self, names: Iterable[str], reason: str, *, by_hand: bool = False) -> None:
        """Replace the processes of members, and start members that have none."""
        for name in names:
            live = self._members[name].state in LIVE_STATES
            if live and not self._members[name].should_run:
                self._dispatch([name], StartRequested(reason=reason))
            again = ReplaceRequested(reason=reason, is_by_operator=by_hand) if live else StartRequested(reason=reason)
            self._dispatch([name], again)

    def _apply_new_member_configuration(self, event: AgentSpecChanged) -> None:
        # A job that becomes a service no longer waits for its time.
        jobs = [name for name, before in self._configured.items() if before.startswith(JOB_FINGERPRINT_PREFIX)]
        released = event.members_stopped_for_conflict - self._trial.members_stopped_for_conflict
        if event.change_number == self._trial.change_number:
            self._promote_successors_early(released)
        else:
            self._error_rate_monitor = CallMonitorState()
        self._trial = trial.begin_trial(self._trial, self._members, event.trial, self._now)
        self._ports = event.ports
        self._previous_ports = event.previous_ports
        self._fingerprints_without_secrets = event.fingerprints_without_secrets
        self._must_stop_old_processes_first = False
        has_new = self._set_configured_members(
            self._trial.fingerprints_to_run_now,
            added_reason=event.reason_for_added_members,
            first_reason=event.reason_for_first_members,
            removed_reason=STOPPED_TO_FREE_PORT_OR_DATA_REASON if released else event.reason_for_removed_members,
        )
        self._dispatch(list(self._configured), RulesChanged())
        if self._phase in {AgentPhase.STOPPING, AgentPhase.DONE}:
            return
        if not self._rules.is_job:
            self._dispatch(
                [name for name in jobs if name in self._configured],
                StartRequested(reason=event.reason_for_added_members),
            )
        self._restart_down_members_if_changed(has_new=has_new)
        for name, moved in event.moved_states.items():
            self._restore_moved_state(name, moved)

    def _restore_moved_state(self, name: str, moved: MovedMemberState) -> None:
        """Give a floating member the state that it had on its previous host, unless it has been started here."""
        member, fingerprint = self._members.get(name), self._configured.get(name)
        if member is None or fingerprint is None or member.incarnation != member.last_incarnation_before_removal:
            return
        if moved.drained:
            self._dispatch([name], DrainRequested(reason=moved.drained))
        if moved.stopped:
            self._dispatch([name], StopRequested(reason=moved.stopped))
            self._store_member(replace(self._members[name], completed=moved.completed, fingerprint=fingerprint))

    def _promote_successors_early(self, names: AbstractSet[str]) -> None:
        """Replace the named members by their healthy successors now, ahead of the normal order.

        Another member needs the port or the data of their old processes. Nothing happens unless the new configuration
        has proven to work.
        """
        change = self._trial
        for name in filter(self._is_successor_for_change, sorted(names) if change.is_proven else ()):
            successor, member = self._successors.get(name), self._members.get(name)
            if (
                successor is not None
                and successor.state in HEALTHY_STATES
                and member
                and member.state in HEALTHY_STATES
            ):
                self._switch_to_successor(name)

    def _set_configured_members(
        self, configured_members: Mapping[str, str], *, added_reason: str, first_reason: str, removed_reason: str
    ) -> bool:
        """Set the configured members, starting added ones and stopping removed ones.

        Return whether any member is new.
        """
        new = {
            name: self._create_member(name, added_reason, first_reason)
            for name in configured_members
            if name not in self._members
        }
        others = {name: member for name, member in self._members.items() if name not in configured_members}
        # A new map also drops the results of the queries about the previous configuration.
        self._members = MemberMap({name: new.get(name) or self._members[name] for name in configured_members} | others)
        self._configured = configured_members
        back = [name for name in configured_members if not self._members[name].configured]
        for name in (*back, *others):
            self._store_member(replace(self._members[name], configured=name in configured_members))
        self._dispatch(others, StopRequested(reason=removed_reason))
        if self._phase is AgentPhase.DONE:
            self._dispatch(new, StopRequested(reason=f"auto shutdown: {self._reason}"))
        elif self._phase is not AgentPhase.STOPPING:
            self._dispatch(back, StartRequested(reason=added_reason))
        return bool(new or back)

    def _create_member(self, name: str, added_reason: str, first_reason: str) -> SupervisedMember:
        previous = self._trial.last_good_fingerprints
        reason = added_reason if self._members or (previous is not None and name not in previous) else first_reason
        last = self._retired_incarnations.get(name, 0)
        return SupervisedMember(
            member_id=name, reason=reason, since=self._now, incarnation=last, last_incarnation_before_removal=last
        )

    def _restart_down_members_if_changed(self, *, has_new: bool) -> None:
        """Start members again that had failed or completed, if their launch settings have since changed."""
        configured = {} if self._rules.is_one_off else self._configured
        changed = [n for n, m in self._members.items() if n in configured and m.process is None and m.fingerprint]
        changed = [name for name in changed if self._members[name].fingerprint != configured[name]]
        if changed or has_new:
            self._resume_given_up_or_done_agent()
        failed = {MemberState.FAILED, MemberState.BACKING_OFF}
        down = (self._members[name] for name in changed)
        retry = [m.member_id for m in down if m.state in failed or m.completed or m.has_failed_without_restart]
        self._dispatch(retry, StartRequested(reason=self._trial.replacement_reason))

    def _handle_member_event(self, event: MemberEventReported) -> None:
        if event.member_id not in self._members:
            name, fact = strip_successor_suffix(event.member_id), event.fact
            # During a change, the plan has released any other member that has the port.
            if isinstance(fact, PortHeldByMember) and (fact.holding_member == name or not self._trial.is_in_progress):
                reason = f"port {fact.port} is in use, and cannot be shared"
                self._fall_back_to_stop_then_start(name, fact.incarnation, reason)
            elif isinstance(fact, SpawnFailed) and fact.must_stop_first:
                self._fall_back_to_stop_then_start(name, fact.incarnation, fact.reason)
            self._dispatch([event.member_id], event.fact)
            return
        if isinstance(event.fact, StartRequested) and not self._prepare_manual_start(event.member_id):
            return
        if (
            isinstance(event.fact, ProcessBecameIdle)
            and event.fact.incarnation == self._members[event.member_id].incarnation
        ):
            self._idle_members.add(event.member_id)
        if isinstance(event.fact, StartDeferred) and event.fact.outdated_holder:
            self._dispatch([event.fact.outdated_holder], ReplaceRequested(reason=self._trial.replacement_reason))
        if isinstance(event.fact, StopRequested):
            self._rollout = rolling.remove_from_rollout(self._rollout, event.member_id)
        self._dispatch([event.member_id], event.fact)

    def _fall_back_to_stop_then_start(self, name: str, incarnation: int, reason: str) -> None:
        """Cancel a successor that needs its member's port or socket, and stop the member first instead."""
        successor = self._successors.get(name)
        if successor is None or successor.incarnation != incarnation:
            return
        if name in self._rollout.restarting_members:
            self._rollout = rolling.requeue_member(self._rollout, name)
        self._must_stop_old_processes_first = True
        self._stop_successor(name, reason)
        self._dispatch([to_successor_id(name)], SpawnFailed(incarnation=incarnation, reason="the member ends first"))

    def _prepare_manual_start(self, name: str) -> bool:
        """Return whether an operator may start a member, and if so resume an agent that has ended."""
        if self._phase is AgentPhase.STOPPING or name not in self._configured:
            return False
        self._resume_given_up_or_done_agent()
        return True

    def _resume_given_up_or_done_agent(self) -> None:
        if self._phase in {AgentPhase.GAVE_UP, AgentPhase.DONE}:
            self._set_phase_to_running_or_waiting()
            self._restart_times = ()

    def _set_phase_to_running_or_waiting(self) -> None:
        self._enter_phase(AgentPhase.RUNNING if self._can_start_members else AgentPhase.WAITING, "")

    # The consequences for the other members

    def finish(self) -> AgentStateAndEffects:
        """Apply the agent-wide rules after the events, start the members that are due, and return the result.

        The rules are the strategy, the intensity, auto shutdown and recycling.
        """
        while self._unhandled_member_exit_notices:
            notices, self._unhandled_member_exit_notices = self._unhandled_member_exit_notices, []
            for notice in self._sort_notices(notices):
                self._handle_member_notice(notice)
        self._allow_sibling_restart_once_stopped()
        self._fail_members_not_offered_in_time()
        if self._rules.is_one_off:
            self._advance_one_off_step()
        else:
            self._advance_configuration_trial()
        self._remove_ended_successors()
        self._advance_rolling_restart()
        if self._phase is AgentPhase.RUNNING:
            self._advance_rolling_replacement()
            self._cancel_unscheduled_job_start()
            self._start_pending_members()
        gone = [each.member_id for each in self._members.select_by_configuration(_is_gone, self._configured)]
        self._retire_incarnations(gone)
        for name in gone:
            self._members = index_members(self._members.remove_entry(name))
        self._choose_processes_to_ask_balancers_about()
        return self._build_state(), tuple(self._effects)

    def _sort_notices(self, notices: list[MemberNoticeToAgent]) -> list[MemberNoticeToAgent]:
        """Sort ends of the same moment by the specification's order, which decides whose strategy comes first."""
        if len(notices) == 1:
            return notices
        positions = dict(zip(self._members, itertools.count()))
        return sorted(notices, key=lambda each: positions[each.member_id])

    def _list_rollout_delay_ends(self) -> dict[str, float]:
        return rolling.list_rollout_delay_ends(self._members, self._now, self._rules.rollout_delay_s)

    def _remove_ended_successors(self) -> None:
        """Remove the successors and replaced processes that have ended, so that new successors can start."""
        ended = [
            name for name, other in self._successors.items() if not other.should_run and other.state in TERMINAL_STATES
        ]
        # The next process of the member must have a number that no other process had.
        self._retire_incarnations(ended)
        for name in ended:
            del self._successors[name]

    def _retire_incarnations(self, names: list[str]) -> None:
        if names:
            highest = {name: self._find_highest_incarnation(name) for name in names}
            self._retired_incarnations = MappingProxyType({**self._retired_incarnations, **highest})

    def _handle_member_notice(self, notice: MemberNoticeToAgent) -> None:
        if self._phase not in {AgentPhase.RUNNING, AgentPhase.WAITING}:
            return
        change, member = self._trial, self._members[notice.member_id]
        if change.is_process_running_new_spec(member) and (
            not isinstance(notice, MemberEndedWithoutRestart) or change.has_member_exited_before_proof(member)
        ):
            self._handle_member_failure_during_trial(notice)
            return
        match notice:
            case MemberFailedAndWillRestart():
                self._handle_restart_due(notice)
            case MemberGaveUp():
                if self._rules.essential or self._rules.strategy is not Strategy.ONE_FOR_ONE:
                    self._give_up(f"{notice.member_id}: {notice.reason}")
            case MemberEndedWithoutRestart():
                self._handle_member_done(notice)
            case _:
                assert_never(notice)

    def _handle_member_failure_during_trial(self, notice: MemberNoticeToAgent) -> None:
        """Handle the failure of a member that runs a new configuration during its trial.

        The restart strategy applies only to members that also run the new configuration. The others still run the last
        good one, and are not restarted.
        """
        if isinstance(notice, MemberFailedAndWillRestart) and notice.member_id not in self._held_members:
            siblings = self._list_siblings_to_restart(notice.member_id)
            tried = [name for name in siblings if self._trial.is_process_running_new_spec(self._members[name])]
            self._restart_with_siblings(notice.member_id, tried)

    def _handle_restart_due(self, notice: MemberFailedAndWillRestart) -> None:
        if notice.member_id in self._held_members:
            # It is part of a common restart that is already under way and already counted.
            return
        intensity = self._rules.intensity
        if intensity is not None and not self._dependencies.away:
            recent = (*intensity.recent(self._restart_times, self._now), self._now)
            self._restart_times = recent
            if len(recent) > intensity.limit:
                within = f"{len(recent)} restarts within {intensity.period_s:g} s (limit {intensity.limit})"
                own = StopRequested(
                    reason=f"{notice.reason}; given up after {within}", state_after_stop=MemberState.FAILED
                )
                self._dispatch([notice.member_id], own)
                self._give_up(f"{notice.member_id}: {notice.reason}; {within}")
                return
        self._restart_with_siblings(notice.member_id, self._list_siblings_to_restart(notice.member_id))

    def _restart_with_siblings(self, name: str, companions: list[str]) -> None:
        if not companions:
            return
        self._held_members = self._held_members.union([name], companions)
        reason = f"restarted with {name} ({self._rules.strategy.value})"
        self._dispatch(reversed(companions), ReplaceRequested(reason=reason))

    def _list_siblings_to_restart(self, name: str) -> list[str]:
        """Return the members that the restart strategy restarts together with the member `name`.

        Members that are stopped or given up are left out.
        """
        siblings = (self._members[other] for other in self._rules.strategy.list_companions(name, self._members))
        # A member that failed by itself is still wanted, so its state counts, too.
        return [each.member_id for each in siblings if each.should_run and each.state not in TERMINAL_STATES]

    def _give_up(self, reason: str) -> None:
        self._enter_phase(AgentPhase.GAVE_UP, reason)
        self._held_members = frozenset()
        # A member that failed by itself, or that an operator stopped, keeps its own reason.
        others = [m.member_id for m in self._members.values() if m.state not in TERMINAL_STATES and m.should_run]
        self._dispatch(others, StopRequested(reason=f"{reason}; agent given up", state_after_stop=MemberState.FAILED))

    def _handle_member_done(self, notice: MemberEndedWithoutRestart) -> None:
        match self._rules.auto_shutdown:
            case AutoShutdown.NEVER:
                return
            case AutoShutdown.ALL_SIGNIFICANT if any(m.state not in TERMINAL_STATES for m in self._members.values()):
                return
            case _:
                self._enter_phase(AgentPhase.DONE, f"{notice.member_id} {notice.reason}")
                self._dispatch(list(self._members), StopRequested(reason=f"auto shutdown: {self._reason}"))

    def _allow_sibling_restart_once_stopped(self) -> None:
        """Allow members that restart together (as in `one_for_all`) to start, once all have finished stopping.

        Members that still run do not block the others. They occur when the previous supervisor died before it had
        recorded their restart, so that they were never told to stop.
        """
        busy = {MemberState.DRAINING, MemberState.STOPPING, MemberState.BACKING_OFF}
        held = [self._members[name] for name in self._held_members if name in self._members]
        if held and not any(member.state in busy for member in held):
            self._held_members = frozenset()

    def _advance_rolling_restart(self) -> None:
        self._rollout = rolling.advance_rollout(self._rollout, self._members, self._offers.members_not_yet_offered)
        if self._rollout.is_active and self._phase not in {AgentPhase.RUNNING, AgentPhase.WAITING}:
            self._rollout = rolling.abort_rollout(self._rollout, self._reason or "the agent stops")

    def _advance_rolling_replacement(self) -> None:
        """Replace the next members that are outdated, due for recycling or in a rolling restart.

        As many are replaced as the limits allow.
        """
        if self._held_members or not self._may_need_replacements():
            return
        self._try_new_health_check_on_one_member()
        goals = self._choose_desired_fingerprints()
        left, by_hand = self._rollout.remaining_members, self._rollout.reason
        # A member without a process serves no clients, so it may start at once.
        down = [name for name in left if self._members[name].state not in HEALTH_CHECKED_STATES]
        rollout = rolling.begin_member_restarts(self._rollout, self._members, down)
        self._dispatch(down, StartRequested(reason=by_hand))
        limit = self._rules.max_unavailable
        max_surge = 0 if self._must_stop_old_processes_first else self._rules.max_surge
        staying = self._trial.new_fingerprints if self._trial.last_good_fingerprints is not None else goals
        choice = rolling.choose_replacements(
            # A member that has been given up, and that the change removes, must not hold up the others.
            {
                name: each
                for name, each in self._members.items()
                if name in staying or each.state not in TERMINAL_STATES
            },
            goals,
            limit,
            self._idle_members,
            dict.fromkeys(rollout.remaining_members, by_hand),
            max_surge=max_surge,
            members_with_successor=frozenset(self._successors),
            unconfirmed_members=self._offers.members_not_yet_offered,
            recent_members=self._list_rollout_delay_ends().keys(),
            outdated_reason=self._trial.replacement_reason,
        )
        begun = {**choice.stop_first_members, **choice.successor_first_members}
        rollout = rolling.begin_member_restarts(
            rollout, self._members, [name for name in rollout.remaining_members if name in begun]
        )
        failed = [n for n, m in self._members.items() if m.state is MemberState.FAILED and n in self._configured]
        if not max_surge:
            rollout = rolling.abort_rollout_if_stuck(rollout, failed, limit)
        self._rollout = rollout
        left_to_change = self._trial.list_pending_members()
        self._assign_new_config_to_members(
            n for n in choice.stop_first_members if n in left_to_change and goals[n] != self._configured.get(n)
        )
        self._pause_rollout_until_members_offered([*down, *choice.stop_first_members])
        for name, reason in choice.stop_first_members.items():
            self._dispatch([name], ReplaceRequested(reason=reason, is_by_operator=reason == by_hand))
        for name, reason in choice.successor_first_members.items():
            self._start_successor(name, reason)
        for name in choice.members_to_recycle_once_idle:
            self._store_member(replace(self._members[name], idle_watched=True))
            self._effects.append(WatchForIdleProcess(member_id=name, incarnation=self._members[name].incarnation))

    def _may_need_replacements(self) -> bool:
        return (
            self._trial.last_good_fingerprints is not None
            or bool(self._rollout.remaining_members)
            or rolling.has_outdated_or_due_members(self._members, self._configured)
        )

    def _choose_desired_fingerprints(self) -> Mapping[str, str]:
        """Return the hash of the launch settings that each member should run with at this moment.

        A member whose process has another hash is outdated. During a trial, this also starts the members that have no
        process with their new settings.
        """
        change = self._trial
        if self._rules.is_one_off:
            return self._exclude_members_from_replacement(self._configured, self._members)
        kept = {name: port for name, port in self._previous_ports.items() if name not in change.switch_time_by_member}
        blocked = (
            ports.find_members_with_occupied_port(self._ports, self._members_and_successors, kept)
            if self._ports
            else frozenset[str]()
        )
        if change.last_good_fingerprints is not None:
            followed = frozenset(
                name
                for name, other in self._successors.items()
                if other.should_run and self._is_successor_for_change(name)
            )
            goals = trial.choose_old_or_new_fingerprints(
                change, self._members, with_successor=followed, blocked_members=blocked
            )
            self._start_members_without_process(goals)
            return goals
        if not blocked:
            return self._configured
        outdated = rolling.list_outdated_members(self._members, self._configured)
        if not self._successors and blocked.issuperset(outdated):
            # Each has the port of the next one.
            self._dispatch(outdated, ReplaceRequested(reason=self._trial.replacement_reason))
        return self._exclude_members_from_replacement(self._configured, blocked)

    def _exclude_members_from_replacement(self, goals: Mapping[str, str], names: Iterable[str]) -> Mapping[str, str]:
        """Return the desired launch hashes `goals`, with the named members set to the hashes that they have now.

        Those members then do not count as outdated, and keep their processes.
        """
        return {**goals, **{name: self._members[name].fingerprint for name in names if name in self._members}}

    def _cancel_unscheduled_job_start(self) -> None:
        """Keep a job's member from starting, unless it is time for one of the job's runs."""
        if self._rules.is_job and not self._is_job_run_due:
            pending = [name for name, member in self._members.items() if member.state is MemberState.PENDING]
            self._dispatch(pending, StopRequested(reason="waits for its time"))

    def _start_pending_members(self) -> None:
        """Start pending members, up to the limit on concurrent starts."""
        limit = self._rules.start_concurrency if self._rules.has_health_check else None
        starting = self._members.count(is_starting) + sum(map(is_starting, self._successors.values()))
        has_failed_members = any(self._select_processes(_is_waiting_after_failure))
        for member in self._select_processes(is_waiting_to_start):
            name = strip_successor_suffix(member.member_id)
            if limit is not None and starting >= limit:
                return
            if name in self._held_members or name not in self._configured:
                continue
            if self._free_starts is not None:
                # Clients miss a member that has failed. All others can wait for a start slot.
                if self._free_starts <= 0 and not has_failed_members:
                    return
                if self._free_starts <= 0 and not member.consecutive_failures:
                    continue
                self._free_starts -= 1
            self._start_pending_member(member)
            starting += 1

    def _start_pending_member(self, member: SupervisedMember) -> None:
        """Start a pending member, with an incarnation number that none of its processes has had."""
        name = strip_successor_suffix(member.member_id)
        if skipped := max(0, self._find_highest_incarnation(name) - member.incarnation):
            # Only processes that took the place of another one count as restarts.
            incarnation, retired = member.incarnation + skipped, member.last_incarnation_before_removal + skipped
            self.store_member_state_and_effects(
                (replace(member, incarnation=incarnation, last_incarnation_before_removal=retired), ())
            )
        fingerprint = self._configured[name] if member.member_id == name else self._find_fingerprint_for_successor(name)
        self._dispatch([member.member_id], StartAdmitted(fingerprint=fingerprint))

    def _find_highest_incarnation(self, name: str) -> int:
        """Return the highest incarnation that any process of a member has had."""
        own = (
            member.incarnation for member in (self._members.get(name), self._successors.get(name)) if member is not None
        )
        return max(*own, self._retired_incarnations.get(name, 0), 0)

    # A changed specification, and the successors beside members

    def _update_configuration_trial(self, new_trial: Trial) -> None:
        if new_trial is (before := self._trial):
            return
        self._trial = new_trial
        if (
            new_trial.last_good_fingerprints is not None
            and new_trial.switch_time_by_member is not before.switch_time_by_member
        ):
            self._set_configured_members(
                new_trial.fingerprints_to_run_now,
                added_reason="added to the configuration",
                first_reason="cluster start",
                removed_reason=new_trial.change_stop_reason or "no longer configured",
            )

    def _find_fingerprint_for_successor(self, name: str) -> str:
        """Return the fingerprint of the launch settings that a member's successor is started with."""
        return self._trial.new_fingerprints[name] if self._is_successor_for_change(name) else self._configured[name]

    def _is_successor_for_change(self, name: str) -> bool:
        """Return whether a member's successor was started to try a changed configuration.

        The result is False for a successor of a rolling restart, which has the same settings as the old process.
        """
        change = self._trial
        return (
            change.is_in_progress
            and name not in self._rollout.restarting_members
            and name in change.list_pending_members()
        )

    def _assign_new_config_to_members(self, names: Iterable[str]) -> None:
        """Make the named members, which are stopping or have no process, use the new configuration next."""
        if names := list(names):
            change = trial.record_switch_to_new_spec(self._trial, names, self._now, is_proven=False)
            up = (
                n
                for n in names
                if self._rules.has_health_check and n in self._members and self._members[n].state in HEALTHY_STATES
            )
            self._update_configuration_trial(
                replace(change, members_serving_before_switch=change.members_serving_before_switch.union(up))
            )
            self._pause_rollout_until_members_offered(names)

    def _start_members_without_process(self, goals: Mapping[str, str]) -> None:
        """Start the new members, and the members without a process, with the new specification."""
        configured = self._configured
        changed = (
            name for name, goal in goals.items() if goal != configured.get(name) and name not in self._successors
        )
        self._start_members_with_new_config(
            [name for name in changed if name not in configured or self._members[name].state not in LIVE_STATES]
        )

    def _start_members_with_new_config(self, names: list[str]) -> None:
        known = [name for name in names if name in self._members]
        self._assign_new_config_to_members(names)
        down = [name for name in known if self._members[name].state not in LIVE_STATES]
        self._dispatch(down, StartRequested(reason=self._trial.replacement_reason))

    def _advance_one_off_step(self) -> None:
        """Advance a one-off step, such as a migration.

        Record whether its runs have succeeded or failed, stop those that exceed their time limit, and start those that
        are due.
        """
        if self._phase is AgentPhase.STOPPING:
            return
        self._judge_one_off_runs()
        self._update_configuration_trial(one_off.apply_step_result_to_trial(self._trial, self._members))
        change, configured = self._trial, self._configured
        if configured and one_off.have_all_members_completed(configured, self._members):
            self._has_completed = True
        self._has_time_limit = one_off.is_run_time_limited(change, self._members, had_time_limit=self._has_time_limit)
        late = [name for name, at in self._list_one_off_step_deadlines().items() if at <= self._now]
        self._dispatch(late, StopRequested(reason=one_off.describe_run_timeout(self._rules.max_run_s)))
        if due := one_off.list_members_due_to_run(change, self._members):
            self._resume_given_up_or_done_agent()
            self._start_members_with_new_config(due)
            return
        for name, fingerprint in configured.items():
            if name in self._members and one_off.has_failed_with_outdated_settings(self._members[name], fingerprint):
                self._resume_given_up_or_done_agent()
                if self._has_completed:
                    self._store_member(one_off.restore_completed_state(self._members[name], self._now))
                else:
                    self._dispatch([name], StartRequested(reason=self._trial.replacement_reason))
        needs = self._dependencies
        awaited = [
            name
            for name, member in self._members.items()
            if name in configured and (needs.is_suspected or (needs.is_awaited and not member.is_excused))
        ]
        self._dispatch(awaited, FailedRunAwaited())

    def _judge_one_off_runs(self) -> None:
        """Remember the runs that have succeeded, and excuse the failures of such runs."""
        if new := one_off.list_successful_runs(self._build_state(), self._rules) - self._successful_runs:
            self._successful_runs |= new
        group = self._build_state()
        for member in group.members.values():
            if (is_excused := one_off.is_failure_excused(member, group)) != member.is_excused:
                self._store_member(replace(member, is_excused=is_excused))

    def _list_one_off_step_deadlines(self) -> dict[str, float]:
        return one_off.list_run_deadlines(self._members, self._rules.max_run_s) if self._has_time_limit else {}

    def _start_successor(self, name: str, reason: str) -> None:
        """Start a successor, which is a new process that replaces a member as soon as it serves."""
        member = self._members[name]
        self._successors[name] = SupervisedMember(
            member_id=to_successor_id(name),
            reason=reason,
            since=self._now,
            incarnation=member.incarnation,
            last_incarnation_before_removal=member.last_incarnation_before_removal,
        )

    def _try_new_health_check_on_one_member(self) -> None:
        """Test a changed health check on one healthy member, before it is applied to all members.

        The previous check keeps running meanwhile.
        """
        if not self._trial.is_testing_new_health_check or self._successors:
            return
        for name, member in self._members.items():
            if member.state in HEALTHY_STATES and member.process is not None and name in self._configured:
                # The check does not own the process: whatever it finds, the process keeps running.
                tried = SupervisedMember(
                    member_id=to_successor_id(name),
                    state=MemberState.STARTING,
                    reason="testing the new health check",
                    since=self._now,
                    incarnation=member.incarnation,
                    process=member.process,
                    port=member.port,
                    has_foreign_process=True,
                    fingerprint=member.fingerprint,
                    state_deadline=self._now + self._rules.startup_deadline_s,
                )
                self._successors[name] = tried
                self._effects.append(StartProbe(member_id=tried.member_id, incarnation=tried.incarnation))
                return
        if not any(
            trial.is_serving_or_starting(self._members[name]) for name in self._configured if name in self._members
        ):
            # Nobody serves by the previous check, so the new one may be the remedy.
            self._update_configuration_trial(replace(self._trial, is_proven=True))

    def _evaluate_changed_health_check(self, name: str, trial_process: SupervisedMember) -> None:
        change, member = self._trial, self._members.get(name)
        failure = trial.find_process_failure(trial_process)
        if (
            member is None
            or member.process is None
            or (trial_process.process is not None and member.process != trial_process.process)
        ):
            self._stop_successor(name, "the test of the new health check is no longer needed")
        elif failure and change.is_testing_new_health_check:
            self._update_configuration_trial(
                trial.fail_trial(change, name, f"the changed health check fails: {trial_process.check or failure}")
            )
            self._stop_successor(name, "the previous health check continues")
        elif not change.is_testing_new_health_check:
            is_right = change.is_proven and change.has_new_health_check
            self._stop_successor(name, f"the health check {'is right' if is_right else 'need not be tried any more'}")

    def _advance_configuration_trial(self) -> None:
        """Advance the trial of a configuration, promoting successors that serve and failing it on errors.

        The change is stopped if a new process has failed.
        """
        waiting = {
            to_successor_id(name) for name in self._successors if self._needs_balancer_confirmation(name)
        } | self._offers.members_not_yet_offered
        change = trial.evaluate_trial(
            self._trial,
            self._members,
            self._successors,
            self._now,
            self._rules.settle_time_s,
            unconfirmed_ids=waiting,
        )
        self._update_configuration_trial(change)
        if (
            change.is_in_progress
            and self._phase is AgentPhase.GAVE_UP
            and trial.count_pending_members(change, self._members)
        ):
            # The change may be the remedy.
            self._resume_given_up_or_done_agent()
        for name, other in list(self._successors.items()):
            member = self._members.get(name)
            # A successor gets a number of its own with its start.
            is_same = member is not None and other.fingerprint and other.incarnation == member.incarnation
            if other.should_run and (is_same or other.has_foreign_process):
                self._evaluate_changed_health_check(name, other)
            elif other.should_run:
                self._promote_or_stop_successor(name, other)

    def _promote_or_stop_successor(self, name: str, successor: SupervisedMember) -> None:
        member = self._members.get(name)
        if member is None or name not in self._configured:
            self._stop_successor(name, "the member is no longer configured")
            return
        change, by_hand = self._trial, name in self._rollout.restarting_members
        outcome, reason = successors.decide_successor_outcome(
            successor, member, change, goal=self._find_fingerprint_for_successor(name), is_manual_restart=by_hand
        )
        # Without a trial or an operator, there is nothing that could fail. So both processes keep serving.
        may_fail = by_hand or self._is_successor_for_change(name)
        offer_error = self._offer_errors.get(to_successor_id(name))
        if may_fail and offer_error and outcome in {SuccessorOutcome.WAITS, SuccessorOutcome.TAKES_OVER}:
            outcome, reason = SuccessorOutcome.FAILED, offer_error
        match outcome:
            case SuccessorOutcome.WAITS:
                return
            case SuccessorOutcome.TAKES_OVER if self._needs_balancer_confirmation(name):
                self._successors_awaiting_offer.add(name)
            case SuccessorOutcome.TAKES_OVER:
                self._switch_to_successor(name)
            case SuccessorOutcome.NOT_NEEDED:
                self._stop_successor(name, reason)
            case SuccessorOutcome.FAILED:
                if self._is_successor_for_change(name):
                    self._update_configuration_trial(trial.fail_trial(change, name, reason))
                if by_hand:
                    what = "" if offer_error else " did not serve after its restart"
                    self._rollout = rolling.abort_rollout(self._rollout, f"{name}{what}: {reason}")
                self._stop_successor(name, f"{reason}; the previous process keeps running")
            case _:
                assert_never(outcome)

    def _stop_successor(self, name: str, reason: str) -> None:
        self._dispatch([to_successor_id(name)], StopRequested(reason=reason))

    def _switch_to_successor(self, name: str) -> None:
        """Make a successor the member's process, and drain and stop the previous process."""
        previous, successor = self._members[name], self._successors[name]
        self._store_member(replace(successor, member_id=name))
        self._successors[name] = replace(previous, member_id=to_successor_id(name))
        if self._is_successor_for_change(name):
            self._update_configuration_trial(
                trial.record_switch_to_new_spec(self._trial, [name], self._now, is_proven=True)
            )
        if to_successor_id(name) not in self._process_ids_offered_by_balancers:
            self._pause_rollout_until_members_offered([name])
        self._effects.append(PromoteSuccessor(member_id=name))
        if self._rules.has_health_check:
            self._effects.append(StartProbe(member_id=name, incarnation=successor.incarnation))
        if previous.drained is not None:
            self._dispatch([name], DrainRequested(reason=previous.drained))
        elif successor.port is not None:
            registered = RegisterMember(member_id=name, incarnation=successor.incarnation, port=successor.port)
            self._effects.append(registered)
        self._stop_successor(name, "its successor serves")

    def _find_settle_time(self) -> float | None:
        if self._rules.is_one_off:
            return min(self._list_one_off_step_deadlines().values(), default=None)
        at = trial.find_settle_time(self._trial, self._members, self._successors, self._rules.settle_time_s)
        # After the settling time, only the balancers' answer is missing.
        return None if at is not None and at <= self._now and self._offers.process_ids_for_balancer_query else at

    # What the balancers offer

    def _pause_rollout_until_members_offered(self, names: list[str]) -> None:
        """Make the rollout wait until the balancers offer the new processes of these members to clients."""
        if names and self._rules.balancer_offer_timeout_s is not None:
            unconfirmed = self._offers.members_not_yet_offered.union(names)
            self._offers = replace(self._offers, members_not_yet_offered=unconfirmed)

    def _needs_balancer_confirmation(self, name: str) -> bool:
        """Return whether a member's successor must still be confirmed as offered by the balancers."""
        if (
            self._rules.balancer_offer_timeout_s is None
            or name not in self._members
            or to_successor_id(name) in self._process_ids_offered_by_balancers
        ):
            return False
        return offers.has_separate_location(self._successors[name], self._members[name])

    def _handle_is_offered_query_answers(self, event: OfferAnswersReceived) -> None:
        limit_s = self._rules.balancer_offer_timeout_s
        for answer in event.answers:
            name, process = answer.member_id, self._find_process(answer.member_id)
            if (
                name not in self._offers.process_ids_for_balancer_query
                or process is None
                or process.incarnation != answer.incarnation
            ):
                continue
            self._offers = offers.record_balancer_answer(self._offers, answer, self._now)
            if not answer.not_offered_reason:
                self._process_ids_offered_by_balancers.add(name)
            elif limit_s is not None and self._now >= self._offers.objections[name].since + limit_s:
                self._offer_errors[name] = (
                    f"its new process was not offered within {limit_s:g} s: {answer.not_offered_reason}"
                )

    def _check_error_rates(self, event: CallCountsReceived) -> None:
        """Fail the change if a new process has a clearly higher error rate than the old version.

        The change waits for as long as that is undecided.
        """
        change = self._trial
        if event.change_number != change.change_number or not change.compares_error_rates:
            return
        self._error_rate_monitor, failures = failing_calls.compare_error_rates(
            self._error_rate_monitor,
            event.call_counts,
            self._now,
            has_stopped_old=bool(change.members_serving_before_switch),
        )
        for watched, reason in failures.items():
            name, second = watched.member, self._successors.get(watched.member)
            if second is not None and second.should_run and second.incarnation == watched.incarnation:
                self._stop_successor(name, f"{reason}; the previous process keeps running")
            change = trial.fail_trial(change, name, reason)
        must_wait = not failures and failing_calls.should_wait_for_more_calls(self._error_rate_monitor, self._now)
        self._update_configuration_trial(replace(change, seems_to_raise_error_rate=must_wait))

    def _fail_members_not_offered_in_time(self) -> None:
        """Fail a change or rolling restart if the balancers have not offered a new process to clients in time.

        Also stop waiting for the balancers' confirmation of members that no longer hold up a change or restart.
        """
        if not (unconfirmed := self._offers.members_not_yet_offered):
            return
        for name in sorted(unconfirmed & self._offer_errors.keys()):
            if self._trial.is_in_progress and self._trial.is_member_new_or_changed(name):
                self._update_configuration_trial(trial.fail_trial(self._trial, name, self._offer_errors[name]))
            if name in self._rollout.restarting_members:
                self._rollout = rolling.abort_rollout(self._rollout, f"{name}: {self._offer_errors[name]}")
        has_outdated = bool(rolling.list_outdated_members(self._members, self._configured))
        awaited = frozenset(
            name
            for name in unconfirmed
            if self._rules.balancer_offer_timeout_s is not None
            and name not in self._rollout.remaining_members
            and offers.can_be_offered(self._members.get(name), self._configured.get(name))
            and (
                has_outdated
                or name in self._rollout.restarting_members
                or (self._trial.is_in_progress and self._trial.is_member_new_or_changed(name))
            )
        )
        if awaited != unconfirmed:
            self._offers = replace(self._offers, members_not_yet_offered=awaited)

    def _choose_processes_to_ask_balancers_about(self) -> None:
        """Update the list of new processes that the balancers must be asked whether they offer.

        These are the processes whose next step waits only for that answer.
        """
        change, unconfirmed = self._trial, self._offers.members_not_yet_offered
        # A process may be offered at first, and withheld before it has proven the change.
        is_proving = change.is_in_progress and not change.is_proven

        def is_ready_for_balancer_query(process: SupervisedMember) -> bool:
            name = strip_successor_suffix(process.member_id)
            is_tried = is_proving and change.is_process_running_new_spec(process)
            is_settling = (
                is_tried
                and name not in self._successors_awaiting_offer
                and self._now < process.since + self._rules.settle_time_s
            )
            return process.state is MemberState.SERVING and not is_settling

        # On a shared port, the balancers may still be connected to the previous process.
        members = (
            self._members[name] for name in sorted(unconfirmed & self._members.keys()) if name not in self._successors
        )
        seconds = (
            second
            for name, second in self._successors.items()
            if self._needs_balancer_confirmation(name) and (name in self._successors_awaiting_offer or is_proving)
        )
        asked = (each.member_id for each in (*seconds, *members) if is_ready_for_balancer_query(each))
        self._offers = offers.with_processes_for_balancer_query(self._offers, tuple(asked))
