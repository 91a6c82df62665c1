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
from quaestor_actors.actors.agent import deferred_starts, gate, member_orphans, member_outputs, offer_requests
from quaestor_actors.actors.agent.adoption import adopt_members
from quaestor_actors.actors.agent.decider import AgentDecider, DecisionMoment
from quaestor_actors.actors.agent.deferred_starts import DeferredStarts, SpawnResults
from quaestor_actors.actors.agent.gate import AgentGate
from quaestor_actors.actors.agent.host_starts import HostStartLimiter
from quaestor_actors.actors.agent.host_watch import SharedHostMonitor
from quaestor_actors.actors.agent.member_effects import MemberEffects
from quaestor_actors.actors.agent.member_orphans import MemberOrphans
from quaestor_actors.actors.agent.member_probes import MemberProbes
from quaestor_actors.actors.agent.member_processes import MemberProcesses
from quaestor_actors.actors.agent.offer_requests import OfferRequests
from quaestor_actors.actors.agent.registrations import AgentRegistrations
from quaestor_actors.actors.agent.reporter import AgentReporter
from quaestor_actors.actors.agent.specifications import AgentSpecifications
from quaestor_actors.actors.agent.state_recorder import AgentStateRecorder
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.messages.agent import (
    CommandMembers,
    ConfigureAgent,
    OpenAgent,
    RegistryAvailable,
    StartAgent,
    build_command_events,
)
from quaestor_actors.actors.messages.offers import OffersReply
from quaestor_actors.actors.messages.prober import HealthUpdate, ProberAvailable
from quaestor_actors.actors.messages.supervision import ActorReady, ActorStopped, StopActor
from quaestor_actors.core.agent.group import are_all_stopped, release_group
from quaestor_actors.core.agent.state import DeadlinesDue, Event, MemberFactReported, ReplaceAll, StartAll, StopAll
from quaestor_actors.core.hosts.grants import JobRecord
from quaestor_actors.core.member.state import Effect, ProcessSpawned
from quaestor_actors.core.spec import ShutdownAction
from quaestor_actors.core.states import AgentPhase, MemberState

PERIODIC_CHECK_KEY = "periodic check"
MAX_CHECK_INTERVAL_S = 10.0
"""The maximum seconds between two periodic checks, which save the state and measure memory.

A shorter heartbeat makes them more frequent.
"""


class AgentSupervisor(CarriedActor):
    """The actor that supervises the members of one agent.

    It holds their state, and passes events and effects between its components.
    """

    def _start_agent(self, message: StartAgent) -> None:
        """Set up the supervisor, adopt the members that already run, and start the others.

        This handles the first message.
        """
        state_path, logs, tag = message.state_path, message.log_directory, str(message.state_path)
        environment = self.compute_once_per_handler("environment", lambda: dict(message.environment))
        self._specs = specs = AgentSpecifications(message.plan, state_path.parent.parent)
        self._gate = AgentGate(self, specs, is_open=message.gate_open)
        self._recorder = AgentStateRecorder(self, specs, state_path=state_path, log_directory=logs)
        ring = self._recorder.ring
        self._processes = MemberProcesses(self, specs, environment=environment, log_directory=logs, ring=ring, tag=tag)
        self._orphans = MemberOrphans(self, tag=tag, on_gone=self._apply_events)
        self._starts = DeferredStarts(self, specs, self._processes, self._orphans)
        self._probes = MemberProbes(self, specs)
        self._registrations = AgentRegistrations(self, specs)
        self._offers = OfferRequests(self, specs)
        self._decider = AgentDecider(self, specs, self._starts, log_directory=logs, ring=ring)
        self._reporter = AgentReporter(self, specs, self._gate, self._starts, self._orphans)
        self._effects = MemberEffects(
            self, specs, self._starts, self._processes, self._recorder, self._probes, self._registrations
        )

        gate_events, reconfiguration = self._gate.check_new_plan(), specs.build_reconfigured_event()
        self._group, effects = adopt_members(self, specs, self._processes, self._recorder.load(), reconfiguration)
        start = StartAll(is_gate_open=self._gate.is_open, is_fresh_launch=message.fresh)
        self._apply_events(reconfiguration, start, *gate_events, effects=effects)
        self._run_periodic_check()
        monitor = self.get_shared_part(SharedHostMonitor)
        monitor.follow_directory(self, state_path.parent, self._run_periodic_check, with_names=True)
        self.send(self.parent, ActorReady(identity=self.identity, pid=os.getpid()))
        self._offers.enable(self._group)

    # From messages, wakeups and exits to events

    def receive(self, message: Any, _sender: ActorAddress) -> None:  # noqa: C901, PLR0912 - a table
        """Handle a message from the root actor or the prober."""
        match message:
            case StartAgent():
                self._start_agent(message)
            case OpenAgent():
                self._apply_events(*self._gate.open())
            case ConfigureAgent():
                self._configure(message)
            case ReplaceAll():
                self._apply_events(*self._gate.check_prerequisites(), message)
            case CommandMembers():
                self._reporter.command_number = message.number
                if message.record and self._decider.job is not None:
                    self._decider.job.restore_from_backup(message.record)
                self._apply_events(*self._gate.check_prerequisites(), *build_command_events(message))
            case JobRecord():
                if self._decider.job is not None:
                    self._decider.job.apply_stored_record(message)
                    self._apply_events(DeadlinesDue())
            case RegistryAvailable():
                self._registrations.attach_registry(message.registry, message.epoch, self._group)
            case ProberAvailable():
                self._probes.attach_prober(message, self._group)
            case HealthUpdate():
                if self._probes.is_from_current_prober(message):
                    self._apply_events(*self._probes.extract_facts(message))
            case OffersReply():
                self._apply_events(*self._offers.handle_reply(message, self._group))
            case StopActor():
                self._stop(message)
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Pass an expired timer on to the component of the supervisor that set it."""
        match key:
            case _ if key == PERIODIC_CHECK_KEY:
                self._run_periodic_check()
            case deferred_starts.WAKE_KEY | member_orphans.SCAN_KEY:
                self._apply_events()
            case member_orphans.WAKE_KEY:
                self._orphans.kill_signalled_orphans()
            case member_outputs.WAKE_KEY:
                self._processes.poll_logs()
            case event_ring.WAKE_KEY:
                self._recorder.ring.write(())
            case offer_requests.WAKE_KEY:
                self._offers.send_request_if_due(self._group)
            case gate.WAKE_KEY:
                self._apply_events(*self._gate.check_prerequisites())
            case _:
                # A deadline has passed, or a start slot is free.
                may_restart = any(member.state is MemberState.BACKING_OFF for member in self._group.members.values())
                gate_events = self._gate.check_prerequisites() if may_restart else ()
                self._apply_events(*gate_events, *self._processes.measure_cpu_waits(self._group), DeadlinesDue())

    def on_descriptors_handled(self) -> None:
        """Handle all member exits that happened at the same time together, so the state is written only once.

        Clients wait for the next processes. So these start before the readable details of the exits are looked up.
        """
        if not (exits := self._processes.take_exits()):
            return
        moment = self._decider.sample_moment()
        spawn_results = self._starts.start_replacements(exits, self._group, moment.now)
        has_started = any(isinstance(result.fact, ProcessSpawned) for result in spawn_results.values())
        gate_events = () if has_started else self._gate.check_prerequisites()
        facts = [MemberFactReported(member_id=each.member_id, fact=each.explain()) for each in exits]
        # A start that has failed because of a missing prerequisite does not count as failed.
        self._apply_events(*gate_events, *facts, moment=moment, spawn_results=None if gate_events else spawn_results)

    def _configure(self, message: ConfigureAgent) -> None:
        self._specs.remember_spec(self._group.members, self._specs.plan.spec)
        self._specs.apply_plan(message.plan)
        self._decider.sync_job()
        reconfiguration = self._specs.build_reconfigured_event(by=message.by)
        self._apply_events(*self._gate.check_new_plan(), reconfiguration)
        self._probes.sync_watches(self._group)
        self._registrations.sync(self._group)
        self._run_periodic_check()
        self._processes.poll_logs()

    def _run_periodic_check(self) -> None:
        """Save any unsaved state, and measure the members' memory if they are restarted above a memory limit."""
        # The directory of the state file may have been removed and made anew.
        self._recorder.save(self._group)
        if self._specs.plan.rules.recycling_bytes:
            self._apply_events(*self._processes.measure_memory(self._group.members))
        is_due_again = self._specs.plan.rules.recycling_bytes or self._recorder.has_unsaved_changes
        interval_s = min(MAX_CHECK_INTERVAL_S, self._specs.plan.heartbeat_interval_s)
        self.wake_at(PERIODIC_CHECK_KEY, self.env.clock() + interval_s if is_due_again else None)

    # From events to effects

    def _apply_events(
        self,
        *events: Event,
        effects: Sequence[Effect] = (),
        moment: DecisionMoment | None = None,
        spawn_results: SpawnResults | None = None,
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
            self._group, caused = self._decider.decide(self._group, pending, moment or self._decider.sample_moment())
            pending = self._effects.perform_all((*effects, *caused), self._group, spawn_results or {})
            effects, moment = (), None
        if facts := self._starts.retry_deferred(self._group):
            self._apply_events(*facts)
        else:
            self._finish_decisions()

    def _finish_decisions(self) -> None:
        """Update probes, registrations and reports for the agent's new state, and exit if it has stopped."""
        is_stopping, have_stopped = self._group.phase is AgentPhase.STOPPING, are_all_stopped(self._group)
        if have_stopped or not is_stopping:
            self._orphans.signal_orphans(self._specs.stop_signal)
        self._probes.refresh_outdated(self._group)
        self._registrations.refresh_outdated(self._group)
        self._offers.send_request_if_due(self._group)
        self._reporter.report_changes(self._group, self._decider.job)
        if self._decider.job is not None:
            self._decider.job.write_events(self._group)
        self._decider.schedule_next_decision(self._group)
        if is_stopping and have_stopped and self._orphans.are_gone:
            self._finish_stop()

    # Stopping

    def _stop(self, message: StopActor) -> None:
        if message.is_leaving or self._specs.plan.spec.shutdown_action is ShutdownAction.KILL:
            reason = "no longer configured" if message.is_leaving else "cluster stop"
            self._apply_events(StopAll(reason=reason, force=message.force))
        else:
            self._group = release_group(self._group)
            self._recorder.save(self._group)
            self._finish_stop()

    def _finish_stop(self) -> None:
        self._probes.unwatch_all()
        if are_all_stopped(self._group):
            self._recorder.remove()
        self.send(self.parent, ActorStopped(identity=self.identity))
        self.end()

    def on_exit(self) -> None:
        """Stop watching the members' processes and files, and leave the processes running."""
        self.get_shared_part(HostStartLimiter).update_agent(self, (), waits=False)
        # After a crash in `_start_agent`, parts may be missing.
        for part in (getattr(self, "_processes", None), getattr(self, "_orphans", None)):
            if part is not None:
                part.release_all()
