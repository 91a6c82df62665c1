"""The agent supervisor: an actor that keeps the members of one agent running.

Messages, wakeups and the ends of processes become events. `core.agent.group` decides on them, and the other modules of
this package perform the effects. The state is written to a file, so the next supervisor adopts the running processes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from thespian.actors import ActorAddress

from quaestor_actors.actors.agent.adoption import adopt_members
from quaestor_actors.actors.agent.deferred_starts import ResultsBySpawnEffect
from quaestor_actors.actors.agent.host_starts import HostStartLimiter
from quaestor_actors.actors.agent.host_watch import SharedHostMonitor
from quaestor_actors.actors.agent.member_effects import perform_effects
from quaestor_actors.actors.agent.member_signals import signal_members
from quaestor_actors.actors.agent.parts import AgentParts
from quaestor_actors.actors.messages.agent import (
    ConfigureAgent,
    MemberCommandMessage,
    RegistryAvailable,
    StartAgent,
    convert_member_command_to_events,
)
from quaestor_actors.actors.messages.offers import OffersReply
from quaestor_actors.actors.messages.prober import HealthUpdate, ProberAvailable
from quaestor_actors.actors.messages.signals import SignalMembers
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.core.agent import start_slots
from quaestor_actors.core.agent.group import (
    apply_agent_events,
    are_all_members_stopped,
    find_next_agent_deadline,
    has_met_dependencies,
    mark_agent_unsupervised,
)
from quaestor_actors.core.agent.member_map import index_members
from quaestor_actors.core.agent.state import (
    AgentRestartRequested,
    AgentStartRequested,
    AgentStopRequested,
    DeadlineCheckDue,
    Dependencies,
    Event,
    MemberEventReported,
)
from quaestor_actors.core.hosts.grants import StoredFloatingJobHistory
from quaestor_actors.core.member.state import Effect, ProcessSpawned, RetryRequested, SupervisedMember
from quaestor_actors.core.spec import ShutdownAction
from quaestor_actors.core.states import AgentPhase, MemberState

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.job_runs import JobRunManager

MAX_PERIODIC_CHECK_INTERVAL_S = 10.0
"""The maximum seconds between two periodic checks, which save the state and measure memory.

A shorter heartbeat makes them more frequent.
"""


def _is_backing_off(member: SupervisedMember) -> bool:
    return member.state is MemberState.BACKING_OFF


class AgentSupervisor(AgentParts):
    """The actor that supervises the members of one agent."""

    job: JobRunManager | None = None
    """The manager of the job's runs, or None if the agent is a service."""
    _is_removed_for_good = False
    _last_member_count = 0

    def _start_agent(self, message: StartAgent) -> None:
        """Set up the supervisor, adopt the members that already run, and start the others.

        This handles the first message.
        """
        self.set_up(message)
        self._sync_job_with_plan()

        gate_events, reconfiguration = self.gate.update_blocking_reason(), self.specs.build_reconfigured_event()
        self.state, effects = adopt_members(self, reconfiguration)
        if message.dependencies.are_met or has_met_dependencies(self.state):
            self.gate.open()
        start = AgentStartRequested(can_start_members=self.gate.is_open, is_fresh_launch=message.is_fresh_launch)
        self.apply_events(reconfiguration, start, message.dependencies, *gate_events, effects=effects)
        self._run_periodic_check()
        monitor = self.get_shared_part(SharedHostMonitor)
        monitor.follow_directory(self, self.state_path.parent, self._run_periodic_check, file_name=self.state_path.name)
        self.report_ready()
        self.offers.enable()

    def _sync_job_with_plan(self) -> None:
        """Create, update or drop the manager of job runs, depending on whether the agent is now a job."""
        if self.plan.spec.job is None:
            self.job = None
            return
        # Few clusters have jobs, and the libraries for them take memory.
        from quaestor_actors.actors.agent.job_runs import JobRunManager  # noqa: PLC0415

        self.job = self.job or JobRunManager(self)
        self.job.apply_plan(self.plan, self.plan.spec.job)

    # From messages, wakeups and exits to events

    def receive(self, message: Any, _sender: ActorAddress) -> None:  # noqa: C901, PLR0912 - a table
        """Handle a message from the root actor or the prober."""
        match message:
            case StartAgent():
                self._start_agent(message)
            case Dependencies() if message == self.state.dependencies:
                """The root repeats them after the start, because they may have changed meanwhile."""
            case Dependencies():
                gate_events = self.gate.check_prerequisites()
                self.apply_events(*gate_events, *(self.gate.open() if message.are_met else ()), message)
            case ConfigureAgent():
                self._apply_new_plan(message)
            case AgentRestartRequested() | RetryRequested():
                self.apply_events(*self.gate.check_prerequisites(), message)
            case MemberCommandMessage():
                self.reporter.last_command_number = message.number
                if message.backup_job_history and self.job is not None:
                    self.job.restore_from_backup(message.backup_job_history)
                self.apply_events(*self.gate.check_prerequisites(), *convert_member_command_to_events(message))
            case SignalMembers():
                signal_members(self, message)
            case StoredFloatingJobHistory():
                if self.job is not None:
                    self.job.apply_history_from_etcd(message)
                    self.apply_events(DeadlineCheckDue())
            case RegistryAvailable():
                self.registrations.attach_registry(message.registry, message.registry_connection_number, self.state)
            case ProberAvailable():
                self.apply_events(*self.probes.attach_prober(message, self.state))
            case HealthUpdate():
                if self.probes.is_from_current_prober(message):
                    missed = self.probes.record_answer(self.state)
                    self.apply_events(*missed, *self.probes.convert_health_update_to_events(message))
            case OffersReply():
                self.apply_events(*self.offers.handle_reply(message, self.state))
            case StopActor():
                self._stop(message)
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _check_deadlines(self) -> None:
        may_restart = any(index_members(self.state.members).select(_is_backing_off))
        self.apply_events(
            *(self.gate.check_prerequisites() if may_restart else ()),
            *self.processes.measure_cpu_waits(self.state),
            *self.probes.report_prober_silence(self.state),
            DeadlineCheckDue(),
        )

    def on_start_slot_free(self) -> None:
        """Start the members that have waited for a slot. This timer is apart from that of the deadlines."""
        self._check_deadlines()

    def on_descriptors_handled(self) -> None:
        """Handle all simultaneous member exits together, so that the state file is written only once.

        Replacements are started first, because clients are waiting for them. Details of the exits, such as the last log
        line, are collected afterwards.
        """
        has_cleanups = self.stopper.begin_cleanups(self.state)
        if not (exits := self.processes.pop_pending_exits()):
            if has_cleanups:
                self.apply_events()
            return
        now = self.env.clock()
        spawn_results = self.starter.start_replacements(exits, self.state, now)
        has_started = any(isinstance(result.fact, ProcessSpawned) for result in spawn_results.values())
        gate_events = () if has_started else self.gate.check_prerequisites()
        facts = [MemberEventReported(member_id=each.member_id, fact=each.build_detailed_exit_event()) for each in exits]
        facts += self.starter.sockets.check_survivors((each.member_id for each in exits), self.state)
        # A start that has failed because of a missing prerequisite does not count as failed.
        self.apply_events(*gate_events, *facts, now=now, spawn_results=None if gate_events else spawn_results)

    def _apply_new_plan(self, message: ConfigureAgent) -> None:
        self.specs.remember_spec_of_running_members(self.state.members, self.plan.spec)
        self.specs.apply_plan(message.plan)
        self._sync_job_with_plan()
        reconfiguration = self.specs.build_reconfigured_event(by=message.scaled_by)
        self.apply_events(*self.gate.update_blocking_reason(), reconfiguration)
        self.probes.sync_watches(self.state)
        self.registrations.sync_registrations(self.state)
        self._run_periodic_check()
        self.poll_logs()

    def _run_periodic_check(self) -> None:
        """Save any unsaved state, and measure the members' memory if they are restarted above a memory limit."""
        # The directory of the state file may have been removed and made anew.
        self.recorder.save(self.state)
        if has_memory_limit := self.plan.member_rules.recycling_memory_bytes:
            self.apply_events(*self.processes.measure_memory(self.state.members))
        is_due_again = has_memory_limit or self.recorder.has_unsaved_changes
        interval_s = min(MAX_PERIODIC_CHECK_INTERVAL_S, self.plan.heartbeat_interval_s)
        # Agents that check at the same moment share one scan of the processes.
        at = (self.env.clock() // interval_s + 1) * interval_s
        self.call_at(self._run_periodic_check, at if is_due_again else None)

    # From events to effects

    def apply_events(
        self,
        *events: Event,
        effects: Sequence[Effect] = (),
        now: float | None = None,
        spawn_results: ResultsBySpawnEffect | None = None,
    ) -> None:
        """Feed events to the agent's state machine and perform its effects, until they cause no more events.

        Args:
            events: the events of the first decision.
            effects: the effects to perform before those of the first decision.
            now: the time of the first decision; None: the current one.
            spawn_results: the results of starts that the first decision asks for, and that were performed already.
        """
        pending: Sequence[Event] = events
        while pending:
            caused = self._decide(pending, self.env.clock() if now is None else now)
            pending = perform_effects(self, (*effects, *caused), spawn_results or {})
            effects, now = (), None
        self.orphans.advance()
        if facts := self.stopper.take_exits(self.state):
            ended = [each.member_id for each in facts]
            self.apply_events(*facts, *self.starter.sockets.check_survivors(ended, self.state))
        elif facts := self.starter.retry_deferred_starts(self.state):
            self.apply_events(*facts)
        else:
            self._sync_components_with_agent_state()

    def _decide(self, events: Sequence[Event], now: float) -> Sequence[Effect]:
        """Pass events to `core.agent.group`, or to `core.job.runs` for a job, and return the effects.

        Other agents get the start slots that this frees.
        """
        limiter = self.get_shared_part(HostStartLimiter) if self.plan.member_rules.needs_start_slot else None
        draw = self.env.random_fraction()
        if self.job is not None:
            self.state, effects = self.job.run_job_state_machine(self.state, events, now, draw)
        else:
            if self.starter.floating_step is not None:
                self.starter.floating_step.apply_events(self.state, events, now)
            rules = self.specs.choose_member_rules(self.state)
            free = None if limiter is None else limiter.free_start_slot_count
            self.state, effects = apply_agent_events(self.state, events, now, rules, draw, free_starts=free)
        if limiter is not None:
            start_times = start_slots.list_start_times(self.state)
            limiter.record_agent_starts(self, start_times, waits=start_slots.is_waiting_for_slot(self.state))
        return effects

    def _sync_components_with_agent_state(self) -> None:
        """Update probes, registrations and reports for the agent's new state, and exit if it has stopped."""
        if len(self.state.members) < self._last_member_count:
            self.processes.forget_removed_members(self.state.members)
        self._last_member_count = len(self.state.members)
        self.notifications.sync_listeners(self.state)
        self.probes.refresh_outdated_watches(self.state)
        self.probes.schedule_ping(self.state)
        self.registrations.refresh_outdated_registrations(self.state)
        self.offers.send_request_if_due()
        self.reporter.report_changes(self.state, self.job)
        if self.job is not None:
            self.job.log_started_and_ended_runs(self.state)
        times = (find_next_agent_deadline(self.state), None if self.job is None else self.job.next_check_at)
        self.call_at(self._check_deadlines, min((at for at in times if at is not None), default=None))
        is_stopping = self.state.phase is AgentPhase.STOPPING
        if is_stopping and are_all_members_stopped(self.state) and self.orphans.are_all_orphans_gone:
            self._finish_stop()

    # Stopping

    def _stop(self, message: StopActor) -> None:
        self._is_removed_for_good = message.is_removed_for_good
        if message.is_removed_for_good or self.plan.spec.shutdown_action is ShutdownAction.KILL:
            reason = "no longer configured" if message.is_removed_for_good else "cluster stop"
            self.apply_events(AgentStopRequested(reason=reason, force=message.force))
        else:
            self.state = mark_agent_unsupervised(self.state)
            self.recorder.save(self.state)
            self.orphans.kill_due_orphans_now()
            self._finish_stop()

    def _finish_stop(self) -> None:
        self.probes.detach_prober(is_removed_for_good=self._is_removed_for_good)
        if self._is_removed_for_good:
            self.recorder.remove_counters()
        group = self.state
        # Only the state file leads a later stop to the helpers that ended work has left.
        if are_all_members_stopped(group) and (
            group.phase is AgentPhase.STOPPING or not self.orphans.has_orphans(group.members)
        ):
            self.recorder.remove_state_file()
        self.finish()

    def on_exit(self) -> None:
        """Stop watching the members' processes and files, and leave the processes running."""
        self.get_shared_part(HostStartLimiter).record_agent_starts(self, (), waits=False)
        # After a crash in `_start_agent`, parts may be missing.
        for name in ("processes", "orphans", "stopper", "notifications"):
            if (part := getattr(self, name, None)) is not None:
                part.release_all()
