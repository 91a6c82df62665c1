"""The supervisor of one agent: the actor that keeps its members running.

Messages, timers and exits become events. `core/agent/supervision.py` decides on them, and the other modules of this
package perform the effects. What comes of those is the next round of events:

    on_descriptors_handled   a member has exited    ->  DeregisterMember, SpawnProcess
    apply_events             its process exists     ->  StartProbe
    receive                  the prober says so     ->  RegisterMember

Each state is written to a file, so that the next supervisor adopts the running processes if this one dies.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, assert_never

from thespian.actors import ActorAddress

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.gate import Gate, StartLimiter
from quaestor_actors.actors.agent.host_watch import AdoptionScan, HostWatch
from quaestor_actors.actors.agent.notifications import Notifications
from quaestor_actors.actors.agent.offer_requests import OfferRequests
from quaestor_actors.actors.agent.pool_requests import PoolRequests
from quaestor_actors.actors.agent.probes import Probes
from quaestor_actors.actors.agent.processes import Processes
from quaestor_actors.actors.agent.recorder import Recorder
from quaestor_actors.actors.agent.registrations import Registrations
from quaestor_actors.actors.agent.reporter import Reporter
from quaestor_actors.actors.agent.signals import signal_members
from quaestor_actors.actors.agent.starts import Starts
from quaestor_actors.actors.agent.stops import Orphans, Stops
from quaestor_actors.actors.messages.agent import (
    ConfigureAgent,
    MemberCommand,
    MemberCommandMessage,
    RegistryAvailable,
    StartAgent,
    translate_command,
)
from quaestor_actors.actors.messages.offers import AskPools, OffersReply
from quaestor_actors.actors.messages.operator import SignalMembers
from quaestor_actors.actors.messages.prober import HealthUpdate, ProberAvailable
from quaestor_actors.actors.messages.supervision import StopActor
from quaestor_actors.core.agent import adoption, start_slots
from quaestor_actors.core.agent.member_map import index_members
from quaestor_actors.core.agent.quick_restart import predict_restarts
from quaestor_actors.core.agent.state import (
    AgentRestartRequested,
    AgentSpecChanged,
    AgentStartRequested,
    AgentStopRequested,
    DeadlineCheckDue,
    Dependencies,
    Event,
    ToMember,
)
from quaestor_actors.core.agent.supervision import decide_agent, resume_agent
from quaestor_actors.core.hosts.grants import StoredFloatingJobHistory
from quaestor_actors.core.member.state import (
    DeregisterMember,
    Effect,
    EndOrphans,
    KillProcess,
    LogStacks,
    Member,
    ProcessSpawned,
    PromoteSuccessor,
    RegisterMember,
    RetryRequested,
    SpawnProcess,
    StartProbe,
    StopProbe,
    TerminateProcess,
    WatchIdle,
    to_successor_id,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import ShutdownAction
from quaestor_actors.core.states import AgentPhase, MemberState

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.job_runs import JobRuns

MAX_UPKEEP_INTERVAL_S = 10.0


class AgentSupervisor(AgentContext):
    job: JobRuns | None = None
    _is_removed = False
    _member_count = 0

    # From exits, messages and timers to events

    def on_descriptors_handled(self) -> None:
        """Handle all exits of one moment together, so that the state file is written only once."""
        has_cleanups = self.stops.begin_cleanups()
        if not (exits := self.processes.take_exits()):
            if has_cleanups:
                self.apply_events()
            return
        # Clients wait for the restarts. So the certain ones come before the decision, and before any log is read.
        now = self.env.clock()
        certain = predict_restarts(self.state, {each.member_id: each.event for each in exits}, now, self.rules)
        started = {effect: self.starts.start(effect) for effect in certain}
        # A start that has failed because of a missing prerequisite does not count as failed.
        blocks = () if any(isinstance(each.event, ProcessSpawned) for each in started.values()) else self.gate.check()
        events = [ToMember(each.member_id, each.explain()) for each in exits]
        survivors = self.starts.sockets.check_survivors(events)
        self.apply_events(*blocks, *events, *survivors, now=now, started=None if blocks else started)

    def receive(self, message: Any, _sender: ActorAddress) -> None:  # noqa: C901, PLR0912 - a table
        match message:
            case StartAgent():
                self._start(message)
            case HealthUpdate():
                if self.probes.is_current(message):
                    self.apply_events(*self.probes.read_update(message))
            case ProberAvailable():
                self.apply_events(*self.probes.attach(message))
            case RegistryAvailable():
                self.registrations.attach(message)
            case Dependencies() if message == self.state.dependencies:
                """The root repeats them after the start, because they may have changed meanwhile."""
            case Dependencies():
                self.apply_events(*self.gate.check(), *(self.gate.open() if message.are_met else ()), message)
            case ConfigureAgent():
                self._configure(message)
            case AgentRestartRequested() | RetryRequested():
                self.apply_events(*self.gate.check(), message)
            case MemberCommandMessage():
                self.reporter.last_command_number = message.number
                if message.backup_job_history and self.job is not None:
                    self.job.restore(message.backup_job_history)
                self.apply_events(*self.gate.check(), *translate_command(message))
                if message.command in {MemberCommand.START, MemberCommand.RESTART, MemberCommand.RESTART_ROLLING}:
                    self.pools.forgive()
            case SignalMembers():
                signal_members(self, message)
            case StoredFloatingJobHistory():
                if self.job is not None:
                    self.job.take_stored(message)
                    self.apply_events(DeadlineCheckDue())
            case AskPools():
                self.pools.ask_soon()
            case OffersReply() if answered := self.pools.read_reply(message):
                may_start = any(each.wanted for each in answered.answers)
                self.apply_events(*(self.gate.check() if may_start else ()), answered)
            case OffersReply():
                self.apply_events(*self.offers.read_reply(message))
            case StopActor():
                self._stop(message)
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def _check_deadlines(self) -> None:
        blocks = self.gate.check() if any(index_members(self.state.members).select(_is_backing_off)) else ()
        extensions = *self.processes.measure_cpu_waits(), *self.probes.report_silence()
        self.apply_events(*blocks, *extensions, DeadlineCheckDue())

    def on_start_slot_free(self) -> None:
        # A method of its own gets a timer of its own.
        self._check_deadlines()

    def _do_upkeep(self) -> None:
        # A write may have failed, or the directory of the state file may have been removed and made anew.
        self.recorder.save()
        if has_memory_limit := self.rules.recycling_memory_bytes:
            self.apply_events(*self.processes.measure_memory())
        # Agents that measure at the same moment share one scan of the processes.
        interval_s = min(MAX_UPKEEP_INTERVAL_S, self.plan.heartbeat_interval_s, self.rules.probe_interval_s)
        at = (self.env.clock() // interval_s + 1) * interval_s
        self.call_at(self._do_upkeep, at if has_memory_limit or self.recorder.has_unsaved_changes else None)

    def follow_main_process(self, member_id: str, pid: int) -> ProcessId | None:
        return self.processes.follow_main(member_id, pid)

    def poll_logs(self) -> None:
        self.processes.logs.poll()

    # From events to effects

    def apply_events(
        self,
        *events: Event,
        effects: Sequence[Effect] = (),
        now: float | None = None,
        started: Mapping[SpawnProcess, ToMember] | None = None,
    ) -> None:
        """Decide and perform, until that causes no more events.

        The keywords belong to the first decision: the effects before it, its time, and the starts that are done.
        """
        pending: Sequence[Event] = events
        while pending:
            effects = *effects, *self._decide(pending, self.env.clock() if now is None else now)
            pending = self._perform_all(effects, started or {})
            effects, now = (), None
        self.orphans.advance()
        if exits := self.stops.take_exits():
            self.apply_events(*exits, *self.starts.sockets.check_survivors(exits))
        elif results := self.starts.retry_deferred():
            self.apply_events(*results)
        else:
            self._settle()

    def _decide(self, events: Sequence[Event], now: float) -> Sequence[Effect]:
        limiter = self.get_shared_part(StartLimiter) if self.rules.needs_start_slot else None
        draw = self.env.random_fraction()
        if self.job is not None:
            self.state, effects = self.job.decide(events, now, draw)
        else:
            if self.starts.floating_step is not None:
                self.starts.floating_step.note_results(events, now)
            rules, free = self.specs.choose_rules(self.state), None if limiter is None else limiter.count_free()
            self.state, effects = decide_agent(self.state, events, now, rules, draw, free_starts=free)
        if limiter is not None:
            waits = start_slots.is_waiting_for_slot(self.state)
            limiter.record(self, start_slots.list_start_times(self.state), waits=waits)
        return effects

    def _perform_all(self, effects: Sequence[Effect], started: Mapping[SpawnProcess, ToMember]) -> list[ToMember]:
        """Start processes, write the state, and do the rest. Return the results that are known at once.

        Starts come first, because clients wait for them. If the supervisor dies before the write, the next one finds
        such a process by its tag.
        """
        results = [started.get(each) or self.starts.start(each) for each in effects if isinstance(each, SpawnProcess)]
        self.processes.track_new_logs()
        self.recorder.save()
        return [*results, *filter(None, map(self._perform, effects))]

    def _perform(self, effect: Effect) -> ToMember | None:  # noqa: C901 - a table
        name = effect.member_id
        match effect:
            case SpawnProcess():
                """Done already."""
            case StartProbe():
                return self.probes.start(name)
            case RegisterMember():
                self.registrations.register(name, effect.incarnation)
            case DeregisterMember():
                self.registrations.deregister(name)
            case StopProbe():
                self.processes.let_go(name, effect.incarnation)
                self.probes.stop(name, effect.incarnation)
            case WatchIdle():
                return self.probes.watch_idle(name)
            case TerminateProcess():
                # The registry is told first: clients must not find a member that ends.
                self.flush_messages()
                self.stops.terminate(effect)
            case LogStacks():
                self.processes.request_stacks(name, effect.process)
            case KillProcess():
                self.flush_messages()
                self.stops.kill(effect)
            case EndOrphans():
                self.stops.end_orphans(effect)
            case PromoteSuccessor():
                self.processes.promote(name)
                self.registrations.promote(name)
                # It is checked anew under the member's own name.
                self.probes.stop(to_successor_id(name), self.state.members[name].incarnation)
            case _:
                assert_never(effect)
        return None

    def _settle(self) -> None:
        """Bring all parts in line with the state after the last decision, and set the next timer."""
        state = self.state
        if len(state.members) < self._member_count:
            self.processes.forget_removed()
        self._member_count = len(state.members)
        self.notifications.sync()
        self.probes.refresh()
        self.registrations.refresh()
        self.offers.ask_if_due()
        self.pools.ask_if_due()
        self.reporter.report(self.job)
        if self.job is not None:
            self.job.record_runs()
        times = (state.next_deadline, None if self.job is None else self.job.next_check_at)
        self.call_at(self._check_deadlines, min((at for at in times if at is not None), default=None))
        if state.phase is AgentPhase.STOPPING and state.is_at_rest and self.orphans.are_gone:
            self._finish_stop()

    # The supervisor's own life

    def _start(self, message: StartAgent) -> None:
        self.set_up(message)
        self.gate = Gate(self)
        self.recorder = Recorder(self)
        self.notifications = Notifications(self)
        self.processes = Processes(self, self.notifications)
        self.orphans = Orphans(self, self.processes)
        self.stops = Stops(self, self.processes, self.orphans)
        self.starts = Starts(self, self.processes, self.orphans, self.notifications)
        self.probes = Probes(self, self.notifications)
        self.registrations = Registrations(self)
        self.offers = OfferRequests(self)
        self.pools = PoolRequests(self)
        self.reporter = Reporter(self, self.gate, self.starts, self.orphans)
        self._sync_job()

        blocks, settings = self.gate.update(), self.specs.build_event()
        effects = self._adopt(settings)
        if message.dependencies.are_met or adoption.has_met_dependencies(self.state):
            self.gate.open()
        start = AgentStartRequested(can_start_members=self.gate.is_open, is_fresh_launch=message.is_fresh_launch)
        self.apply_events(settings, start, message.dependencies, *blocks, effects=effects)
        self._do_upkeep()
        watch = self.get_shared_part(HostWatch)
        watch.follow_directory(self, self.state_path.parent, self._do_upkeep, file_name=self.state_path.name)
        self.report_ready()
        self.offers.enable()
        self.pools.enable()

    def _adopt(self, settings: AgentSpecChanged) -> Sequence[Effect]:
        """Take over what the last supervisor has left running, and return the effects that it may have missed."""
        recorded = self.recorder.load()
        self.state, duplicates = adoption.plan_adoption(
            adoption.upgrade_etcd_fingerprint(recorded, self.plan.previous_spec or self.plan.spec),
            settings.configured,
            alive=[each.member_id for each in recorded.all_processes if self.processes.adopt(each)],
            found=self.get_shared_part(AdoptionScan).find(self),
            now=self.env.clock(),
            rules=self.rules,
            trial=settings.trial,
        )
        for duplicate in duplicates:
            self.processes.kill_duplicate(duplicate)
        alive = [each.member_id for each in self.state.all_processes if self.processes.adopt(each)]
        if self.plan.previous_spec is not None:
            self.specs.remember(self.state.members, self.plan.previous_spec)
        self.log.info("adopted %d members", len(alive))
        alive += [each.member_id for each in self.state.all_processes if self.stops.resume(each)]
        self.state, effects = resume_agent(self.state, alive, self.env.clock(), self.rules, self.env.random_fraction())
        return effects

    def _configure(self, message: ConfigureAgent) -> None:
        self.specs.remember(self.state.members, self.plan.spec)
        self.specs.apply(message.plan)
        self._sync_job()
        self.apply_events(*self.gate.update(), self.specs.build_event(scaled_by=message.scaled_by))
        self.probes.sync()
        self.registrations.sync()
        self._do_upkeep()
        self.poll_logs()

    def _sync_job(self) -> None:
        if self.plan.spec.job is None:
            self.job = None
            return
        # Few clusters have jobs, and the libraries for them take memory.
        from quaestor_actors.actors.agent.job_runs import JobRuns  # noqa: PLC0415

        self.job = self.job or JobRuns(self)
        self.job.configure(self.plan.spec.job)

    def _stop(self, message: StopActor) -> None:
        self._is_removed = message.is_removed
        if self._is_removed or self.plan.spec.shutdown_action is ShutdownAction.KILL:
            reason = "no longer configured" if self._is_removed else "cluster stop"
            self.apply_events(AgentStopRequested(reason=reason, force=message.force))
        else:
            self.state = replace(self.state, is_supervised=False)
            self.recorder.save()
            self.orphans.kill_unawaited()
            self._finish_stop()

    def _finish_stop(self) -> None:
        self.probes.detach(is_removed=self._is_removed)
        if self._is_removed:
            self.recorder.remove_counters()
        # Only the state file leads a later stop to the helpers that ended work has left.
        state = self.state
        if state.is_at_rest and (state.phase is AgentPhase.STOPPING or not any(map(self.orphans.scan, state.members))):
            self.recorder.state_file.remove()
        self.finish()

    def on_exit(self) -> None:
        """Let go of the members' processes and files. The processes keep running."""
        self.get_shared_part(StartLimiter).record(self, (), waits=False)
        # After a crash in `_start`, parts may be missing.
        for name in ("processes", "orphans", "stops", "notifications"):
            if (part := getattr(self, name, None)) is not None:
                part.close()


def _is_backing_off(member: Member) -> bool:
    return member.state is MemberState.BACKING_OFF
