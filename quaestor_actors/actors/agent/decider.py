"""Feeds an agent's events to its pure state machine.

That is `core.agent.group` for a service, and `core.job.runs` for a job.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.actors.agent.deferred_starts import MemberStarter
from quaestor_actors.actors.agent.host_starts import HostStartLimiter
from quaestor_actors.actors.agent.specifications import AgentSpecifications
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.event_ring import EventRecorder
from quaestor_actors.core.agent import start_slots
from quaestor_actors.core.agent.group import AgentStateAndEffects, apply_agent_events, find_next_agent_deadline
from quaestor_actors.core.agent.state import AgentState, Event
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.job_runs import JobRunManager

NEXT_DECISION_WAKE_KEY = "deadlines"


@dataclass(frozen=True, slots=True, kw_only=True)
class DecisionInputs:
    """The current time and the random number that are passed to one call of an agent's state machine."""

    now: float
    random_fraction: float


class AgentDecider:
    """Calls an agent's state machine with the time, the supervision rules and the free start slots.

    It also schedules the next call.
    """

    def __init__(
        self,
        owner: CarriedActor,
        specs: AgentSpecifications,
        starts: MemberStarter,
        *,
        log_directory: Path,
        ring: EventRecorder,
    ) -> None:
        """Create the decider, and load the job's run history if the agent is a job.

        `owner` is the agent's supervisor. Its timer `NEXT_DECISION_WAKE_KEY` fires when the state machine must run
        again.
        """
        self._supervisor = owner
        self._agent_specs = specs
        self._member_starter = starts
        self._log_directory = log_directory
        self._event_recorder = ring
        self.job: JobRunManager | None = None
        """The manager of the job's runs, or None if the agent is a service."""
        self.sync_job_with_plan()

    def sync_job_with_plan(self) -> None:
        """Create, update or drop the manager of job runs, depending on whether the agent is now a job."""
        plan = self._agent_specs.plan
        if plan.spec.job is None:
            self.job = None
            return
        if self.job is None:
            # Few clusters have jobs, and the libraries for them take memory.
            from quaestor_actors.actors.agent.job_runs import JobRunManager  # noqa: PLC0415
            from quaestor_actors.adapters.records.job_file import JobHistoryFile  # noqa: PLC0415 - only jobs need it

            file = JobHistoryFile(
                self._log_directory, plan.spec.agent_type, runtime=self._agent_specs.runtime_directory
            )
            self.job = JobRunManager(self._supervisor, file=file, ring=self._event_recorder)
        self.job.apply_plan(plan, plan.spec.job)

    def sample_decision_inputs(self) -> DecisionInputs:
        """Return the current time, and a new random number."""
        return DecisionInputs(now=self._supervisor.env.clock(), random_fraction=self._supervisor.env.random_fraction())

    def run_state_machine(self, group: AgentState, events: Sequence[Event], at: DecisionInputs) -> AgentStateAndEffects:
        """Apply events to the agent's state, and return the new state and the effects to perform.

        Other agents get the start slots that this frees.
        """
        limiter = (
            self._supervisor.get_shared_part(HostStartLimiter)
            if self._agent_specs.plan.member_rules.needs_start_slot
            else None
        )
        if self.job is not None:
            group, effects = self.job.run_job_state_machine(group, events, at.now, at.random_fraction)
        else:
            self._member_starter.update_floating_one_off_state(group, events, at.now)
            rules, free = (
                self._agent_specs.choose_member_rules(group),
                None if limiter is None else limiter.free_start_slot_count,
            )
            group, effects = apply_agent_events(group, events, at.now, rules, at.random_fraction, free_starts=free)
        if limiter is not None:
            start_times = start_slots.list_start_times(group)
            limiter.record_agent_starts(self._supervisor, start_times, waits=start_slots.is_waiting_for_slot(group))
        return group, effects

    def schedule_next_decision(self, group: AgentState) -> None:
        """Schedule a wakeup of the supervisor for the next deadline of the agent or its job."""
        times = (find_next_agent_deadline(group), None if self.job is None else self.job.next_check_at)
        self._supervisor.wake_at(NEXT_DECISION_WAKE_KEY, min((at for at in times if at is not None), default=None))
