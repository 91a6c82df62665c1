"""The part of an agent's supervisor that runs a job: the shell around `core.job.runs`, and the keeper of its record."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.actors.base import TreeActor
from quaestor_actors.actors.event_ring import EventRing
from quaestor_actors.actors.messages.agent import AgentPlan
from quaestor_actors.actors.messages.view import JobView, MemberView
from quaestor_actors.adapters.machine.time_zone import time_zone
from quaestor_actors.adapters.records.job_file import JobFile
from quaestor_actors.core.agent import group as groups
from quaestor_actors.core.agent.state import Event, Group
from quaestor_actors.core.hosts.grants import JobRecord
from quaestor_actors.core.job import runs, words
from quaestor_actors.core.job.record import Record, Run, record_in, restore_record, text_of
from quaestor_actors.core.job.runs import Job, JobRules, Now
from quaestor_actors.core.member.state import Effect, MemberState
from quaestor_actors.core.spec import JobSpec
from quaestor_actors.util.bounded import UnresponsiveError

RETRY_S = 2.0
"""The pause before the record is read or written again."""


class JobRuns:
    """The runs of one job on this host."""

    _rules: JobRules

    def __init__(self, owner: TreeActor, *, file: JobFile, ring: EventRing) -> None:
        """Know nothing yet; call `take` next."""
        self._owner = owner
        self._ring = ring
        self._file = file
        self._job: Job | None = None
        """None: its record is not known, so it must not run."""
        self._token: int | None = None
        """The fencing token with which a floating job may run here."""
        self._job_token: int | None = None
        """The one under which `_job` was read from the store."""
        self.look_at: float | None = None
        """When `decide` is due although nothing has happened, in monotonic seconds; None: never."""
        self._is_saved = True
        self._unanswered = ""
        """Why the record cannot be read yet."""
        self._news: list[Run] = []
        self._early: list[Event] = []
        """The requests of operators that came before the record."""

    def take(self, plan: AgentPlan, spec: JobSpec) -> None:
        """Follow a plan from now on."""
        agent, is_floating = plan.spec, plan.spec.floating is not None
        self._rules = JobRules(
            member_id=f"{agent.agent_type}/1",
            spec=spec,
            zone=time_zone(spec.time_zone),
            members=plan.rules,
            host=plan.host,
            is_floating=is_floating,
        )
        self._token = agent.token(1)
        if not is_floating and (self._job is None or self._job_token is not None):
            self._load()

    def _load(self) -> None:
        self._job, self._job_token, self._unanswered = Job(), None, ""
        try:
            self._job, self._is_saved = Job(record=self._file.load()), not self._file.is_behind
        except UnresponsiveError as error:
            # The job may be paused, or have run already.
            self._job, self._unanswered = None, str(error)
        except (OSError, ValueError) as error:
            self._owner.log.error("%s cannot be read, so the job begins anew: %s", self._file.path, error)  # noqa: TRY400 - no bug

    def take_stored(self, stored: JobRecord) -> None:
        """Take in what the store has. Under a new token that is the record, whatever this host has known before."""
        if stored.token != self._token:
            return
        try:
            record = record_in(stored.text) if stored.text else None
        except ValueError as error:
            self._owner.log.error("the record of %s in the store cannot be used: %s", self._rules.member_id, error)  # noqa: TRY400 - no bug
            record = None
        if self._job is None or self._job_token != stored.token:
            self._job, self._job_token = Job(record=record or Record()), stored.token
        self._job = replace(self._job, stored=None if record is None else record.running)

    def restore(self, text: str) -> None:
        """Take the record from a backup. The command that has brought it then pauses or resumes the job."""
        if self._job is None or self._rules.is_floating:
            self._owner.log.error("%s cannot take the record of a backup now", self._rules.member_id)
            return
        record = replace(restore_record(record_in(text), self._job.record), paused=self._job.record.paused)
        self._job = replace(self._job, record=record)
        self._save(record)

    @property
    def _current(self) -> Job | None:
        """The job, unless it floats and its record is not known under the present token."""
        is_outdated = self._rules.is_floating and (
            self._job_token is None or self._token not in {None, self._job_token}
        )
        return None if is_outdated else self._job

    @property
    def wish(self) -> JobRecord | None:
        """The record that the store should have; None: the job does not float, or has not run here."""
        if self._job is None or self._job_token is None:
            return None
        return JobRecord(token=self._job_token, text=text_of(self._job.record))

    def decide(
        self, group: Group, events: Iterable[Event], now: float, draw: float
    ) -> tuple[Group, tuple[Effect, ...]]:
        """Decide on events as `core.agent.group` does, and save the record."""
        if self._job is None and not self._rules.is_floating:
            self._load()
        job = self._current
        if job is None:
            events, self.look_at = list(events), None if self._rules.is_floating else now + RETRY_S
            self._early += filter(runs.is_of_operator, events)
            others = (event for event in events if not runs.is_of_operator(event))
            return groups.decide(group, others, now, self._rules.members, draw)
        events, self._early = [*self._early, *events], []
        moment = Now(monotonic=now, wall=self._owner.outside.wall_clock(), draw=draw)
        step = runs.decide(job, group, events, moment, self._rules)
        self._job, self.look_at = step.job, step.look_at
        self._news += step.news
        if not self._rules.is_floating and (step.job.record != job.record or not self._is_saved):
            self._save(step.job.record)
        if not self._is_saved:
            self.look_at = min(self.look_at or now + RETRY_S, now + RETRY_S)
        return step.group, step.effects

    def _save(self, record: Record) -> None:
        """Write the record. On a full disk the job runs all the same: it may be the one that makes room."""
        try:
            self._file.save(record)
        except OSError as error:
            if self._is_saved:
                self._owner.log.error("cannot write %s: %s", self._file.path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug
            self._is_saved = False
        else:
            self._is_saved = True

    def write_events(self, group: Group) -> None:
        """Write an event for each run that has begun or ended. Call this after the start, which gives the pid."""
        member_id, news, self._news = self._rules.member_id, self._news, []
        pid = member.pid if (member := group.members.get(member_id)) is not None else None
        self._ring.write([words.event_of(run, member_id, at=self._ring.now, pid=pid) for run in news])

    @property
    def view(self) -> JobView:
        """The job for people and programs."""
        job = self._current or Job()
        record = job.record
        return JobView(
            schedule=self._rules.spec.schedule,
            time_zone=str(self._rules.zone),
            next_at=job.next_at,
            paused=bool(record.paused),
            is_due=record.due is not None,
            runs=record.runs,
            verdict=record.verdict,
            succeeded_at=record.succeeded_at,
            totals=tuple(sorted(record.totals.items())),
            awaits_record=bool(self._unanswered),
        )

    def explained(self, member: MemberView) -> MemberView:
        """Return the view of the job's member. Between two runs it has done its work, and its reason names the next."""
        if member.member != self._rules.member_id:
            return member
        job, view = self._current, self.view
        failure = view.verdict if view.verdict is not None and view.verdict.has_failed else None
        member = replace(
            member,
            job=view,
            port=None,
            restarts=0,
            failed_at=None if failure is None else failure.at + (failure.duration_s or 0.0),
            last_failure="" if failure is None else words.summary(failure),
        )
        if member.state != MemberState.STOPPED:
            return member
        if job is None:
            where = " in etcd" if self._rules.is_floating else f": {self._unanswered}"
            return replace(member, completed=True, reason=f"waits for its record{where}")
        next_run = "" if job.next_at is None else runs.time_of_day(job.next_at, self._rules.zone)
        return replace(member, completed=not view.paused, reason=words.reason_at_rest(job.record, next_run))
