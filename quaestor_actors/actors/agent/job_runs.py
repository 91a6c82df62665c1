"""Runs a scheduled job as `core.job.runs` decides, and stores the history of its runs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.messages.view import JobView, MemberView
from quaestor_actors.adapters.records.job_file import JobHistoryFile
from quaestor_actors.core.agent.state import Event
from quaestor_actors.core.agent.supervision import decide_agent
from quaestor_actors.core.agent.transition import Decision
from quaestor_actors.core.hosts.grants import StoredFloatingJobHistory
from quaestor_actors.core.job import formatting, runs
from quaestor_actors.core.job.record import (
    JobHistory,
    JobRun,
    format_job_record,
    merge_restored_history,
    parse_job_record,
)
from quaestor_actors.core.job.runs import JobRules, JobState, Moment
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import JobSpec
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.time_zone import load_time_zone

RETRY_INTERVAL_S = 2.0
"""After a failed read or write of the history."""


class JobRuns:
    """Call `configure` first."""

    _rules: JobRules

    def __init__(self, agent: AgentContext) -> None:
        self._agent, name = agent, agent.plan.spec.agent_type
        self._file = JobHistoryFile(agent.log_directory, name, runtime=agent.specs.runtime_directory)
        self._state: JobState | None = None
        """None while the history is not loaded. The job must not run then, and commands wait."""
        self._commands: list[Event] = []
        self._token: int | None = None
        """The fencing token with which this host may run a floating job."""
        self._history_token: int | None = None
        """That under which the history was read from etcd."""
        self.next_check_at: float | None = None
        self._is_saved, self._read_error = True, ""
        self._unrecorded: list[JobRun] = []

    def configure(self, spec: JobSpec) -> None:
        plan = self._agent.plan
        self._rules = JobRules(
            member_id=str(MemberName.build(plan.spec.agent_type, 1)),
            spec=spec,
            zone=load_time_zone(spec.time_zone),
            member_rules=plan.member_rules,
            host=plan.host,
            is_floating=plan.spec.floating is not None,
            is_held=plan.is_drained,
        )
        self._token = plan.spec.token(1)
        if not self._rules.is_floating and (self._state is None or self._history_token is not None):
            self._load()

    def decide(self, events: Sequence[Event], now: float, draw: float) -> Decision:
        """Stands in for `decide_agent`, and saves the history."""
        if self._state is None and not self._rules.is_floating:
            self._load()
        if (job := self._current) is None:
            self.next_check_at = None if self._rules.is_floating else now + RETRY_INTERVAL_S
            self._commands += filter(runs.is_operator_command, events)
            others = (event for event in events if not runs.is_operator_command(event))
            return decide_agent(self._agent.state, others, now, self._rules.member_rules, draw)
        events, self._commands = [*self._commands, *events], []
        moment = Moment(monotonic=now, wall_time=self._agent.env.wall_clock(), random_number=draw)
        step = runs.decide_job(job, self._agent.state, events, moment, self._rules)
        self._state, self.next_check_at = step.job, step.next_check_at
        self._unrecorded += step.changed_runs
        if not self._rules.is_floating and (step.job.history != job.history or not self._is_saved):
            self._save(step.job.history)
        if not self._is_saved:
            retry_at = now + RETRY_INTERVAL_S
            self.next_check_at = min(self.next_check_at or retry_at, retry_at)
        return step.agent_state, step.effects

    @property
    def _current(self) -> JobState | None:
        """None also if the history of a floating job was not read under the current token, and may be outdated."""
        is_stale = self._history_token is None or self._token not in {None, self._history_token}
        return None if self._rules.is_floating and is_stale else self._state

    # The history

    def _load(self) -> None:
        self._state, self._history_token, self._read_error = JobState(), None, ""
        try:
            self._state = JobState(history=self._file.load())
            self._is_saved = not self._file.is_unsaved
        except UnresponsiveError as error:
            # The job may be paused, or have run already.
            self._state, self._read_error = None, str(error)
        except (OSError, ValueError) as error:
            self._agent.log.error(  # noqa: TRY400 - no bug
                "%s cannot be read, so the job loses its history and any pause: %s", self._file.path, error
            )

    def _save(self, history: JobHistory) -> None:
        """On a full disk the job still runs, because it may be the one that frees space."""
        try:
            self._file.save(history)
        except OSError as error:
            if self._is_saved:
                self._agent.log.error("cannot write %s: %s", self._file.path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug
            self._is_saved = False
        else:
            self._is_saved = True

    def take_stored(self, stored: StoredFloatingJobHistory) -> None:
        """Under a new fencing token, the history from etcd replaces whatever this host knew."""
        if stored.token != self._token:
            return
        try:
            history = parse_job_record(stored.text) if stored.text else None
        except ValueError as error:
            self._agent.log.error("the record of %s in the store cannot be used: %s", self._rules.member_id, error)  # noqa: TRY400 - no bug
            history = None
        if self._state is None or self._history_token != stored.token:
            self._state, self._history_token = JobState(history=history or JobHistory()), stored.token
        self._state = replace(self._state, stored_run=None if history is None else history.current_run)

    def restore(self, backup: str) -> None:
        """A pause stays as it is. The command that carries the backup sets it afterwards."""
        if self._state is None or self._rules.is_floating:
            self._agent.log.error("%s cannot take the record of a backup now", self._rules.member_id)
            return
        own = self._state.history
        history = replace(merge_restored_history(parse_job_record(backup), own), paused=own.paused)
        self._state = replace(self._state, history=history)
        self._save(history)

    @property
    def history_for_etcd(self) -> StoredFloatingJobHistory | None:
        """None if the job does not float, or has not run on this host."""
        if self._state is None or self._history_token is None:
            return None
        return StoredFloatingJobHistory(token=self._history_token, text=format_job_record(self._state.history))

    # What operators see

    def record_runs(self) -> None:
        """Write an event for each run that has begun or ended. Call this after the start, which gives the pid."""
        name, events = self._rules.member_id, self._agent.events
        pid = member.pid if (member := self._agent.state.members.get(name)) is not None else None
        events.write([formatting.build_run_event(run, name, at=events.now, pid=pid) for run in self._unrecorded])
        self._unrecorded.clear()

    @property
    def view(self) -> JobView:
        job = self._current or JobState()
        return JobView(
            schedule=self._rules.spec.schedule,
            time_zone=str(self._rules.zone),
            next_at=job.next_run_at,
            paused=bool(job.history.paused),
            is_due=job.history.due is not None,
            runs=job.history.runs,
            verdict=job.history.verdict,
            succeeded_at=job.history.succeeded_at,
            totals=tuple(sorted(job.history.totals.items())),
            awaits_record=bool(self._read_error) or self._current is None,
            is_held=self._rules.is_held,
            waits_for=self._agent.state.dependencies.unmet if job.history.due and job.history.due.at else (),
        )

    def add_status(self, member: MemberView) -> MemberView:
        """Between runs the member shows as completed, and names the next run."""
        if member.member != self._rules.member_id:
            return member
        view, is_idle = self.view, member.state == MemberState.STOPPED
        failure = view.verdict if view.verdict is not None and view.verdict.has_failed else None
        return replace(
            member,
            job=view,
            port=None,
            restarts=0,
            failed_at=None if failure is None else failure.at + (failure.duration_s or 0.0),
            last_failure="" if failure is None else formatting.summarize_run(failure),
            completed=not view.paused if is_idle else member.completed,
            reason=self._explain_idle() if is_idle else member.reason,
        )

    def _explain_idle(self) -> str:
        if (job := self._current) is None:
            return "waits for its record" + (" in etcd" if self._rules.is_floating else f": {self._read_error}")
        next_run = "" if job.next_run_at is None else runs.format_time(job.next_run_at, self._rules.zone)
        return formatting.describe_idle_job(job.history, next_run, self.view.waits_for)
