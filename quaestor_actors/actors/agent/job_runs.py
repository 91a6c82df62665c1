"""Runs a scheduled job for its agent's supervisor, and stores the history of the job's runs.

The decisions are in `core.job.runs`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.messages.agent import AgentPlan
from quaestor_actors.actors.messages.view import JobView, MemberView
from quaestor_actors.adapters.records.job_file import JobHistoryFile
from quaestor_actors.core.agent import group as groups
from quaestor_actors.core.agent.state import AgentState, Event
from quaestor_actors.core.hosts.grants import StoredFloatingJobHistory
from quaestor_actors.core.job import formatting, runs
from quaestor_actors.core.job.record import (
    JobHistory,
    JobRun,
    format_job_record,
    merge_restored_history,
    parse_job_record,
)
from quaestor_actors.core.job.runs import JobDecisionInputs, JobRules, JobState
from quaestor_actors.core.member.state import Effect
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.core.spec import JobSpec
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.time_zone import load_time_zone

HISTORY_RETRY_INTERVAL_S = 2.0
"""The seconds to wait before a failed read or write of the job's history is retried."""


class JobRunManager:
    """Decides when one scheduled job runs on this host, and keeps the history of its runs. Call `apply_plan` first."""

    _job_rules: JobRules

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._history_file = JobHistoryFile(
            agent.log_directory, agent.plan.spec.agent_type, runtime=agent.specs.runtime_directory
        )
        self._job_state: JobState | None = None
        """The state of the job, or None while its history is not loaded.

        The job must not run in that time.
        """
        self._fencing_token: int | None = None
        """The fencing token of this host's permission to run the job, if the job is floating."""
        self._history_fencing_token: int | None = None
        """The fencing token under which the job's history was read from etcd."""
        self.next_check_at: float | None = None
        """The monotonic time at which `run_job_state_machine` must be called without an event, or None for never."""
        self._is_history_saved = True
        self._history_read_error = ""
        """The reason why the job's history cannot be read yet, or empty if there is no such problem."""
        self._unreported_runs: list[JobRun] = []
        self._queued_operator_commands: list[Event] = []
        """The operator commands that arrived before the job's history was loaded."""

    def apply_plan(self, plan: AgentPlan, spec: JobSpec) -> None:
        """Apply the job's rules and fencing token from the agent's plan, and load its history if needed."""
        agent, is_floating = plan.spec, plan.spec.floating is not None
        self._job_rules = JobRules(
            member_id=str(MemberName.build(agent.agent_type, 1)),
            spec=spec,
            zone=load_time_zone(spec.time_zone),
            member_rules=plan.member_rules,
            host=plan.host,
            is_floating=is_floating,
            is_held=plan.is_drained,
        )
        self._fencing_token = agent.token(1)
        if not is_floating and (self._job_state is None or self._history_fencing_token is not None):
            self._load_job_history()

    def _load_job_history(self) -> None:
        self._job_state, self._history_fencing_token, self._history_read_error = JobState(), None, ""
        try:
            self._job_state = JobState(history=self._history_file.load())
            self._is_history_saved = not self._history_file.has_unsaved_history
        except UnresponsiveError as error:
            # The job may be paused, or have run already.
            self._job_state, self._history_read_error = None, str(error)
        except (OSError, ValueError) as error:
            self._agent.log.error(  # noqa: TRY400 - no bug
                "%s cannot be read, so the job loses its history and any pause: %s", self._history_file.path, error
            )

    def apply_history_from_etcd(self, stored: StoredFloatingJobHistory) -> None:
        """Apply the history of a floating job that was read from etcd.

        Under a new fencing token it replaces whatever this host knew.
        """
        if stored.token != self._fencing_token:
            return
        try:
            record = parse_job_record(stored.text) if stored.text else None
        except ValueError as error:
            self._agent.log.error(  # noqa: TRY400 - no bug
                "the record of %s in the store cannot be used: %s", self._job_rules.member_id, error
            )
            record = None
        if self._job_state is None or self._history_fencing_token != stored.token:
            self._job_state, self._history_fencing_token = JobState(history=record or JobHistory()), stored.token
        self._job_state = replace(self._job_state, run_stored_in_etcd=None if record is None else record.current_run)

    def restore_from_backup(self, text: str) -> None:
        """Restore the job's history from a backup.

        Whether the job is paused does not change here. The operator's command that carries the backup sets that
        afterwards.
        """
        if self._job_state is None or self._job_rules.is_floating:
            self._agent.log.error("%s cannot take the record of a backup now", self._job_rules.member_id)
            return
        record = replace(
            merge_restored_history(parse_job_record(text), self._job_state.history),
            paused=self._job_state.history.paused,
        )
        self._job_state = replace(self._job_state, history=record)
        self._save_job_history(record)

    @property
    def _job_state_if_up_to_date(self) -> JobState | None:
        """The job's state, or None if the job is floating and its history in memory may be outdated.

        The history is up to date only if it was read from etcd under this host's current fencing token.
        """
        is_outdated = self._job_rules.is_floating and (
            self._history_fencing_token is None or self._fencing_token not in {None, self._history_fencing_token}
        )
        return None if is_outdated else self._job_state

    @property
    def history_for_etcd(self) -> StoredFloatingJobHistory | None:
        """The history of a floating job that should be stored in etcd.

        It is None if the job does not float, or has not run on this host.
        """
        if self._job_state is None or self._history_fencing_token is None:
            return None
        return StoredFloatingJobHistory(
            token=self._history_fencing_token, text=format_job_record(self._job_state.history)
        )

    def run_job_state_machine(
        self, group: AgentState, events: Sequence[Event], now: float, draw: float
    ) -> tuple[AgentState, tuple[Effect, ...]]:
        """Apply events to the job, save its history, and return the agent's new state and the effects.

        This is the counterpart of `core.agent.group` for jobs.
        """
        if self._job_state is None and not self._job_rules.is_floating:
            self._load_job_history()
        job = self._job_state_if_up_to_date
        if job is None:
            self.next_check_at = None if self._job_rules.is_floating else now + HISTORY_RETRY_INTERVAL_S
            self._queued_operator_commands += filter(runs.is_operator_command, events)
            others = (event for event in events if not runs.is_operator_command(event))
            return groups.apply_agent_events(group, others, now, self._job_rules.member_rules, draw)
        events, self._queued_operator_commands = [*self._queued_operator_commands, *events], []
        moment = JobDecisionInputs(monotonic=now, wall_time=self._agent.env.wall_clock(), random_number=draw)
        step = runs.decide_job(job, group, events, moment, self._job_rules)
        self._job_state, self.next_check_at = step.job, step.next_check_at
        self._unreported_runs += step.started_or_ended_runs
        if not self._job_rules.is_floating and (step.job.history != job.history or not self._is_history_saved):
            self._save_job_history(step.job.history)
        if not self._is_history_saved:
            retry_at = now + HISTORY_RETRY_INTERVAL_S
            self.next_check_at = min(self.next_check_at or retry_at, retry_at)
        return step.agent_state, step.effects

    def _save_job_history(self, record: JobHistory) -> None:
        """Write the job's history to its file, and log a failure instead of raising it.

        On a full disk the job still runs, because it may be the one that frees space.
        """
        try:
            self._history_file.save(record)
        except OSError as error:
            if self._is_history_saved:
                self._agent.log.error("cannot write %s: %s", self._history_file.path, error.strerror or error)  # noqa: TRY400 - a full disk is no bug
            self._is_history_saved = False
        else:
            self._is_history_saved = True

    def log_started_and_ended_runs(self, group: AgentState) -> None:
        """Write an event for each run of the job that has begun or ended.

        Call this after the start, which gives the pid.
        """
        member_id, unreported_runs, self._unreported_runs = self._job_rules.member_id, self._unreported_runs, []
        pid = member.pid if (member := group.members.get(member_id)) is not None else None
        events = self._agent.events
        events.write([formatting.build_run_event(run, member_id, at=events.now, pid=pid) for run in unreported_runs])

    @property
    def view(self) -> JobView:
        """The job's schedule and recent runs, as status output and the API show them."""
        job = self._job_state_if_up_to_date or JobState()
        record = job.history
        return JobView(
            schedule=self._job_rules.spec.schedule,
            time_zone=str(self._job_rules.zone),
            next_at=job.next_run_at,
            paused=bool(record.paused),
            is_due=record.due is not None,
            runs=record.runs,
            verdict=record.last_succeeded_or_failed_run,
            succeeded_at=record.last_success_at,
            totals=tuple(sorted(record.totals.items())),
            awaits_record=bool(self._history_read_error) or self._job_state_if_up_to_date is None,
            is_held=self._job_rules.is_held,
        )

    def add_job_status_to_member_view(self, member: MemberView) -> MemberView:
        """Return a member's view with the job's status added.

        Between runs the member shows as completed, and names the next run.
        """
        if member.member != self._job_rules.member_id:
            return member
        job, view = self._job_state_if_up_to_date, self.view
        failure = view.verdict if view.verdict is not None and view.verdict.has_failed else None
        member = replace(
            member,
            job=view,
            port=None,
            restarts=0,
            failed_at=None if failure is None else failure.at + (failure.duration_s or 0.0),
            last_failure="" if failure is None else formatting.summarize_run(failure),
        )
        if member.state != MemberState.STOPPED:
            return member
        if job is None:
            where = " in etcd" if self._job_rules.is_floating else f": {self._history_read_error}"
            return replace(member, completed=True, reason=f"waits for its record{where}")
        next_run = "" if job.next_run_at is None else runs.format_schedule_time(job.next_run_at, self._job_rules.zone)
        return replace(member, completed=not view.paused, reason=formatting.describe_idle_job(job.history, next_run))
