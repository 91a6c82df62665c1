"""Decides when a job runs, and how each run has turned out.

A job is an agent with one member. `core.agent.group` keeps that member like any other, but starts it only for `RunDue`.
This machine stands before the group: it passes events on, and adds its own.

A run is in the record before its process starts. So a supervisor that dies in between loses that run, and no run
happens twice. A floating job waits until the store has that record.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime, tzinfo
from typing import Final, assert_never

from quaestor_actors.core.agent import group as groups
from quaestor_actors.core.agent.state import (
    Event,
    Group,
    MemberFact,
    Phase,
    ReplaceAll,
    RestartMember,
    RestartRolling,
    RunDue,
)
from quaestor_actors.core.job import coverage
from quaestor_actors.core.job.record import KEPT_RUNS, Due, Outcome, Record, Run
from quaestor_actors.core.job.schedule import next_time
from quaestor_actors.core.member.state import (
    LIVE,
    DrainRequested,
    Effect,
    Member,
    MemberRules,
    MemberState,
    ProcessExited,
    StartRequested,
    StopRequested,
)
from quaestor_actors.core.spec import JobSpec, MissedRuns, OverlappingRuns

LATE_S: Final = 60.0
"""A run may start so late. That covers a restart of the cluster, and the move to another host."""
LOOK_EVERY_S: Final = 30.0
"""Timers do not follow the clock when it is set, or when the machine sleeps."""
_LONGEST_TEXT: Final = 200


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRules:
    """The settings of a job on this host."""

    member_id: str
    spec: JobSpec
    zone: tzinfo
    members: MemberRules
    host: str = ""
    is_floating: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Now:
    """The two clocks and the random number of one decision."""

    monotonic: float
    wall: float
    """Seconds since the epoch; this clock may be set."""
    draw: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """A job on this host."""

    record: Record = field(default_factory=Record)
    stored: Run | None = None
    """Of a floating job: the run that is running according to the store."""
    awaits_start: bool = False
    """The running run of the record has no process yet."""
    began: float | None = None
    """When its process started, in monotonic seconds; None: there is none, or an earlier supervisor has started it."""
    next_after: tuple[float, float | None] | None = None
    """The next time of the schedule after a moment, so that it is not computed at each look."""

    @property
    def next_at(self) -> float | None:
        """The next time of the schedule; None: there is none."""
        return None if self.next_after is None or self.record.paused else self.next_after[1]


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """The result of a decision. Save the record before you perform the effects."""

    job: Job
    group: Group
    effects: tuple[Effect, ...]
    news: tuple[Run, ...]
    """Runs that have begun or ended."""
    look_at: float | None
    """When time alone next changes the job, in monotonic seconds; None: never."""


def decide(job: Job, group: Group, events: Iterable[Event], now: Now, rules: JobRules) -> Step:
    """Return the job and its group after events that came at the same time; without events, only time has passed."""
    decision = _Decision(job, group, now, rules)
    decision.handle(events)
    if rules.member_id in decision.group.configured and decision.group.phase is not Phase.STOPPING:
        decision.look_at_clock()
        decision.stop_overdue()
        decision.start_due()
    return Step(
        job=decision.job,
        group=decision.group,
        effects=tuple(decision.effects),
        news=tuple(decision.news),
        look_at=_next_look(decision.job, now, rules),
    )


def is_of_operator(event: Event) -> bool:
    """Return whether an event is a command for the job, which only `decide` may handle."""
    if isinstance(event, MemberFact):
        return isinstance(event.fact, StartRequested | StopRequested | DrainRequested)
    return isinstance(event, RunDue | RestartMember | RestartRolling)


def _next_look(job: Job, now: Now, rules: JobRules) -> float | None:
    """Return the first deadline after a decision. With a later `now`, one that has passed since would be lost."""
    due, limit_s = job.record.due, rules.spec.max_run_s
    waits_s = [] if job.next_at is None else [LOOK_EVERY_S, job.next_at - now.wall]
    if due is not None and due.at is not None and not due.is_patient:
        waits_s.append(due.at + LATE_S - now.wall)
    if job.began is not None and limit_s is not None:
        waits_s.append(job.began + limit_s - now.monotonic)
    return min((now.monotonic + wait_s for wait_s in waits_s if wait_s > 0), default=None)


def time_of_day(at: float, zone: tzinfo) -> str:
    """Return a time of the schedule for people: `2027-03-28 03:00 CEST`."""
    local = datetime.fromtimestamp(at, zone)
    return local.strftime("%Y-%m-%d %H:%M:%S %Z" if local.second else "%Y-%m-%d %H:%M %Z")


class _Decision:
    """One decision under way."""

    def __init__(self, job: Job, group: Group, now: Now, rules: JobRules) -> None:
        self.job = job
        self.group = group
        self.effects: list[Effect] = []
        self.news: list[Run] = []
        self._now = now
        self._rules = rules

    @property
    def _record(self) -> Record:
        return self.job.record

    @_record.setter
    def _record(self, record: Record) -> None:
        self.job = replace(self.job, record=record)

    @property
    def _member(self) -> Member | None:
        return self.group.members.get(self._rules.member_id)

    @property
    def _is_live(self) -> bool:
        return self._member is not None and self._member.state in LIVE

    def _pass_on(self, *events: Event) -> None:
        now = self._now
        self.group, effects = groups.decide(self.group, events, now.monotonic, self._rules.members, now.draw)
        self.effects += effects

    def _stop(self, reason: str) -> None:
        self._pass_on(MemberFact(member_id=self._rules.member_id, fact=StopRequested(reason=reason)))

    # Events

    def handle(self, events: Iterable[Event]) -> None:
        before, end = self._member, None
        passed: list[Event] = []
        for event in events:
            match event:
                case RunDue():
                    self._take(Due(at=None, reason=event.reason, is_patient=True))
                case MemberFact(fact=StopRequested() as fact):
                    if self._record.due is not None:
                        self._add(Outcome.STOPPED, self._record.due, f"{fact.reason}, before it had started")
                    self._record = replace(self._record, paused=fact.reason, due=None)
                    self._give_up_start(fact.reason)
                    passed.append(event)
                case MemberFact(fact=StartRequested()) | RestartMember() | RestartRolling():
                    # `restart all` must not run every job.
                    self._resume()
                case MemberFact(fact=DrainRequested()) | ReplaceAll():
                    pass
                case MemberFact(fact=ProcessExited() as fact) if event.member_id == self._rules.member_id:
                    end = fact
                    passed.append(event)
                case _:
                    passed.append(event)
        self._pass_on(*passed)
        if self._rules.member_id not in self.group.configured or self.group.phase is Phase.STOPPING:
            self._give_up_start(self.group.reason or "no longer placed on this host")
        self._note_end(before, end)

    def _resume(self) -> None:
        if (record := self._record).paused:
            self._record = replace(record, paused="", covered=coverage.extended(record.covered, self._now.wall))

    def _give_up_start(self, reason: str) -> None:
        if self.job.awaits_start and (run := self._record.running) is not None:
            self._end(replace(run, outcome=Outcome.STOPPED, reason=f"{reason}, before it had started"))

    def _note_end(self, before: Member | None, end: ProcessExited | None) -> None:
        """Judge the running run if its process is gone."""
        run = self._record.running
        if run is None or self.job.awaits_start:
            return
        if self._is_live:
            if self.job.began is None:
                self.job = replace(self.job, began=self._now.monotonic - max(0.0, self._now.wall - run.at))
            return
        if self.job.began is None:
            self._end(self._unseen(run))
            return
        duration_s = self._now.monotonic - self.job.began
        outcome, reason = self._judged(before, end, duration_s)
        code, output = (None, "") if end is None else (end.code, end.output[:_LONGEST_TEXT])
        self._end(replace(run, outcome=outcome, reason=reason, duration_s=duration_s, exit_code=code, output=output))

    def _unseen(self, run: Run) -> Run:
        """Return a run that has ended before this supervisor took the job over."""
        member = self._member
        if run.host != self._rules.host:
            return replace(run, outcome=Outcome.FAILED, reason=f"lost with its host {run.host}")
        if member is None or member.incarnation == member.retired:
            return replace(run, outcome=Outcome.FAILED, reason="lost when its host or the cluster went down")
        return replace(run, outcome=Outcome.UNKNOWN, reason="ended while no supervisor watched it")

    def _judged(self, before: Member | None, end: ProcessExited | None, duration_s: float) -> tuple[Outcome, str]:
        member, limit_s = self._member, self._rules.spec.max_run_s
        if before is not None and before.state is MemberState.STOPPING:
            is_overdue = limit_s is not None and duration_s >= limit_s and before.reason == _overdue(limit_s)
            return Outcome.FAILED if is_overdue else Outcome.STOPPED, before.reason
        if end is None:
            return Outcome.FAILED, "could not start" if member is None else member.cause or member.reason
        if end.code is None:
            return Outcome.UNKNOWN, end.reason
        if end.normal:
            is_daemon = member is not None and not member.completed and bool(member.cause)
            return (Outcome.FAILED, member.cause) if member and is_daemon else (Outcome.SUCCEEDED, end.reason)
        return Outcome.FAILED, f"{end.error}; {end.reason}" if end.error else end.reason

    # The record

    def _add(self, outcome: Outcome, due: Due, reason: str) -> None:
        number = self._record.runs[-1].number + 1 if self._record.runs else 1
        host = self._rules.host
        run = Run(number=number, outcome=outcome.value, at=self._now.wall, due_at=due.at, host=host, reason=reason)
        runs = (*self._record.runs, run)
        old = {each.number for each in runs[:-KEPT_RUNS] if each.outcome != Outcome.RUNNING}
        self._record = replace(self._record, runs=tuple(each for each in runs if each.number not in old))
        if outcome is not Outcome.RUNNING:
            self._count(run)

    def _end(self, run: Run) -> None:
        run = replace(run, outcome=Outcome(run.outcome).value)
        runs = tuple(run if each.number == run.number else each for each in self._record.runs)
        self.job = replace(self.job, record=replace(self._record, runs=runs), awaits_start=False, began=None)
        self._count(run)

    def _count(self, run: Run) -> None:
        record, has_succeeded = self._record, run.outcome == Outcome.SUCCEEDED
        self._record = replace(
            record,
            totals={**record.totals, run.outcome: record.totals.get(run.outcome, 0) + 1},
            verdict=run if has_succeeded or run.has_failed else record.verdict,
            succeeded_at=self._now.wall if has_succeeded else record.succeeded_at,
        )
        self.news.append(run)

    # Time

    def look_at_clock(self) -> None:
        """Deal with the times of the schedule that have passed."""
        spec, now, record = self._rules.spec, self._now.wall, self._record
        if record.paused:
            return
        schedule = f"{spec.schedule} {self._rules.zone}"
        if record.schedule != schedule or coverage.covered_until(record.covered, now) is None:
            # A new schedule has missed nothing.
            record = replace(record, schedule=schedule, covered=coverage.extended(record.covered, now))
            self.job = replace(self.job, record=record, next_after=None)
        first = self._next_time()
        if spec.schedule is None or first is None or first > now:
            return
        self._record = replace(record, covered=coverage.extended(record.covered, now, first_open=first))
        self._next_time()
        recent = first if first >= now - LATE_S else next_time(spec.schedule, now - LATE_S, self._rules.zone)
        catches_up = spec.missed is MissedRuns.CATCH_UP
        missed = Due(at=first, reason=f"catches up on {self._shown(first)}", is_patient=True)
        if recent != first and not catches_up:
            why = "the cluster did not run, or the clock has jumped"
            self._add(Outcome.MISSED, missed, f"did not run from {self._shown(first)} on: {why}")
        if recent is not None and recent <= now:
            self._take(Due(at=recent, reason=f"due at {self._shown(recent)}", is_patient=catches_up))
        elif catches_up:
            self._take(missed)

    def _next_time(self) -> float | None:
        until, schedule = coverage.covered_until(self._record.covered, self._now.wall), self._rules.spec.schedule
        if until is None or schedule is None:
            return None
        if self.job.next_after is None or self.job.next_after[0] != until:
            self.job = replace(self.job, next_after=(until, next_time(schedule, until, self._rules.zone)))
        return None if self.job.next_after is None else self.job.next_after[1]

    def _shown(self, at: float) -> str:
        return time_of_day(at, self._rules.zone)

    def _take(self, due: Due) -> None:
        """Let a run wait for its start. At most one waits, and stands for all that come meanwhile."""
        if (run := self._record.running) is not None:
            match self._rules.spec.overlapping:
                case OverlappingRuns.SKIP:
                    self._add(Outcome.SKIPPED, due, f"{due.reason}, but run {run.number} was not over")
                    return
                case OverlappingRuns.REPLACE:
                    self._give_up_start("replaced by the next run")
                    self._stop("replaced by the next run")
                case OverlappingRuns.QUEUE:
                    pass
                case _:
                    assert_never(self._rules.spec.overlapping)
            due = replace(due, is_patient=True)
        # An operator waits for a run without a time.
        if self._record.due is None or due.at is None:
            self._record = replace(self._record, due=due)

    def stop_overdue(self) -> None:
        began, limit_s, member = self.job.began, self._rules.spec.max_run_s, self._member
        is_over = began is not None and limit_s is not None and self._now.monotonic >= began + limit_s
        if limit_s is not None and is_over and member is not None and member.wanted:
            self._stop(_overdue(limit_s))

    def start_due(self) -> None:
        """Put a run that is due into the record, and start its process once the record is safe."""
        due, can_start = self._record.due, self.group.phase is Phase.RUNNING and not self._is_live
        if due is not None and self._record.running is None:
            is_late = due.at is not None and not due.is_patient and self._now.wall >= due.at + LATE_S
            if is_late:
                why = self.group.reason or "its dependencies were not met"
                self._add(Outcome.MISSED, due, f"{due.reason}, but could not start: {why}")
            elif can_start:
                self._add(Outcome.RUNNING, due, due.reason)
                self.job = replace(self.job, awaits_start=True)
            if is_late or can_start:
                self._record = replace(self._record, due=None)
        run = self._record.running
        is_safe = not self._rules.is_floating or self.job.stored == run
        if run is not None and self.job.awaits_start and is_safe and can_start:
            self._pass_on(RunDue(reason=f"run {run.number}, {run.reason}"))
            self.job = replace(self.job, awaits_start=False, began=self._now.monotonic)
            self.news.append(run)


def _overdue(limit_s: float) -> str:
    return f"took longer than maxRunSeconds ({limit_s:g} s)"
