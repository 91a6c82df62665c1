"""Decides when a job runs, and what the outcome of each run is.

A job is an agent with one member. `core.agent.supervision` keeps that member like any other, but starts it only for
`JobRunDue`. This state machine wraps the agent's state machine: it forwards events, and adds its own.

A run is in the record before its process starts. So a supervisor that dies in between loses that run, and no run
happens twice. A floating job waits until the store has that record.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field, replace
from datetime import datetime, tzinfo
from typing import Final, assert_never

from quaestor_actors.core.agent.one_off import describe_run_timeout
from quaestor_actors.core.agent.state import (
    AgentRestartRequested,
    AgentState,
    Event,
    JobRunDue,
    RestartMember,
    RollingRestartRequested,
    ToMember,
)
from quaestor_actors.core.agent.supervision import decide_agent
from quaestor_actors.core.job.record import (
    MAX_KEPT_RUNS,
    DueRun,
    JobHistory,
    JobRun,
    JobRunOutcome,
    find_handled,
    mark_handled,
)
from quaestor_actors.core.job.schedule import find_next_scheduled_time
from quaestor_actors.core.member.state import (
    LIVE_STATES,
    DrainRequested,
    Effect,
    Member,
    MemberRules,
    ProcessExited,
    StartRequested,
    StopRequested,
)
from quaestor_actors.core.spec import JobSpec, MissedRuns, OverlappingRuns
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.util.data_classes import dataclass

MAX_START_DELAY_S: Final = 60.0
"""So late a scheduled run may start. That is enough for a restart of the cluster, or a move to another host."""
CLOCK_CHECK_INTERVAL_S: Final = 30.0
"""Timers do not follow the wall clock when it is set, or when the machine sleeps."""
_MAX_OUTPUT_LENGTH: Final = 200


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRules:
    """The settings of a job on this host."""

    member_id: str
    spec: JobSpec
    zone: tzinfo
    member_rules: MemberRules
    host: str = ""
    is_floating: bool = False
    is_held: bool = False
    """Whether no scheduled run may begin, because the job is about to move, or else because its host is drained."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Moment:
    monotonic: float
    wall_time: float
    """In seconds since the epoch. This clock may be set."""
    random_number: float


@dataclass(frozen=True, slots=True, kw_only=True)
class JobState:
    history: JobHistory = field(default_factory=JobHistory)
    stored_run: JobRun | None = None
    """The current run of a floating job as etcd has recorded it, or None if etcd has none."""
    awaits_process: bool = False
    """Whether the job's current run is recorded in its history, but has no process yet."""
    started_at: float | None = None
    """By the monotonic clock. None if the run has no process, or that was adopted."""
    next_time: tuple[float, float | None] | None = None
    """A moment, and the first scheduled time after it. It saves computing that at each check."""

    @property
    def next_run_at(self) -> float | None:
        return None if self.next_time is None or self.history.paused else self.next_time[1]


@dataclass(frozen=True, slots=True, kw_only=True)
class JobTransition:
    """The new state of a job and its agent after a decision, and the effects to perform.

    Save the job's history before you perform the effects.
    """

    job: JobState
    agent_state: AgentState
    effects: tuple[Effect, ...]
    changed_runs: tuple[JobRun, ...]
    """Those that have begun or ended in this decision."""
    next_check_at: float | None
    """By the monotonic clock."""


def decide_job(
    job: JobState, group: AgentState, events: Iterable[Event], now: Moment, rules: JobRules
) -> JobTransition:
    """Apply simultaneous events to a job and its agent, and start or stop the runs that are due.

    Without events, only time has passed.
    """
    decision = _Transition(job, group, now, rules)
    decision.handle_events(events)
    if decision.may_run_here:
        decision.check_schedule()
        decision.stop_overdue_run()
        decision.start_due_run()
    return JobTransition(
        job=decision.job,
        agent_state=decision.agent_state,
        effects=tuple(decision.effects),
        changed_runs=tuple(decision.changed_runs),
        next_check_at=_next_check(decision.job, now, rules),
    )


def is_operator_command(event: Event) -> bool:
    """Return whether an event is a command for the job, which only `decide_job` may handle."""
    if isinstance(event, ToMember):
        return isinstance(event.event, StartRequested | StopRequested | DrainRequested)
    return isinstance(event, JobRunDue | RestartMember | RollingRestartRequested)


def _next_check(job: JobState, now: Moment, rules: JobRules) -> float | None:
    """`now` must be that of `decide_job`. With a later time, a deadline between the two would be missed."""
    due, limit_s = job.history.due, rules.spec.max_run_s
    waits_s = [] if job.next_run_at is None else [CLOCK_CHECK_INTERVAL_S, job.next_run_at - now.wall_time]
    if due is not None and due.at is not None and not due.is_patient:
        waits_s.append(due.at + MAX_START_DELAY_S - now.wall_time)
    if job.started_at is not None and limit_s is not None:
        waits_s.append(job.started_at + limit_s - now.monotonic)
    return min((now.monotonic + wait_s for wait_s in waits_s if wait_s > 0), default=None)


def format_time(at: float, zone: tzinfo) -> str:
    """Format a scheduled time in a time zone, as in `2027-03-28 03:00 CEST`."""
    local = datetime.fromtimestamp(at, zone)
    return local.strftime("%Y-%m-%d %H:%M:%S %Z" if local.second else "%Y-%m-%d %H:%M %Z")


class _Transition:
    def __init__(self, job: JobState, group: AgentState, now: Moment, rules: JobRules) -> None:
        self.job = job
        self.agent_state = group
        self.effects: list[Effect] = []
        self.changed_runs: list[JobRun] = []
        self._now = now
        self._rules = rules

    @property
    def _history(self) -> JobHistory:
        return self.job.history

    @_history.setter
    def _history(self, record: JobHistory) -> None:
        self.job = replace(self.job, history=record)

    @property
    def _member(self) -> Member | None:
        return self.agent_state.members.get(self._rules.member_id)

    @property
    def _has_live_process(self) -> bool:
        return self._member is not None and self._member.state in LIVE_STATES

    @property
    def _handled_until(self) -> float | None:
        return find_handled(self._history.covered, self._now.wall_time)

    @property
    def may_run_here(self) -> bool:
        agent = self.agent_state
        return self._rules.member_id in agent.configured and agent.phase is not AgentPhase.STOPPING

    def _decide_agent(self, *events: Event) -> None:
        now = self._now
        self.agent_state, effects = decide_agent(
            self.agent_state, events, now.monotonic, self._rules.member_rules, now.random_number
        )
        self.effects += effects

    def _stop_member(self, reason: str) -> None:
        self._decide_agent(ToMember(self._rules.member_id, StopRequested(reason)))

    # Events

    def handle_events(self, events: Iterable[Event]) -> None:
        before, end = self._member, None
        passed: list[Event] = []
        for event in events:
            match event:
                case JobRunDue():
                    self._queue_run(DueRun(at=None, reason=event.reason, is_patient=True))
                case ToMember(event=StopRequested(reason)):
                    if self._history.due is not None:
                        self._add_run(JobRunOutcome.STOPPED, self._history.due, f"{reason}, before it had started")
                    self._history = replace(self._history, paused=reason, due=None)
                    self._cancel_start(reason)
                    passed.append(event)
                case ToMember(event=StartRequested()) | RestartMember() | RollingRestartRequested():
                    # `restart all` must not run every job.
                    self._resume_schedule()
                case ToMember(event=DrainRequested()) | AgentRestartRequested():
                    pass
                case ToMember(event=ProcessExited() as exited) if event.member_id == self._rules.member_id:
                    end = exited
                    passed.append(event)
                case _:
                    passed.append(event)
        self._decide_agent(*passed)
        if not self.may_run_here:
            self._cancel_start(self.agent_state.reason or "no longer placed on this host")
        self._record_end(before, end)

    def _resume_schedule(self) -> None:
        if self._history.paused:
            self._history = replace(self._history, paused="")
            self._mark_handled()

    def _mark_handled(self, first_open: float | None = None) -> None:
        covered = mark_handled(self._history.covered, self._now.wall_time, first_open=first_open)
        self._history = replace(self._history, covered=covered)

    def _cancel_start(self, reason: str) -> None:
        if self.job.awaits_process and (run := self._history.current_run) is not None:
            self._end_run(replace(run, outcome=JobRunOutcome.STOPPED, reason=f"{reason}, before it had started"))

    def _record_end(self, before: Member | None, end: ProcessExited | None) -> None:
        """Record the outcome of the current run if its process is gone."""
        run = self._history.current_run
        if run is None or self.job.awaits_process:
            return
        if self._has_live_process:
            if self.job.started_at is None:
                self.job = replace(self.job, started_at=self._now.monotonic - max(0.0, self._now.wall_time - run.at))
            return
        if self.job.started_at is None:
            self._end_run(self._judge_unseen(run))
            return
        duration_s = self._now.monotonic - self.job.started_at
        outcome, reason = self._judge_end(before, end, duration_s)
        code, output = (None, "") if end is None else (end.code, end.output[:_MAX_OUTPUT_LENGTH])
        self._end_run(
            replace(run, outcome=outcome, reason=reason, duration_s=duration_s, exit_code=code, output=output)
        )

    def _judge_unseen(self, run: JobRun) -> JobRun:
        """Return a run with its outcome set, if it ended before this supervisor adopted the job."""
        member = self._member
        if run.host != self._rules.host:
            return replace(run, outcome=JobRunOutcome.FAILED, reason=f"lost with its host {run.host}")
        if member is None or member.incarnation == member.retired:
            return replace(run, outcome=JobRunOutcome.FAILED, reason="lost when its host or the cluster went down")
        return replace(run, outcome=JobRunOutcome.UNKNOWN, reason="ended while no supervisor watched it")

    def _judge_end(
        self, before: Member | None, end: ProcessExited | None, duration_s: float
    ) -> tuple[JobRunOutcome, str]:
        member, limit_s = self._member, self._rules.spec.max_run_s
        if before is not None and before.state is MemberState.STOPPING:
            is_overdue = (
                limit_s is not None and duration_s >= limit_s and before.reason == describe_run_timeout(limit_s)
            )
            return JobRunOutcome.FAILED if is_overdue else JobRunOutcome.STOPPED, before.reason
        if end is None:
            return JobRunOutcome.FAILED, "could not start" if member is None else member.cause or member.reason
        if end.code is None:
            return JobRunOutcome.UNKNOWN, end.reason
        if end.is_normal:
            return JobRunOutcome.SUCCEEDED, end.reason
        return JobRunOutcome.FAILED, f"{end.error}; {end.reason}" if end.error else end.reason

    # The record

    def _add_run(self, outcome: JobRunOutcome, due: DueRun, reason: str) -> None:
        number = self._history.runs[-1].number + 1 if self._history.runs else 1
        host = self._rules.host
        run = JobRun(
            number=number, outcome=outcome.value, at=self._now.wall_time, due_at=due.at, host=host, reason=reason
        )
        runs = (*self._history.runs, run)
        old = {each.number for each in runs[:-MAX_KEPT_RUNS] if each.outcome != JobRunOutcome.RUNNING}
        self._history = replace(self._history, runs=tuple(each for each in runs if each.number not in old))
        if outcome is not JobRunOutcome.RUNNING:
            self._count_run(run)

    def _end_run(self, run: JobRun) -> None:
        run = replace(run, outcome=JobRunOutcome(run.outcome).value)
        runs = tuple(run if each.number == run.number else each for each in self._history.runs)
        self.job = replace(self.job, history=replace(self._history, runs=runs), awaits_process=False, started_at=None)
        self._count_run(run)

    def _count_run(self, run: JobRun) -> None:
        record, has_succeeded = self._history, run.outcome == JobRunOutcome.SUCCEEDED
        self._history = replace(
            record,
            totals={**record.totals, run.outcome: record.totals.get(run.outcome, 0) + 1},
            verdict=run if has_succeeded or run.has_failed else record.verdict,
            succeeded_at=self._now.wall_time if has_succeeded else record.succeeded_at,
        )
        self.changed_runs.append(run)

    # Time

    def check_schedule(self) -> None:
        """Queue a run for the scheduled times that have passed, or record them as missed."""
        spec, now, record = self._rules.spec, self._now.wall_time, self._history
        if record.paused:
            return
        schedule = f"{spec.schedule} {self._rules.zone}"
        if record.schedule != schedule or self._handled_until is None:
            # A new schedule has missed nothing.
            self.job = replace(self.job, history=replace(record, schedule=schedule), next_time=None)
            self._mark_handled()
        first = self._find_next()
        if spec.schedule is None or first is None or first > now:
            return
        self._mark_handled(first_open=first)
        self._find_next()
        recent = (
            first
            if first >= now - MAX_START_DELAY_S
            else find_next_scheduled_time(spec.schedule, now - MAX_START_DELAY_S, self._rules.zone)
        )
        catches_up = spec.missed is MissedRuns.CATCH_UP
        missed = DueRun(at=first, reason=f"catches up on {self._format_time(first)}", is_patient=True)
        if recent != first and not catches_up:
            why = "the cluster did not run, or the clock has jumped"
            self._add_run(JobRunOutcome.MISSED, missed, f"did not run from {self._format_time(first)} on: {why}")
        if recent is not None and recent <= now:
            self._queue_run(DueRun(at=recent, reason=f"due at {self._format_time(recent)}", is_patient=catches_up))
        elif catches_up:
            self._queue_run(missed)

    def _find_next(self) -> float | None:
        until, schedule = self._handled_until, self._rules.spec.schedule
        if until is None or schedule is None:
            return None
        if self.job.next_time is None or self.job.next_time[0] != until:
            self.job = replace(self.job, next_time=(until, find_next_scheduled_time(schedule, until, self._rules.zone)))
        return None if self.job.next_time is None else self.job.next_time[1]

    def _format_time(self, at: float) -> str:
        return format_time(at, self._rules.zone)

    def _queue_run(self, due: DueRun) -> None:
        """Queue a due run, according to the job's policy for overlapping runs.

        At most one run waits, and stands for all that become due meanwhile.
        """
        if (run := self._history.current_run) is not None:
            match self._rules.spec.overlapping:
                case OverlappingRuns.SKIP:
                    self._add_run(JobRunOutcome.SKIPPED, due, f"{due.reason}, but run {run.number} was not over")
                    return
                case OverlappingRuns.REPLACE:
                    self._cancel_start("replaced by the next run")
                    self._stop_member("replaced by the next run")
                case OverlappingRuns.QUEUE:
                    pass
                case _:
                    assert_never(self._rules.spec.overlapping)
            due = replace(due, is_patient=True)
        # An operator waits for a run without a time.
        if self._history.due is None or due.at is None:
            self._history = replace(self._history, due=due)

    def stop_overdue_run(self) -> None:
        started_at, limit_s, member = self.job.started_at, self._rules.spec.max_run_s, self._member
        is_over = started_at is not None and limit_s is not None and self._now.monotonic >= started_at + limit_s
        if limit_s is not None and is_over and member is not None and member.should_run:
            self._stop_member(describe_run_timeout(limit_s))

    def start_due_run(self) -> None:
        """Record a due run in the job's history, and start its process once the history is safely stored."""
        due, can_start = self._history.due, self.agent_state.phase is AgentPhase.RUNNING and not self._has_live_process
        unmet = () if due is None or due.at is None else self.agent_state.dependencies.unmet
        if due is not None and due.at is not None and self._rules.is_held:
            # A run that stays due begins on the next host, or after the drain.
            if not (self._rules.is_floating or due.is_patient):
                self._add_run(JobRunOutcome.SKIPPED, due, f"{due.reason}, but the host is drained")
                self._history = replace(self._history, due=None)
        elif due is not None and self._history.current_run is None:
            is_late = due.at is not None and not due.is_patient and self._now.wall_time >= due.at + MAX_START_DELAY_S
            if is_late:
                why = self.agent_state.reason or f"it has waited for {', '.join(unmet) or 'its dependencies'}"
                self._add_run(JobRunOutcome.MISSED, due, f"{due.reason}, but could not start: {why}")
            elif can_start and not unmet:
                self._add_run(JobRunOutcome.RUNNING, due, due.reason)
                self.job = replace(self.job, awaits_process=True)
            if is_late or (can_start and not unmet):
                self._history = replace(self._history, due=None)
        run = self._history.current_run
        is_safe = not self._rules.is_floating or self.job.stored_run == run
        if run is not None and self.job.awaits_process and is_safe and can_start:
            self._decide_agent(JobRunDue(reason=f"run {run.number}, {run.reason}"))
            self.job = replace(self.job, awaits_process=False, started_at=self._now.monotonic)
            self.changed_runs.append(run)
