"""The agent supervisor: an actor that keeps the members of one agent running, as `core.agent.group` decides.

It starts their processes, notices their ends through pidfds, has the prober check their health, and registers members
that serve. It writes its state to a file, so a successor adopts the running processes and does not start them twice.
"""

from __future__ import annotations

import os
import signal
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, assert_never

from thespian.actors import ActorAddress

from quaestor_actors.actors import event_ring
from quaestor_actors.actors.agent import gate, member_orphans, member_outputs, offer_requests
from quaestor_actors.actors.agent.deferred_starts import DeferredStarts
from quaestor_actors.actors.agent.gate import AgentGate
from quaestor_actors.actors.agent.host_starts import HostStartLimiter
from quaestor_actors.actors.agent.host_watch import SharedHostMonitor
from quaestor_actors.actors.agent.member_orphans import MemberOrphans
from quaestor_actors.actors.agent.member_processes import MemberExit, MemberProcesses
from quaestor_actors.actors.agent.offer_requests import OfferRequests
from quaestor_actors.actors.agent.registrations import AgentRegistrations, MemberRegistrations
from quaestor_actors.actors.agent.specifications import AgentSpecifications
from quaestor_actors.actors.agent.state_recorder import AgentStateRecorder
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.event_ring import EventRing
from quaestor_actors.actors.messages import view
from quaestor_actors.actors.messages.agent import (
    AgentChanged,
    AgentPlan,
    CommandMembers,
    ConfigureAgent,
    OpenAgent,
    RegistryAvailable,
    StartAgent,
    build_command_events,
)
from quaestor_actors.actors.messages.offers import OffersReply
from quaestor_actors.actors.messages.prober import (
    HealthUpdate,
    ProberAvailable,
    UnwatchMember,
    WatchAgent,
    WatchIdleness,
    WatchMember,
)
from quaestor_actors.actors.messages.supervision import ActorReady, ActorStopped, StopActor
from quaestor_actors.adapters.members import start_prerequisites
from quaestor_actors.adapters.records.job_file import JobFile
from quaestor_actors.core.agent import adoption, group, offers, replacement
from quaestor_actors.core.agent.rules import build_registrations
from quaestor_actors.core.agent.state import (
    AgentState,
    DeadlinesDue,
    Event,
    MemberFactReported,
    ReplaceAll,
    StartAll,
    StopAll,
)
from quaestor_actors.core.hosts.grants import JobRecord, StepRequest, StepResult
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import (
    CHECKED_STATES,
    LIVE_STATES,
    BecameIdle,
    CpuWaitMeasured,
    DeregisterMember,
    Effect,
    EndOrphans,
    Health,
    HealthReported,
    KillProcess,
    ProcessSpawned,
    RegisterMember,
    SpawnProcess,
    StartProbe,
    StopProbe,
    SupervisedMember,
    SwitchProcesses,
    TerminateProcess,
    WatchIdle,
    strip_successor_suffix,
    to_successor_id,
)
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.spec import AgentSpec, ShutdownAction
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.core.tree.cluster_agents import AgentReport

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.job_runs import JobRuns

DEADLINES_KEY = "deadlines"
PERIODIC_CHECK_KEY = "round"
PORTS_KEY = "ports"
PORT_POLL_INTERVAL_S = 0.05
"""The interval between two checks of a port that a start waits for.

The children of a member may keep the port a moment longer than the member.
"""
MAX_CHECK_INTERVAL_S = 10.0
"""The longest time between two regular checks; a shorter heartbeat makes them more frequent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _LastReport:
    """The last report to the root, apart from the members."""

    report: AgentReport
    grant: int
    command: int
    job: view.JobView | None
    record: JobRecord | None
    step_request: StepRequest | None
    step_result: StepResult | None


@dataclass(frozen=True, slots=True, kw_only=True)
class _DecisionMoment:
    """The time and the random number of one decision."""

    now: float
    draw: float


class AgentSupervisor(CarriedActor):
    """Feeds events to `core.agent.group`, and carries out the effects."""

    _specs: AgentSpecifications
    _gate: AgentGate
    _registrations: AgentRegistrations
    _processes: MemberProcesses
    _orphans: MemberOrphans
    _deferred_starts: DeferredStarts
    _state_recorder: AgentStateRecorder
    _ring: EventRing
    _log_directory: Path

    def __init__(self) -> None:
        """Create the supervisor without an agent; `StartAgent` brings the plan."""
        super().__init__()
        self._group = AgentState()
        self._job: JobRuns | None = None
        """The runs of the job, or None if the agent is a service."""
        self._pending_exits: list[MemberExit] = []
        self._prober: ProberAvailable | None = None
        self._grant_number = 0
        """The number of the last grant that the group knows."""
        self._command_number = 0
        """The number of the last command."""
        self._uses_previous_health_check = False
        """Whether members had the health check of the previous specification after the last decision."""
        self._port_sharing_members: set[str] = set()
        """The members of which one specific process was watched, because two processes had the same port."""
        self._reported_members: dict[str, SupervisedMember] | None = {}
        """The members as the root knows them; None: the next report has to be complete."""
        self._reported_successors: Mapping[str, SupervisedMember] = {}
        """The members' successors as the root knows them."""
        self._reported_blocking_reason = ""
        self._reported_objections: Mapping[str, str] = {}
        self._offer_requests = OfferRequests(self, self._list_member_registrations)
        self._is_ready = False
        self._last_report: _LastReport | None = None

    def receive(self, message: Any, _sender: ActorAddress) -> None:  # noqa: C901, PLR0912 - a table
        """Handle messages of the root and of the prober."""
        match message:
            case StartAgent():
                self._start_agent(message)
            case OpenAgent():
                self._apply_events(*self._gate.open())
            case ConfigureAgent():
                self._configure(message)
            case ReplaceAll():
                self._apply_events(*self._check_prerequisites(), message)
            case CommandMembers():
                self._execute_command(message)
            case JobRecord():
                self._apply_job_record(message)
            case RegistryAvailable():
                self._registrations.attach_registry(message.registry, message.epoch, self._collect_registrations())
            case ProberAvailable():
                self._prober = message
                self._sync_health_watches()
            case HealthUpdate():
                # The last message of a dead prober may arrive late.
                if self._prober is not None and message.prober_incarnation == self._prober.incarnation:
                    self._apply_events(*_extract_health_facts(message, self._specs))
            case OffersReply():
                self._apply_events(*self._offer_requests.handle_reply(message, self._group))
            case StopActor():
                self._stop(message)
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Handle the deadlines of members, and the regular checks."""
        match key:
            case _ if key == PERIODIC_CHECK_KEY:
                self._run_periodic_check()
            case _ if key in {PORTS_KEY, member_orphans.SCAN_KEY}:
                self._run_until_settled((), ())
            case _ if key == member_orphans.WAKE_KEY:
                self._orphans.kill_signalled_orphans()
            case _ if key == member_outputs.WAKE_KEY:
                self._processes.poll_logs()
            case _ if key == event_ring.WAKE_KEY:
                self._ring.write(())
            case _ if key == offer_requests.WAKE_KEY:
                self._ask_balancers()
            case _ if key == gate.WAKE_KEY:
                self._apply_events(*self._check_prerequisites())
            case _:
                waits = any(member.state is MemberState.BACKING_OFF for member in self._group.members.values())
                self._apply_events(
                    *(self._check_prerequisites() if waits else ()), *self._measure_cpu_waits(), DeadlinesDue()
                )

    def _measure_cpu_waits(self) -> list[MemberFactReported]:
        """Return how long the members that should serve by now have waited for a CPU."""
        now = self.env.clock()
        starting = (member for member in self._group.all_processes if member.state is MemberState.STARTING)
        return [
            MemberFactReported(
                member_id=member.member_id,
                fact=CpuWaitMeasured(
                    incarnation=member.incarnation, waited_s=self.env.measure_longest_cpu_wait_s(member.process.pid)
                ),
            )
            for member in starting
            if member.process is not None and member.deadline is not None and member.deadline <= now
        ]

    def on_exit(self) -> None:
        """Release the members' processes and files. The processes keep running."""
        self.get_shared_part(HostStartLimiter).update_agent(self, (), waits=False)
        for part in (getattr(self, "_processes", None), getattr(self, "_orphans", None)):
            if part is not None:
                part.release_all()

    @property
    def _plan(self) -> AgentPlan:
        return self._specs.plan

    @property
    def _spec(self) -> AgentSpec:
        return self._plan.spec

    def _start_agent(self, message: StartAgent) -> None:
        self._runtime_directory = message.state_path.parent.parent
        self._specs = AgentSpecifications(message.plan, self._runtime_directory)
        agent = self._spec.agent_type
        self._registrations = AgentRegistrations(self, agent)
        self._gate = AgentGate(self, is_open=message.gate_open)
        # All parts write to the same ring, so events that wait for disk space keep their order.
        self._ring = EventRing(self, message.log_directory / f"{agent}.events")
        self._state_recorder = AgentStateRecorder(self, agent=agent, state_path=message.state_path, ring=self._ring)
        self._processes = MemberProcesses(
            self,
            spec=self._spec,
            environment=self.compute_once_per_handler("environment", lambda: dict(message.environment)),
            log_directory=message.log_directory,
            ring=self._ring,
            tag=str(message.state_path),
            on_exit=self._pending_exits.append,
            mask_secrets=self._specs.mask_secrets,
        )
        self._processes.control_plane = message.plan.control_plane
        self._orphans = MemberOrphans(
            self, tag=str(message.state_path), on_gone=lambda: self._run_until_settled((), ())
        )
        self._deferred_starts = DeferredStarts(self._specs, self._processes, self._orphans, self.env.ports)
        self._log_directory = message.log_directory
        self._sync_job_schedule()
        closed = self._check_gate()
        self._adopt_members(StartAll(is_gate_open=self._gate.is_open, is_fresh_launch=message.fresh), *closed)
        self._run_periodic_check()
        self.get_shared_part(SharedHostMonitor).follow_directory(
            self, message.state_path.parent, self._run_periodic_check, with_names=True
        )
        self.send(self.parent, ActorReady(identity=self.identity, pid=os.getpid()))
        self._is_ready = True
        self._ask_balancers()

    # Jobs

    def _sync_job_schedule(self) -> None:
        """Create or drop the job runner, as the plan is that of a job or not, and pass it the plan."""
        spec = self._spec.job
        self._state_recorder.is_job = spec is not None
        if (spec is None) != (self._job is None):
            self._job, self._reported_members = None, None
        if spec is None:
            return
        if self._job is None:
            # Few clusters have jobs, and the libraries for them take memory.
            from quaestor_actors.actors.agent.job_runs import JobRuns  # noqa: PLC0415

            file = JobFile(self._log_directory, self._spec.agent_type, runtime=self._runtime_directory)
            self._job = JobRuns(self, file=file, ring=self._ring)
        self._job.apply_plan(self._plan, spec)

    def _execute_command(self, command: CommandMembers) -> None:
        self._command_number = command.number
        if command.record and self._job is not None:
            self._job.restore_from_backup(command.record)
        self._apply_events(*self._check_prerequisites(), *build_command_events(command))

    def _apply_job_record(self, stored: JobRecord) -> None:
        if self._job is not None:
            self._job.apply_stored_record(stored)
            self._apply_events(DeadlinesDue())

    # The prober

    def _sync_health_watches(self) -> None:
        """Make the prober watch exactly the members that are to be checked."""
        if self._prober is None:
            return
        watched = tuple(
            each for member in self._group.all_processes if (each := self._build_watch_request(member)) is not None
        )
        request = WatchAgent(agent=self._spec.agent_type, supervisor=self.identity.name, members=watched)
        self.send(self._prober.prober, request)
        for member in self._group.all_processes:
            if member.state is MemberState.DRAINING or member.idle_watched:
                self._watch_idleness(member)

    def _watch_health(self, member: SupervisedMember) -> None:
        if self._prober is not None and (request := self._build_watch_request(member)) is not None:
            self.send(self._prober.prober, request)

    def _build_watch_request(self, member: SupervisedMember) -> WatchMember | None:
        """Return the request to watch a member, or None if its health currently does not matter."""
        if not self._plan.rules.has_health_check or member.state not in CHECKED_STATES or member.port is None:
            return None
        if (plan := self._specs.select_probe_plan(member, self._group)).probe.kind is ProbeKind.NONE:
            # The first health check of the agent is on trial.
            return None
        shares_port = self._shares_port(member)
        if shares_port:
            self._port_sharing_members.add(strip_successor_suffix(member.member_id))
        return WatchMember(
            member_id=member.member_id,
            incarnation=member.incarnation,
            port=member.port,
            plan=plan,
            process=member.process if shares_port else None,
        )

    def _rewatch_unshared_ports(self) -> None:
        """Restore the usual health watch of members whose port no longer has a second process."""
        for name in self._port_sharing_members - self._group.successors.keys():
            self._port_sharing_members.discard(name)
            if (member := self._group.members.get(name)) is not None:
                self._watch_health(member)

    def _shares_port(self, member: SupervisedMember) -> bool:
        """Return whether another process of the member listens on the same port."""
        name = strip_successor_suffix(member.member_id)
        others = (self._group.members.get(name), self._group.successors.get(name))
        return member.port is not None and any(
            each is not None and each.process != member.process and each.port == member.port for each in others
        )

    def _watch_idleness(self, member: SupervisedMember) -> MemberFactReported | None:
        """Ask the prober to report when a member is idle; return the fact at once if the member reports no load."""
        plan = self._specs.select_probe_plan(member, self._group)
        if plan.probe.kind is not ProbeKind.GRPC or not plan.service_names or member.port is None:
            idle = BecameIdle(incarnation=member.incarnation, detail="it reports no load")
            return MemberFactReported(member_id=member.member_id, fact=idle)
        if self._shares_port(member):
            # New connections still reach it until it closes the port, which only the signal makes it do.
            idle = BecameIdle(incarnation=member.incarnation, detail="its successor has the same port")
            return MemberFactReported(member_id=member.member_id, fact=idle)
        if self._prober is not None:
            request = WatchIdleness(
                member_id=member.member_id,
                incarnation=member.incarnation,
                port=member.port,
                plan=plan,
            )
            self.send(self._prober.prober, request)
        return None

    def _stop_probe(self, effect: StopProbe) -> None:
        member = self._group.find_process(effect.member_id)
        if member is not None and member.state not in LIVE_STATES and member.incarnation == effect.incarnation:
            # A foreign process keeps running, and is no longer this member's. A live member's process may have just
            # been started.
            self._processes.release(effect.member_id)
        if self._prober is not None:
            self.send(self._prober.prober, UnwatchMember(member_id=effect.member_id, incarnation=effect.incarnation))

    # Adoption and configuration

    def _adopt_members(self, *initial_events: Event) -> None:
        """Adopt the members of the previous supervisor, then apply these events."""
        known = self._state_recorder.load()
        reconfiguration = self._specs.build_reconfigured_event()
        plan = adoption.plan_adoption(
            known,
            reconfiguration.configured_fingerprints,
            alive_members=[member.member_id for member in known.all_processes if self._processes.adopt(member)],
            found_processes=self._processes.find_tagged_processes(),
            now=self.env.clock(),
            rules=self._plan.rules,
            change=reconfiguration.trial,
        )
        for duplicate in plan.duplicates:
            self._processes.end_duplicate(duplicate)
        alive = [member.member_id for member in plan.group.all_processes if self._processes.adopt(member)]
        if self._plan.previous is not None:
            self._specs.remember_spec(plan.group.members, self._plan.previous)
        self.log.info("adopted %d members", len(alive))
        self._reported_members = None
        self._grant_number = self._plan.grant
        now, draw = self.env.clock(), self.env.random_fraction()
        self._group, effects = group.resume_group(plan.group, alive, now, self._plan.rules, draw)
        self._run_until_settled(effects, [reconfiguration, *initial_events])

    def _check_prerequisites(self) -> tuple[Event, ...]:
        """Check that the machine has the members' prerequisites; call this before some of them may start."""
        if not self._gate.blocking_reason or start_prerequisites.locate_executable(self._spec) is self._spec:
            return self._check_gate()
        # The program has appeared in another of its possible places.
        self._specs.apply_plan(self._plan)
        self._processes.spec = self._spec
        return (*self._check_gate(), self._specs.build_reconfigured_event())

    def _check_gate(self) -> tuple[Event, ...]:
        # If only the new specification misses a prerequisite, its trial fails, and members continue with the last good
        # one. If only the previous one does, the new one is the remedy.
        return self._gate.check_prerequisites(
            self._spec, previous=self._plan.previous, hold_reason=self._plan.hold_reason
        )

    def _configure(self, message: ConfigureAgent) -> None:
        plan = message.plan
        self._specs.remember_spec(self._group.members, self._spec)
        self._specs.apply_plan(plan)
        self._processes.spec = self._spec
        self._processes.control_plane = plan.control_plane
        self._grant_number = plan.grant
        self._sync_job_schedule()
        reconfiguration = self._specs.build_reconfigured_event()
        if message.by:
            reconfiguration = replace(
                reconfiguration, added_reason=f"added by {message.by}", removed_reason=f"removed by {message.by}"
            )
        self._apply_events(*self._check_gate(), reconfiguration)
        self._sync_health_watches()
        self._registrations.update(self._collect_registrations())
        self._run_periodic_check()
        self._processes.poll_logs()

    # From events to effects

    def _apply_events(self, *events: Event) -> None:
        self._run_until_settled((), events)

    def _sample_decision_moment(self) -> _DecisionMoment:
        return _DecisionMoment(now=self.env.clock(), draw=self.env.random_fraction())

    def _run_until_settled(
        self,
        effects: Iterable[Effect],
        events: Iterable[Event],
        *,
        moment: _DecisionMoment | None = None,
        spawn_results: Mapping[SpawnProcess, MemberFactReported] = MappingProxyType({}),
    ) -> None:
        """Perform effects and decide on events until none are left.

        Processes are started before the state is written, because clients wait for them. If the supervisor dies in
        between, its successor finds such a process by its environment tag. All other effects follow after the state is
        written.

        Args:
            effects: the effects to perform before the first decision.
            events: the events to decide on first.
            moment: the time and random number of the first decision; None: current ones.
            spawn_results: the results of starts that the first decision asks for, and that were performed already.
        """
        pending: deque[Event] = deque(events)
        due = list(effects)
        while pending or due:
            if pending:
                self._group, caused = self._decide(pending, moment or self._sample_decision_moment())
                moment = None
                self._update_start_slots()
                pending.clear()
                due.extend(caused)
            starts = [effect for effect in due if isinstance(effect, SpawnProcess)]
            pending.extend(spawn_results.get(effect) or self._start_member(effect) for effect in starts)
            self._processes.follow_outputs()
            self._state_recorder.save(self._group)
            others = [effect for effect in due if not isinstance(effect, SpawnProcess)]
            pending.extend(fact for effect in others if (fact := self._perform_effect(effect)) is not None)
            due = []
        if facts := self._deferred_starts.retry_deferred(self._group, self._start_member):
            self._apply_events(*facts)
            return
        if self._deferred_starts.awaits_port:
            self.wake_at(PORTS_KEY, self.env.clock() + PORT_POLL_INTERVAL_S)
        is_stopping, have_stopped = self._group.phase is AgentPhase.STOPPING, group.are_all_stopped(self._group)
        if have_stopped or not is_stopping:
            self._orphans.signal_orphans(signal.Signals[self._spec.stop.signal])
        self._rewatch_unshared_ports()
        if self._uses_previous_health_check and not self._group.trial.keeps_previous_check:
            self._sync_health_watches()
            self._registrations.update(self._collect_registrations())
        self._uses_previous_health_check = self._group.trial.keeps_previous_check
        self._ask_balancers()
        self._report_to_root()
        times = [group.find_next_deadline(self._group)]
        if self._job is not None:
            self._job.write_events(self._group)
            times.append(self._job.next_check_at)
        self.wake_at(DEADLINES_KEY, min((at for at in times if at is not None), default=None))
        if is_stopping and have_stopped and self._orphans.are_gone:
            self._end()

    def _decide(self, events: Iterable[Event], at: _DecisionMoment) -> group.GroupStep:
        if self._job is not None:
            return self._job.decide(self._group, events, at.now, at.draw)
        self._deferred_starts.observe_events(self._group, events, at.now)
        free = self.get_shared_part(HostStartLimiter).free_slots if self._plan.rules.needs_start_slot else None
        return group.decide_group(
            self._group, events, at.now, self._specs.choose_rules(self._group), at.draw, free_starts=free
        )

    def _update_start_slots(self) -> None:
        """Report this agent's running starts to the host's limiter, so that other agents get the free start slots."""
        if not self._plan.rules.needs_start_slot:
            return
        members = self._group.all_processes
        starts = tuple(member.since for member in members if member.state is MemberState.STARTING)
        waits = self._group.phase is AgentPhase.RUNNING and any(
            member.state is MemberState.PENDING
            and member.wanted
            and strip_successor_suffix(member.member_id) not in self._group.held_members
            for member in members
        )
        self.get_shared_part(HostStartLimiter).update_agent(self, starts, waits=waits)

    def _start_member(self, effect: SpawnProcess) -> MemberFactReported:
        return MemberFactReported(member_id=effect.member_id, fact=self._deferred_starts.start(effect, self._group))

    def _perform_effect(self, effect: Effect) -> MemberFactReported | None:  # noqa: C901 - a table
        """Perform one effect; return the fact that follows from it at once, if any."""
        match effect:
            case SpawnProcess():
                return self._start_member(effect)
            case TerminateProcess():
                # The registry is told first: clients must not find a member that ends.
                self.flush()
                number = signal.Signals[self._spec.stop.signal]
                self._processes.signal(effect.member_id, effect.process, number)
            case KillProcess():
                self.flush()
                self._processes.signal(effect.member_id, effect.process, signal.SIGKILL)
            case EndOrphans():
                self._deferred_starts.end_orphans(effect)
            case SwitchProcesses():
                self._switch_to_successor(effect.member_id)
            case StartProbe():
                return self._start_probe(effect.member_id)
            case StopProbe():
                self._stop_probe(effect)
            case WatchIdle():
                member = self._group.find_process(effect.member_id)
                return None if member is None else self._watch_idleness(member)
            case RegisterMember():
                member = self._group.find_process(effect.member_id)
                # A later decision may have replaced this incarnation already.
                is_current = member is not None and member.incarnation == effect.incarnation
                found = self._list_member_registrations(member) if member and is_current else ()
                self._registrations.set_member_registrations(effect.member_id, found)
            case DeregisterMember():
                self._registrations.set_member_registrations(effect.member_id, ())
            case _:
                assert_never(effect)
        return None

    def _start_probe(self, member_id: str) -> MemberFactReported | None:
        """Ask the prober to watch a member; return its health at once if it has no health check yet."""
        member, own = self._group.find_process(member_id), self._group.members.get(strip_successor_suffix(member_id))
        if member is None:
            return None
        self._watch_health(member)
        if own is not None and own is not member and self._shares_port(own):
            # From now on a connection to the port may reach either process.
            self._watch_health(own)
        if self._specs.select_probe_plan(member, self._group).probe.kind is not ProbeKind.NONE:
            return None
        health = HealthReported(incarnation=member.incarnation, health=Health.SERVING, detail="its process runs")
        return MemberFactReported(member_id=member_id, fact=health)

    def _switch_to_successor(self, name: str) -> None:
        """Give a member's successor the member's name."""
        new, previous = self._group.members[name], self._group.successors.get(name)
        self._processes.switch_to_successor(name, (new.incarnation, 0 if previous is None else previous.incarnation))
        self._registrations.switch_to_successor(name)
        if self._prober is not None:
            # The member itself is watched anew under its own name.
            self.send(self._prober.prober, UnwatchMember(member_id=to_successor_id(name), incarnation=new.incarnation))

    def on_descriptors_handled(self) -> None:
        """Decide together on all members that ended at the same time, so the state is written only once.

        Clients wait for the next processes. So these start before the readable details of the exits are looked up.
        """
        if not self._pending_exits:
            return
        ends = list(self._pending_exits)
        self._pending_exits.clear()
        moment = self._sample_decision_moment()
        spawn_results = self._start_replacements(ends, moment)
        needs: tuple[Event, ...] = ()
        if not any(isinstance(fact.fact, ProcessSpawned) for fact in spawn_results.values()):
            needs = self._check_prerequisites()
            # A start that has failed because of a missing prerequisite does not count as failed.
            spawn_results = {} if needs else spawn_results
        exits = [MemberFactReported(member_id=end.member_id, fact=end.explain()) for end in ends]
        self._run_until_settled((), [*needs, *exits], moment=moment, spawn_results=spawn_results)

    def _start_replacements(
        self, ends: Iterable[MemberExit], moment: _DecisionMoment
    ) -> dict[SpawnProcess, MemberFactReported]:
        """Start the replacements that the decision on these exits will ask for, and return the facts about them."""
        exits = {end.member_id: end.fact for end in ends}
        starts = replacement.predict_immediate_starts(self._group, exits, moment.now, self._plan.rules)
        return {start: self._start_member(start) for start in starts}

    # Regular checks

    def _run_periodic_check(self) -> None:
        """Save any unsaved state, and measure the members if they are recycled by memory."""
        # The directory of the state file may have been removed and made anew.
        self._state_recorder.save(self._group)
        if self._plan.rules.recycling_bytes:
            measured = self._processes.measure_memory(self._group.members)
            self._apply_events(*(MemberFactReported(member_id=name, fact=fact) for name, fact in measured))
        is_due_again = self._plan.rules.recycling_bytes or self._state_recorder.has_unsaved_changes
        interval_s = min(MAX_CHECK_INTERVAL_S, self._plan.heartbeat_interval_s)
        self.wake_at(PERIODIC_CHECK_KEY, self.env.clock() + interval_s if is_due_again else None)

    # Registration

    def _list_member_registrations(self, member: SupervisedMember) -> tuple[Registration, ...]:
        if member.port is None or (
            member.member_id != strip_successor_suffix(member.member_id) and self._shares_port(member)
        ):
            # A location has one registration, that of the member itself.
            return ()
        return build_registrations(self._specs.select_reach_spec(member, self._group), member.port, member.incarnation)

    def _ask_balancers(self) -> None:
        # The root does not reply before this supervisor has reported that it is ready.
        if self._is_ready:
            self._offer_requests.send_request_if_due(self._group, is_offered=self._plan.rules.offer_limit_s is not None)

    def _collect_registrations(self) -> MemberRegistrations:
        serving = [member for member in self._group.all_processes if member.state is MemberState.SERVING]
        found = {member.member_id: self._list_member_registrations(member) for member in serving}
        return {name: registrations for name, registrations in found.items() if registrations}

    # The report to the root

    def _report_to_root(self) -> None:
        """Report what has changed since the last report, if anything has."""
        members, successors = self._group.members, self._group.successors
        is_complete, known = self._reported_members is None, self._reported_members or {}
        reported_successors = self._reported_successors
        report = self._gate.build_report(self._group, is_one_off=self._plan.rules.is_one_off)
        reported = _LastReport(
            # An agent that takes over its data waits for these processes, too.
            report=replace(report, has_processes=True)
            if self._spec.never_run_twice and self._orphans.signalled_pids
            else report,
            grant=self._grant_number,
            command=self._command_number,
            job=None if self._job is None else self._job.view,
            record=None if self._job is None else self._job.desired_record,
            step_request=self._deferred_starts.step.request,
            step_result=self._deferred_starts.step.result,
        )
        # Each member's reason names the missing prerequisite.
        is_same = self._gate.blocking_reason == self._reported_blocking_reason and (
            self._job is None or reported == self._last_report
        )
        objections, self._reported_objections = (
            self._reported_objections,
            offers.list_visible_objections(self._group.offers),
        )
        # Each member's view says whether it has the configuration on trial.
        last = report if self._last_report is None else self._last_report.report
        is_other_trial = last.change != report.change and bool(last.affected or report.affected)
        is_same = is_same and objections == self._reported_objections and not is_other_trial
        changed = [
            member
            for name, member in members.items()
            if known.get(name) is not member or reported_successors.get(name) is not successors.get(name) or not is_same
        ]
        gone = tuple(name for name in known if name not in members)
        if not (is_complete or changed or gone) and reported == self._last_report:
            return
        self._reported_members, self._reported_successors, self._last_report = dict(members), successors, reported
        self._reported_blocking_reason = self._gate.blocking_reason
        zero = self.to_epoch(0.0)
        update = AgentChanged(
            agent=self.identity.name,
            incarnation=self.identity.incarnation,
            report=reported.report,
            members=tuple(self._build_member_view(member, zero) for member in changed),
            removed_members=gone,
            is_complete=is_complete,
            grant=self._grant_number,
            last_command=self._command_number,
            restarts=tuple(zero + at for at in self._group.restart_times),
            record=reported.record,
            step_request=reported.step_request,
            step_result=reported.step_result,
        )
        self.send(self.parent, update)

    def _build_member_view(self, member: SupervisedMember, epoch_of_zero: float) -> view.MemberView:
        found = view.build_member_view(
            self._gate.with_blocking_reason(member, self._group.configured_fingerprints),
            host=self._specs.select_reach_spec(member, self._group).host_name,
            epoch_of_zero=epoch_of_zero,
            successor=self._group.successors.get(member.member_id),
            is_changed=self._group.trial.is_applied_to_member(member),
        )
        if objection := self._reported_objections.get(member.member_id):
            found = replace(found, reason=f"{found.reason}; its new process is not offered yet: {objection}")
        return found if self._job is None else self._job.with_job_status(found)

    # Stopping

    def _stop(self, message: StopActor) -> None:
        if message.is_leaving or self._spec.shutdown_action is ShutdownAction.KILL:
            reason = "no longer configured" if message.is_leaving else "cluster stop"
            self._apply_events(StopAll(reason=reason, force=message.force))
        else:
            self._group = group.release_group(self._group)
            self._state_recorder.save(self._group)
            self._end()

    def _end(self) -> None:
        if self._prober is not None:
            request = WatchAgent(agent=self._spec.agent_type, supervisor=self.identity.name, members=())
            self.send(self._prober.prober, request)
        if group.are_all_stopped(self._group):
            self._state_recorder.remove()
        self.send(self.parent, ActorStopped(identity=self.identity))
        self.end()


def _extract_health_facts(update: HealthUpdate, specs: AgentSpecifications) -> list[MemberFactReported]:
    health = [
        MemberFactReported(
            member_id=change.member_id,
            fact=HealthReported(
                incarnation=change.incarnation, health=change.health, detail=specs.mask_secrets(change.detail)
            ),
        )
        for change in update.changes
    ]
    idle = [
        MemberFactReported(
            member_id=each.member_id,
            fact=BecameIdle(incarnation=each.incarnation, detail=specs.mask_secrets(each.detail)),
        )
        for each in update.idle_members
    ]
    return [*health, *idle]
