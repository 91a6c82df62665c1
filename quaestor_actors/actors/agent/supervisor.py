"""The agent supervisor: an actor that keeps the members of one agent running.

Messages, wakeups and the ends of processes become events. `core.agent.group` decides on them, and the other modules of
this package perform the effects. The state is written to a file, so the next supervisor adopts the running processes.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any

from thespian.actors import ActorAddress

from quaestor_actors.actors import event_ring
from quaestor_actors.actors.agent import (
    deferred_starts,
    gate,
    member_notifications,
    member_orphans,
    member_outputs,
    member_probes,
    member_relays,
    offer_requests,
)
from quaestor_actors.actors.agent.adoption import adopt_members
from quaestor_actors.actors.agent.decider import AgentDecider, DecisionInputs
from quaestor_actors.actors.agent.deferred_starts import MemberStarter, ResultsBySpawnEffect
from quaestor_actors.actors.agent.gate import AgentStartGate
from quaestor_actors.actors.agent.host_starts import HostStartLimiter
from quaestor_actors.actors.agent.host_watch import SharedHostMonitor
from quaestor_actors.actors.agent.member_effects import MemberEffectDispatcher
from quaestor_actors.actors.agent.member_notifications import MemberNotifications
from quaestor_actors.actors.agent.member_orphans import OrphanCleaner
from quaestor_actors.actors.agent.member_probes import MemberProbes
from quaestor_actors.actors.agent.member_processes import MemberProcesses
from quaestor_actors.actors.agent.member_signals import signal_members
from quaestor_actors.actors.agent.member_stops import MemberStopper
from quaestor_actors.actors.agent.offer_requests import OfferStatusPoller
from quaestor_actors.actors.agent.registrations import AgentRegistrations
from quaestor_actors.actors.agent.reporter import AgentReporter
from quaestor_actors.actors.agent.specifications import AgentSpecifications
from quaestor_actors.actors.agent.state_recorder import AgentStateAndEventWriter
from quaestor_actors.actors.carrier import CarriedActor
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
from quaestor_actors.actors.messages.supervision import ActorReady, ActorStopped, StopActor
from quaestor_actors.core.agent.group import are_all_members_stopped, has_met_dependencies, mark_agent_unsupervised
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
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import ShutdownAction
from quaestor_actors.core.states import AgentPhase, MemberState

PERIODIC_CHECK_WAKE_KEY = "periodic check"
MAX_PERIODIC_CHECK_INTERVAL_S = 10.0
"""The maximum seconds between two periodic checks, which save the state and measure memory.

A shorter heartbeat makes them more frequent.
"""


def _is_backing_off(member: SupervisedMember) -> bool:
    return member.state is MemberState.BACKING_OFF


class AgentSupervisor(CarriedActor):
    """The actor that supervises the members of one agent.

    It holds their state, and passes events and effects between its components.
    """

    _is_removed_for_good = False
    _last_member_count = 0

    def _start_agent(self, message: StartAgent) -> None:
        """Set up the supervisor, adopt the members that already run, and start the others.

        This handles the first message.
        """
        state_path, logs, tag = message.state_path, message.log_directory, str(message.state_path)
        environment = self.cache_result_during_message("environment", lambda: dict(message.environment))
        self._agent_specs = specs = AgentSpecifications(message.plan, state_path.parent.parent)
        self._start_gate = AgentStartGate(self, specs)
        self._state_recorder = AgentStateAndEventWriter(self, specs, state_path=state_path, log_directory=logs)
        ring = self._state_recorder.event_recorder
        self._notifications = MemberNotifications(
            self,
            specs,
            tag=tag,
            on_report=self._apply_events,
            follow_main_process=self._follow_main_process,
        )
        self._processes = MemberProcesses(
            self,
            specs,
            environment=environment,
            log_directory=logs,
            ring=ring,
            tag=tag,
            notifications=self._notifications,
        )
        self._orphan_cleaner = OrphanCleaner(self, self._processes, ring, tag=tag, on_change=self._apply_events)
        self._member_stopper = MemberStopper(self, specs, self._processes, self._orphan_cleaner, ring)
        self._member_starter = MemberStarter(self, specs, self._processes, self._orphan_cleaner)
        self._probes = MemberProbes(self, specs, self._notifications.report_health)
        self._registrations = AgentRegistrations(self, specs)
        self._offer_poller = OfferStatusPoller(self, specs)
        self._decider = AgentDecider(self, specs, self._member_starter, log_directory=logs, ring=ring)
        self._reporter = AgentReporter(self, specs, self._start_gate, self._member_starter, self._orphan_cleaner)
        self._effect_dispatcher = MemberEffectDispatcher(
            self,
            self._member_starter,
            self._processes,
            self._state_recorder,
            self._probes,
            self._registrations,
            self._member_stopper,
        )

        gate_events, reconfiguration = self._start_gate.update_blocking_reason(), specs.build_reconfigured_event()
        self._agent_state, effects = adopt_members(
            self, specs, self._processes, self._member_stopper, self._state_recorder.load(), reconfiguration
        )
        if message.dependencies.are_met or has_met_dependencies(self._agent_state):
            self._start_gate.open()
        start = AgentStartRequested(can_start_members=self._start_gate.is_open, is_fresh_launch=message.is_fresh_launch)
        self._apply_events(reconfiguration, start, message.dependencies, *gate_events, effects=effects)
        self._run_periodic_check()
        monitor = self.get_shared_part(SharedHostMonitor)
        monitor.follow_directory(self, state_path.parent, self._run_periodic_check, file_name=state_path.name)
        self.send(self.parent, ActorReady(identity=self.identity, pid=os.getpid()))
        self._offer_poller.enable(self._agent_state)

    # From messages, wakeups and exits to events

    def receive(self, message: Any, _sender: ActorAddress) -> None:  # noqa: C901, PLR0912 - a table
        """Handle a message from the root actor or the prober."""
        match message:
            case StartAgent():
                self._start_agent(message)
            case Dependencies():
                gate_events = self._start_gate.check_prerequisites()
                self._apply_events(*gate_events, *(self._start_gate.open() if message.are_met else ()), message)
            case ConfigureAgent():
                self._apply_new_plan(message)
            case AgentRestartRequested() | RetryRequested():
                self._apply_events(*self._start_gate.check_prerequisites(), message)
            case MemberCommandMessage():
                self._reporter.last_command_number = message.number
                if message.backup_job_history and self._decider.job is not None:
                    self._decider.job.restore_from_backup(message.backup_job_history)
                self._apply_events(*self._start_gate.check_prerequisites(), *convert_member_command_to_events(message))
            case SignalMembers():
                ring, is_job = self._state_recorder.event_recorder, self._decider.job is not None
                signal_members(self, message, self._agent_state, ring, is_job=is_job)
            case StoredFloatingJobHistory():
                if self._decider.job is not None:
                    self._decider.job.apply_history_from_etcd(message)
                    self._apply_events(DeadlineCheckDue())
            case RegistryAvailable():
                self._registrations.attach_registry(
                    message.registry, message.registry_connection_number, self._agent_state
                )
            case ProberAvailable():
                self._apply_events(*self._probes.attach_prober(message, self._agent_state))
            case HealthUpdate():
                if self._probes.is_from_current_prober(message):
                    missed = self._probes.record_answer(self._agent_state)
                    self._apply_events(*missed, *self._probes.convert_health_update_to_events(message))
            case OffersReply():
                self._apply_events(*self._offer_poller.handle_reply(message, self._agent_state))
            case StopActor():
                self._stop(message)
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Pass an expired timer on to the component of the supervisor that set it."""
        match key:
            case _ if key == PERIODIC_CHECK_WAKE_KEY:
                self._run_periodic_check()
            case deferred_starts.PORT_POLL_WAKE_KEY | member_orphans.CLEANUP_WAKE_KEY:
                self._apply_events()
            case member_notifications.NOTIFICATION_WAKE_KEY:
                self._notifications.check_deadlines()
            case member_probes.PROBER_PING_WAKE_KEY:
                self._probes.ping_prober(self._agent_state)
            case member_outputs.LOG_POLL_WAKE_KEY | member_relays.RELAY_REPAIR_WAKE_KEY:
                self._processes.poll_logs()
            case event_ring.EVENT_WRITE_RETRY_WAKE_KEY:
                self._state_recorder.event_recorder.write(())
            case offer_requests.OFFER_REQUEST_WAKE_KEY:
                self._offer_poller.send_request_if_due(self._agent_state)
            case gate.PREREQUISITE_POLL_WAKE_KEY:
                self._apply_events(*self._start_gate.check_prerequisites())
            case _:
                # A deadline has passed, or a start slot is free.
                may_restart = any(index_members(self._agent_state.members).select(_is_backing_off))
                gate_events = self._start_gate.check_prerequisites() if may_restart else ()
                self._apply_events(
                    *gate_events,
                    *self._processes.measure_cpu_waits(self._agent_state),
                    *self._probes.report_prober_silence(self._agent_state),
                    DeadlineCheckDue(),
                )

    def on_descriptors_handled(self) -> None:
        """Handle all simultaneous member exits together, so that the state file is written only once.

        Replacements are started first, because clients are waiting for them. Details of the exits, such as the last log
        line, are collected afterwards.
        """
        has_cleanups = self._member_stopper.begin_cleanups(self._agent_state)
        if not (exits := self._processes.pop_pending_exits()):
            if has_cleanups:
                self._apply_events()
            return
        moment = self._decider.sample_decision_inputs()
        spawn_results = self._member_starter.start_replacements(exits, self._agent_state, moment.now)
        has_started = any(isinstance(result.fact, ProcessSpawned) for result in spawn_results.values())
        gate_events = () if has_started else self._start_gate.check_prerequisites()
        facts = [MemberEventReported(member_id=each.member_id, fact=each.build_detailed_exit_event()) for each in exits]
        facts += self._member_starter.sockets.check_survivors((each.member_id for each in exits), self._agent_state)
        # A start that has failed because of a missing prerequisite does not count as failed.
        self._apply_events(*gate_events, *facts, moment=moment, spawn_results=None if gate_events else spawn_results)

    def _follow_main_process(self, member_id: str, pid: int) -> ProcessId | None:
        return self._processes.follow_main_process(member_id, pid)

    def _apply_new_plan(self, message: ConfigureAgent) -> None:
        self._agent_specs.remember_spec_of_running_members(self._agent_state.members, self._agent_specs.plan.spec)
        self._agent_specs.apply_plan(message.plan)
        self._decider.sync_job_with_plan()
        reconfiguration = self._agent_specs.build_reconfigured_event(by=message.scaled_by)
        self._apply_events(*self._start_gate.update_blocking_reason(), reconfiguration)
        self._probes.sync_watches(self._agent_state)
        self._registrations.sync_registrations(self._agent_state)
        self._run_periodic_check()
        self._processes.poll_logs()

    def _run_periodic_check(self) -> None:
        """Save any unsaved state, and measure the members' memory if they are restarted above a memory limit."""
        # The directory of the state file may have been removed and made anew.
        self._state_recorder.save(self._agent_state)
        if self._agent_specs.plan.member_rules.recycling_memory_bytes:
            self._apply_events(*self._processes.measure_memory(self._agent_state.members))
        is_due_again = (
            self._agent_specs.plan.member_rules.recycling_memory_bytes or self._state_recorder.has_unsaved_changes
        )
        interval_s = min(MAX_PERIODIC_CHECK_INTERVAL_S, self._agent_specs.plan.heartbeat_interval_s)
        # Agents that check at the same moment share one scan of the processes.
        at = (self.env.clock() // interval_s + 1) * interval_s
        self.wake_at(PERIODIC_CHECK_WAKE_KEY, at if is_due_again else None)

    # From events to effects

    def _apply_events(
        self,
        *events: Event,
        effects: Sequence[Effect] = (),
        moment: DecisionInputs | None = None,
        spawn_results: ResultsBySpawnEffect | None = None,
    ) -> None:
        """Feed events to the agent's state machine and perform its effects, until they cause no more events.

        Args:
            events: the events of the first decision.
            effects: the effects to perform before those of the first decision.
            moment: the time and random number of the first decision; None: current ones.
            spawn_results: the results of starts that the first decision asks for, and that were performed already.
        """
        pending: Sequence[Event] = events
        while pending:
            self._agent_state, caused = self._decider.run_state_machine(
                self._agent_state, pending, moment or self._decider.sample_decision_inputs()
            )
            pending = self._effect_dispatcher.perform_effects(
                (*effects, *caused), self._agent_state, spawn_results or {}
            )
            effects, moment = (), None
        self._orphan_cleaner.advance()
        if facts := self._member_stopper.take_exits(self._agent_state):
            ended = [each.member_id for each in facts]
            self._apply_events(*facts, *self._member_starter.sockets.check_survivors(ended, self._agent_state))
        elif facts := self._member_starter.retry_deferred_starts(self._agent_state):
            self._apply_events(*facts)
        else:
            self._sync_components_with_agent_state()

    def _sync_components_with_agent_state(self) -> None:
        """Update probes, registrations and reports for the agent's new state, and exit if it has stopped."""
        is_stopping, have_stopped = (
            self._agent_state.phase is AgentPhase.STOPPING,
            are_all_members_stopped(self._agent_state),
        )
        if len(self._agent_state.members) < self._last_member_count:
            self._processes.forget_removed_members(self._agent_state.members)
        self._last_member_count = len(self._agent_state.members)
        self._notifications.sync_listeners(self._agent_state)
        self._probes.refresh_outdated_watches(self._agent_state)
        self._probes.schedule_ping(self._agent_state)
        self._registrations.refresh_outdated_registrations(self._agent_state)
        self._offer_poller.send_request_if_due(self._agent_state)
        self._reporter.report_changes(self._agent_state, self._decider.job)
        if self._decider.job is not None:
            self._decider.job.log_started_and_ended_runs(self._agent_state)
        self._decider.schedule_next_decision(self._agent_state)
        if is_stopping and have_stopped and self._orphan_cleaner.are_all_orphans_gone:
            self._finish_stop()

    # Stopping

    def _stop(self, message: StopActor) -> None:
        self._is_removed_for_good = message.is_removed_for_good
        if message.is_removed_for_good or self._agent_specs.plan.spec.shutdown_action is ShutdownAction.KILL:
            reason = "no longer configured" if message.is_removed_for_good else "cluster stop"
            self._apply_events(AgentStopRequested(reason=reason, force=message.force))
        else:
            self._agent_state = mark_agent_unsupervised(self._agent_state)
            self._state_recorder.save(self._agent_state)
            self._orphan_cleaner.kill_due_orphans_now()
            self._finish_stop()

    def _finish_stop(self) -> None:
        self._probes.detach_prober(is_removed_for_good=self._is_removed_for_good)
        if self._is_removed_for_good:
            self._state_recorder.remove_counters()
        group = self._agent_state
        # Only the state file leads a later stop to the helpers that ended work has left.
        if are_all_members_stopped(group) and (
            group.phase is AgentPhase.STOPPING or not self._orphan_cleaner.has_orphans(group.members)
        ):
            self._state_recorder.remove_state_file()
        self.send(self.parent, ActorStopped(identity=self.identity))
        self.end()

    def on_exit(self) -> None:
        """Stop watching the members' processes and files, and leave the processes running."""
        self.get_shared_part(HostStartLimiter).record_agent_starts(self, (), waits=False)
        # After a crash in `_start_agent`, parts may be missing.
        for name in ("_processes", "_orphan_cleaner", "_member_stopper", "_notifications"):
            if (part := getattr(self, name, None)) is not None:
                part.release_all()
