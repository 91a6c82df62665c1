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
from quaestor_actors.actors.agent import gate, member_outputs, member_remains, offer_requests
from quaestor_actors.actors.agent.deferred_starts import DeferredStarts
from quaestor_actors.actors.agent.gate import AgentGate
from quaestor_actors.actors.agent.host_starts import HostStarts
from quaestor_actors.actors.agent.host_watch import HostWatch
from quaestor_actors.actors.agent.member_processes import MemberEnd, MemberProcesses
from quaestor_actors.actors.agent.member_remains import MemberRemains
from quaestor_actors.actors.agent.notes import AgentNotes
from quaestor_actors.actors.agent.offer_requests import OfferRequests
from quaestor_actors.actors.agent.registrations import AgentRegistrations, MemberRegistrations
from quaestor_actors.actors.agent.specifications import Specifications
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.event_ring import EventRing
from quaestor_actors.actors.messages import view
from quaestor_actors.actors.messages.agent import (
    AgentChanged,
    AgentPlan,
    CommandMembers,
    ConfigureAgent,
    OpenAgent,
    RegistryAt,
    StartAgent,
    events_of,
)
from quaestor_actors.actors.messages.offers import OffersReply
from quaestor_actors.actors.messages.prober import (
    HealthNews,
    ProberAt,
    UnwatchMember,
    WatchAgent,
    WatchIdleness,
    WatchMember,
)
from quaestor_actors.actors.messages.supervision import Ready, Stop, Stopped
from quaestor_actors.adapters.members import start_needs
from quaestor_actors.adapters.records.job_file import JobFile
from quaestor_actors.core.agent import adoption, group, offers, replacement
from quaestor_actors.core.agent.rules import registrations_of
from quaestor_actors.core.agent.state import (
    DeadlinesDue,
    Event,
    Group,
    MemberFact,
    Phase,
    ReplaceAll,
    StartAll,
    StopAll,
)
from quaestor_actors.core.hosts.grants import JobRecord, StepRequest, StepResult
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import (
    CHECKED,
    LIVE,
    BecameIdle,
    DeregisterMember,
    Effect,
    EndRemains,
    Health,
    HealthReported,
    Kill,
    Member,
    MemberState,
    RegisterMember,
    Spawn,
    Spawned,
    StartProbe,
    StopProbe,
    SwitchProcesses,
    Terminate,
    WaitedForProcessor,
    WatchIdle,
    beside,
    own_name,
)
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.spec import AgentSpec, ShutdownAction
from quaestor_actors.core.tree.cluster_agents import AgentReport

if TYPE_CHECKING:
    from quaestor_actors.actors.agent.job_runs import JobRuns

DEADLINES = "deadlines"
ROUND = "round"
PORTS = "ports"
CHECK_PORTS_EVERY_S = 0.05
"""While a start waits for its port. The children of a member may keep the port a moment longer than the member."""
LONGEST_ROUND_S = 10.0
"""The longest time between two regular checks; a shorter heartbeat makes them more frequent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Reported:
    """The last report to the root, apart from the members."""

    report: AgentReport
    grant: int
    command: int
    job: view.JobView | None
    record: JobRecord | None
    step_request: StepRequest | None
    step_result: StepResult | None


@dataclass(frozen=True, slots=True, kw_only=True)
class _Moment:
    """The time and the random number of one decision."""

    now: float
    draw: float


class AgentSupervisor(CarriedActor):
    """Feeds events to `core.agent.group`, and carries out the effects."""

    _specs: Specifications
    _gate: AgentGate
    _registrations: AgentRegistrations
    _processes: MemberProcesses
    _remains: MemberRemains
    _deferred: DeferredStarts
    _notes: AgentNotes
    _ring: EventRing
    _log_directory: Path

    def __init__(self) -> None:
        """Begin with nothing; `StartAgent` brings everything."""
        super().__init__()
        self._group = Group()
        self._job: JobRuns | None = None
        """None: the agent is a service."""
        self._ends: list[MemberEnd] = []
        self._prober: ProberAt | None = None
        self._grant = 0
        """The number of the last grant that the group knows."""
        self._command = 0
        """The number of the last command."""
        self._is_checked_as_before = False
        """Whether members were checked by the former specification at the last look."""
        self._sharing: set[str] = set()
        """Members of which one process was watched while two had the same port."""
        self._reported_members: dict[str, Member] | None = {}
        """The members as the root knows them; None: the next report has to be complete."""
        self._reported_beside: Mapping[str, Member] = {}
        """The processes beside them, likewise."""
        self._reported_missing = ""
        self._reported_objections: Mapping[str, str] = {}
        self._offers = OfferRequests(self, self._registrations_of)
        self._is_ready = False
        self._reported: _Reported | None = None

    def receive(self, message: Any, _sender: ActorAddress) -> None:  # noqa: C901, PLR0912 - a table
        """Handle messages of the root and of the prober."""
        match message:
            case StartAgent():
                self._begin(message)
            case OpenAgent():
                self._apply(*self._gate.open())
            case ConfigureAgent():
                self._configure(message)
            case ReplaceAll():
                self._apply(*self._look_at_needs(), message)
            case CommandMembers():
                self._obey(message)
            case JobRecord():
                self._take_record(message)
            case RegistryAt():
                self._registrations.introduce(message.registry, message.introduction, self._all_registrations())
            case ProberAt():
                self._prober = message
                self._watch_all()
            case HealthNews():
                # The last message of a dead prober may arrive late.
                if self._prober is not None and message.prober == self._prober.incarnation:
                    self._apply(*_facts_of(message, self._specs))
            case OffersReply():
                self._apply(*self._offers.take(message, self._group))
            case Stop():
                self._stop(message)
            case _:
                self.log.warning("unexpected message %s", type(message).__name__)

    def on_wake(self, key: str) -> None:
        """Handle the deadlines of members, and the regular checks."""
        match key:
            case _ if key == ROUND:
                self._look_at_members()
            case _ if key in {PORTS, member_remains.LOOK_KEY}:
                self._carry_out((), ())
            case _ if key == member_remains.WAKE_KEY:
                self._remains.kill()
            case _ if key == member_outputs.WAKE_KEY:
                self._processes.look_at_outputs()
            case _ if key == event_ring.WAKE_KEY:
                self._ring.write(())
            case _ if key == offer_requests.WAKE_KEY:
                self._ask_balancers()
            case _ if key == gate.WAKE_KEY:
                self._apply(*self._look_at_needs())
            case _:
                waits = any(member.state is MemberState.BACKING_OFF for member in self._group.members.values())
                self._apply(*(self._look_at_needs() if waits else ()), *self._waits_of_late_starts(), DeadlinesDue())

    def _waits_of_late_starts(self) -> list[MemberFact]:
        """Return how long the members that should serve by now have waited for a processor."""
        now = self.outside.clock()
        starting = (member for member in self._group.everyone if member.state is MemberState.STARTING)
        return [
            MemberFact(
                member_id=member.member_id,
                fact=WaitedForProcessor(
                    incarnation=member.incarnation, waited_s=self.outside.longest_wait_s(member.process.pid)
                ),
            )
            for member in starting
            if member.process is not None and member.deadline is not None and member.deadline <= now
        ]

    def on_exit(self) -> None:
        """Let go of the members' processes and files. The processes run on."""
        self.shared(HostStarts).note(self, (), waits=False)
        for part in (getattr(self, "_processes", None), getattr(self, "_remains", None)):
            if part is not None:
                part.let_go_of_all()

    @property
    def _plan(self) -> AgentPlan:
        return self._specs.plan

    @property
    def _spec(self) -> AgentSpec:
        return self._plan.spec

    def _begin(self, message: StartAgent) -> None:
        self._runtime_directory = message.state_path.parent.parent
        self._specs = Specifications(message.plan, self._runtime_directory)
        agent = self._spec.agent_type
        self._registrations = AgentRegistrations(self, agent)
        self._gate = AgentGate(self, is_open=message.gate_open)
        # All parts write to the same ring, so events that wait for room on the disk keep their order.
        self._ring = EventRing(self, message.log_directory / f"{agent}.events")
        self._notes = AgentNotes(self, agent=agent, state_path=message.state_path, ring=self._ring)
        self._processes = MemberProcesses(
            self,
            spec=self._spec,
            environment=self.once_for_all("environment", lambda: dict(message.environment)),
            log_directory=message.log_directory,
            ring=self._ring,
            tag=str(message.state_path),
            on_exit=self._ends.append,
            masked=self._specs.masked,
        )
        self._processes.control_plane = message.plan.control_plane
        self._remains = MemberRemains(self, tag=str(message.state_path), on_gone=lambda: self._carry_out((), ()))
        self._deferred = DeferredStarts(self._specs, self._processes, self._remains, self.outside.ports)
        self._log_directory = message.log_directory
        self._follow_schedule()
        closed = self._look_at_gate()
        self._adopt(StartAll(gate_open=self._gate.is_open, fresh=message.fresh), *closed)
        self._look_at_members()
        self.shared(HostWatch).follow_folder(self, message.state_path.parent, self._look_at_members, with_names=True)
        self.send(self.parent, Ready(identity=self.identity, pid=os.getpid()))
        self._is_ready = True
        self._ask_balancers()

    # Jobs

    def _follow_schedule(self) -> None:
        """Run by the clock from now on if the plan is that of a job, and else no longer."""
        spec = self._spec.job
        self._notes.is_job = spec is not None
        if (spec is None) != (self._job is None):
            self._job, self._reported_members = None, None
        if spec is None:
            return
        if self._job is None:
            # Few clusters have jobs, and the libraries for them take memory.
            from quaestor_actors.actors.agent.job_runs import JobRuns  # noqa: PLC0415

            file = JobFile(self._log_directory, self._spec.agent_type, runtime=self._runtime_directory)
            self._job = JobRuns(self, file=file, ring=self._ring)
        self._job.take(self._plan, spec)

    def _obey(self, command: CommandMembers) -> None:
        self._command = command.number
        if command.record and self._job is not None:
            self._job.restore(command.record)
        self._apply(*self._look_at_needs(), *events_of(command))

    def _take_record(self, stored: JobRecord) -> None:
        if self._job is not None:
            self._job.take_stored(stored)
            self._apply(DeadlinesDue())

    # The prober

    def _watch_all(self) -> None:
        """Have the prober watch the members that are to be checked, and no others."""
        if self._prober is None:
            return
        watched = tuple(each for member in self._group.everyone if (each := self._watch_of(member)) is not None)
        request = WatchAgent(agent=self._spec.agent_type, supervisor=self.identity.name, members=watched)
        self.send(self._prober.prober, request)
        for member in self._group.everyone:
            if member.state is MemberState.DRAINING or member.idle_watched:
                self._watch_idleness(member)

    def _watch_health(self, member: Member) -> None:
        if self._prober is not None and (request := self._watch_of(member)) is not None:
            self.send(self._prober.prober, request)

    def _watch_of(self, member: Member) -> WatchMember | None:
        """Return the request to watch a member; None if its health does not count at present."""
        if not self._plan.rules.probed or member.state not in CHECKED or member.port is None:
            return None
        if (plan := self._specs.probe_plan(member, self._group)).probe.kind is ProbeKind.NONE:
            # The first health check of the agent is on trial.
            return None
        shares_port = self._shares_port(member)
        if shares_port:
            self._sharing.add(own_name(member.member_id))
        return WatchMember(
            member_id=member.member_id,
            incarnation=member.incarnation,
            port=member.port,
            plan=plan,
            process=member.process if shares_port else None,
        )

    def _watch_alone(self) -> None:
        """Watch members in the usual way whose ports have no second process any more."""
        for name in self._sharing - self._group.beside.keys():
            self._sharing.discard(name)
            if (member := self._group.members.get(name)) is not None:
                self._watch_health(member)

    def _shares_port(self, member: Member) -> bool:
        """Return whether another process of the member listens on the same port."""
        name = own_name(member.member_id)
        others = (self._group.members.get(name), self._group.beside.get(name))
        return member.port is not None and any(
            each is not None and each.process != member.process and each.port == member.port for each in others
        )

    def _watch_idleness(self, member: Member) -> MemberFact | None:
        """Have the prober report when a member is idle; return the fact at once if the member reports no load."""
        plan = self._specs.probe_plan(member, self._group)
        if plan.probe.kind is not ProbeKind.GRPC or not plan.service_names or member.port is None:
            idle = BecameIdle(incarnation=member.incarnation, detail="it reports no load")
            return MemberFact(member_id=member.member_id, fact=idle)
        if self._shares_port(member):
            # New connections go on to reach it until it closes the port, which only the signal makes it do.
            idle = BecameIdle(incarnation=member.incarnation, detail="its successor has the same port")
            return MemberFact(member_id=member.member_id, fact=idle)
        if self._prober is not None:
            request = WatchIdleness(
                member_id=member.member_id,
                incarnation=member.incarnation,
                port=member.port,
                plan=plan,
            )
            self.send(self._prober.prober, request)
        return None

    def _unwatch(self, effect: StopProbe) -> None:
        member = self._group.find(effect.member_id)
        if member is not None and member.state not in LIVE and member.incarnation == effect.incarnation:
            # A foreign process goes on, and is no longer this member's. A live member's may have just been started.
            self._processes.let_go(effect.member_id)
        if self._prober is not None:
            self.send(self._prober.prober, UnwatchMember(member_id=effect.member_id, incarnation=effect.incarnation))

    # Adoption and configuration

    def _adopt(self, *begin: Event) -> None:
        """Take over the members of a predecessor, then begin with these events."""
        known = self._notes.load()
        reconfiguration = self._specs.reconfiguration()
        plan = adoption.plan_adoption(
            known,
            reconfiguration.configured,
            alive=[member.member_id for member in known.everyone if self._processes.adopt(member)],
            found=self._processes.find_all(),
            now=self.outside.clock(),
            rules=self._plan.rules,
            change=reconfiguration.trial,
        )
        for duplicate in plan.duplicates:
            self._processes.end_duplicate(duplicate)
        alive = [member.member_id for member in plan.group.everyone if self._processes.adopt(member)]
        if self._plan.former is not None:
            self._specs.remember(plan.group.members, self._plan.former)
        self.log.info("adopted %d members", len(alive))
        self._reported_members = None
        self._grant = self._plan.grant
        now, draw = self.outside.clock(), self.outside.draw()
        self._group, effects = group.resume(plan.group, alive, now, self._plan.rules, draw)
        self._carry_out(effects, [reconfiguration, *begin])

    def _look_at_needs(self) -> tuple[Event, ...]:
        """Look whether the machine has what members need; call this before some of them may start."""
        if not self._gate.missing or start_needs.located(self._spec) is self._spec:
            return self._look_at_gate()
        # The program has appeared in another of its possible places.
        self._specs.take(self._plan)
        self._processes.spec = self._spec
        return (*self._look_at_gate(), self._specs.reconfiguration())

    def _look_at_gate(self) -> tuple[Event, ...]:
        # If only the new specification lacks something, its trial fails, and members go on with the last good one.
        # If only the former one lacks something, the new one is the remedy.
        return self._gate.look(self._spec, former=self._plan.former, held=self._plan.held)

    def _configure(self, message: ConfigureAgent) -> None:
        plan = message.plan
        self._specs.remember(self._group.members, self._spec)
        self._specs.take(plan)
        self._processes.spec = self._spec
        self._processes.control_plane = plan.control_plane
        self._grant = plan.grant
        self._follow_schedule()
        reconfiguration = self._specs.reconfiguration()
        if message.by:
            reconfiguration = replace(reconfiguration, added=f"added by {message.by}", gone=f"removed by {message.by}")
        self._apply(*self._look_at_gate(), reconfiguration)
        self._watch_all()
        self._registrations.update(self._all_registrations())
        self._look_at_members()
        self._processes.look_at_outputs()

    # From events to effects

    def _apply(self, *events: Event) -> None:
        self._carry_out((), events)

    def _moment(self) -> _Moment:
        return _Moment(now=self.outside.clock(), draw=self.outside.draw())

    def _carry_out(
        self,
        effects: Iterable[Effect],
        events: Iterable[Event],
        *,
        moment: _Moment | None = None,
        started: Mapping[Spawn, MemberFact] = MappingProxyType({}),
    ) -> None:
        """Perform effects and decide on events until none are left.

        Processes are started before the state is written, because clients wait for them. If the supervisor dies in
        between, its successor finds such a process by its mark. All other effects follow after the state is written.

        Args:
            effects: to perform before the first decision.
            events: to decide on first.
            moment: of the first decision; None: the present one.
            started: what has followed from starts that the first decision asks for, and that were performed already.
        """
        pending: deque[Event] = deque(events)
        due = list(effects)
        while pending or due:
            if pending:
                self._group, caused = self._decide(pending, moment or self._moment())
                moment = None
                self._note_starts()
                pending.clear()
                due.extend(caused)
            starts = [effect for effect in due if isinstance(effect, Spawn)]
            pending.extend(started.get(effect) or self._start(effect) for effect in starts)
            self._processes.follow_outputs()
            self._notes.save(self._group)
            others = [effect for effect in due if not isinstance(effect, Spawn)]
            pending.extend(fact for effect in others if (fact := self._perform(effect)) is not None)
            due = []
        if facts := self._deferred.resume(self._group, self._start):
            self._apply(*facts)
            return
        if self._deferred.awaits_port:
            self.wake_at(PORTS, self.outside.clock() + CHECK_PORTS_EVERY_S)
        is_stopping, have_stopped = self._group.phase is Phase.STOPPING, group.all_stopped(self._group)
        if have_stopped or not is_stopping:
            self._remains.end(signal.Signals[self._spec.stop.signal])
        self._watch_alone()
        if self._is_checked_as_before and not self._group.trial.keeps_former_check:
            self._watch_all()
            self._registrations.update(self._all_registrations())
        self._is_checked_as_before = self._group.trial.keeps_former_check
        self._ask_balancers()
        self._report()
        times = [group.next_deadline(self._group)]
        if self._job is not None:
            self._job.write_events(self._group)
            times.append(self._job.look_at)
        self.wake_at(DEADLINES, min((at for at in times if at is not None), default=None))
        if is_stopping and have_stopped and self._remains.are_gone:
            self._end()

    def _decide(self, events: Iterable[Event], at: _Moment) -> group.Step:
        if self._job is not None:
            return self._job.decide(self._group, events, at.now, at.draw)
        self._deferred.follow(self._group, events, at.now)
        free = self.shared(HostStarts).free if self._plan.rules.takes_turns else None
        return group.decide(
            self._group, events, at.now, self._specs.choose_rules(self._group), at.draw, free_starts=free
        )

    def _note_starts(self) -> None:
        """Let other agents start members when those of this one serve."""
        if not self._plan.rules.takes_turns:
            return
        members = self._group.everyone
        starts = tuple(member.since for member in members if member.state is MemberState.STARTING)
        waits = self._group.phase is Phase.RUNNING and any(
            member.state is MemberState.PENDING and member.wanted and own_name(member.member_id) not in self._group.held
            for member in members
        )
        self.shared(HostStarts).note(self, starts, waits=waits)

    def _start(self, effect: Spawn) -> MemberFact:
        return MemberFact(member_id=effect.member_id, fact=self._deferred.start(effect, self._group))

    def _perform(self, effect: Effect) -> MemberFact | None:  # noqa: C901 - a table
        """Perform one effect; return the fact that follows from it at once, if any."""
        match effect:
            case Spawn():
                return self._start(effect)
            case Terminate():
                # The registry hears first: clients must not find a member that ends.
                self.flush()
                number = signal.Signals[self._spec.stop.signal]
                self._processes.signal(effect.member_id, effect.process, number)
            case Kill():
                self.flush()
                self._processes.signal(effect.member_id, effect.process, signal.SIGKILL)
            case EndRemains():
                self._deferred.end_remains(effect)
            case SwitchProcesses():
                self._switch(effect.member_id)
            case StartProbe():
                return self._begin_to_watch(effect.member_id)
            case StopProbe():
                self._unwatch(effect)
            case WatchIdle():
                member = self._group.find(effect.member_id)
                return None if member is None else self._watch_idleness(member)
            case RegisterMember():
                member = self._group.find(effect.member_id)
                # A later decision may have replaced this incarnation already.
                is_current = member is not None and member.incarnation == effect.incarnation
                found = self._registrations_of(member) if member and is_current else ()
                self._registrations.set(effect.member_id, found)
            case DeregisterMember():
                self._registrations.set(effect.member_id, ())
            case _:
                assert_never(effect)
        return None

    def _begin_to_watch(self, member_id: str) -> MemberFact | None:
        """Have the prober watch a member; return its health at once if it is not checked yet."""
        member, own = self._group.find(member_id), self._group.members.get(own_name(member_id))
        if member is None:
            return None
        self._watch_health(member)
        if own is not None and own is not member and self._shares_port(own):
            # From now on a connection to the port may reach either process.
            self._watch_health(own)
        if self._specs.probe_plan(member, self._group).probe.kind is not ProbeKind.NONE:
            return None
        health = HealthReported(incarnation=member.incarnation, health=Health.SERVING, detail="its process runs")
        return MemberFact(member_id=member_id, fact=health)

    def _switch(self, name: str) -> None:
        """Let the process beside a member take the member's name."""
        new, former = self._group.members[name], self._group.beside.get(name)
        self._processes.switch(name, (new.incarnation, 0 if former is None else former.incarnation))
        self._registrations.switch(name)
        if self._prober is not None:
            # The member itself is watched anew under its own name.
            self.send(self._prober.prober, UnwatchMember(member_id=beside(name), incarnation=new.incarnation))

    def after_watch(self) -> None:
        """Decide together on all members that ended at the same time, so the state is written only once.

        Clients wait for the next processes. So these start before anything is looked up that people want to know.
        """
        if not self._ends:
            return
        ends = list(self._ends)
        self._ends.clear()
        moment = self._moment()
        started = self._start_at_once(ends, moment)
        needs: tuple[Event, ...] = ()
        if not any(isinstance(fact.fact, Spawned) for fact in started.values()):
            needs = self._look_at_needs()
            # What has failed because something is missing is no failed start.
            started = {} if needs else started
        exits = [MemberFact(member_id=end.member_id, fact=end.explain()) for end in ends]
        self._carry_out((), [*needs, *exits], moment=moment, started=started)

    def _start_at_once(self, ends: Iterable[MemberEnd], moment: _Moment) -> dict[Spawn, MemberFact]:
        """Start the processes for which the decision on these ends will ask, and return the facts about them."""
        exits = {end.member_id: end.fact for end in ends}
        starts = replacement.starts_after(self._group, exits, moment.now, self._plan.rules)
        return {start: self._start(start) for start in starts}

    # Regular checks

    def _look_at_members(self) -> None:
        """Write down what is not, and measure the members if their memory counts."""
        # The folder of the state file may have been removed and made anew.
        self._notes.save(self._group)
        if self._plan.rules.recycling_bytes:
            measured = self._processes.measure(self._group.members)
            self._apply(*(MemberFact(member_id=name, fact=fact) for name, fact in measured))
        is_due_again = self._plan.rules.recycling_bytes or self._notes.is_behind
        pause_s = min(LONGEST_ROUND_S, self._plan.heartbeat_interval_s)
        self.wake_at(ROUND, self.outside.clock() + pause_s if is_due_again else None)

    # Registration

    def _registrations_of(self, member: Member) -> tuple[Registration, ...]:
        if member.port is None or (member.member_id != own_name(member.member_id) and self._shares_port(member)):
            # A location has one registration, that of the member itself.
            return ()
        return registrations_of(self._specs.to_reach(member, self._group), member.port, member.incarnation)

    def _ask_balancers(self) -> None:
        # The root would not reply before.
        if self._is_ready:
            self._offers.follow(self._group, is_offered=self._plan.rules.offer_limit_s is not None)

    def _all_registrations(self) -> MemberRegistrations:
        serving = [member for member in self._group.everyone if member.state is MemberState.SERVING]
        found = {member.member_id: self._registrations_of(member) for member in serving}
        return {name: registrations for name, registrations in found.items() if registrations}

    # The report to the root

    def _report(self) -> None:
        """Report what has changed since the last report, if anything has."""
        members, beside_them = self._group.members, self._group.beside
        is_complete, known = self._reported_members is None, self._reported_members or {}
        second = self._reported_beside
        report = self._gate.report_of(self._group, is_one_off=self._plan.rules.is_one_off)
        reported = _Reported(
            # An agent that takes over its data waits for these processes, too.
            report=replace(report, has_processes=True)
            if self._spec.never_run_twice and self._remains.ending
            else report,
            grant=self._grant,
            command=self._command,
            job=None if self._job is None else self._job.view,
            record=None if self._job is None else self._job.wish,
            step_request=self._deferred.step.request,
            step_result=self._deferred.step.result,
        )
        # Each member's reason names what the machine lacks.
        is_same = self._gate.missing == self._reported_missing and (self._job is None or reported == self._reported)
        objections, self._reported_objections = self._reported_objections, offers.list_shown(self._group.offers)
        # Each member's view says whether it has the configuration on trial.
        last = report if self._reported is None else self._reported.report
        is_other_trial = last.change != report.change and bool(last.affected or report.affected)
        is_same = is_same and objections == self._reported_objections and not is_other_trial
        changed = [
            member
            for name, member in members.items()
            if known.get(name) is not member or second.get(name) is not beside_them.get(name) or not is_same
        ]
        gone = tuple(name for name in known if name not in members)
        if not (is_complete or changed or gone) and reported == self._reported:
            return
        self._reported_members, self._reported_beside, self._reported = dict(members), beside_them, reported
        self._reported_missing = self._gate.missing
        zero = self.epoch_of(0.0)
        news = AgentChanged(
            agent=self.identity.name,
            incarnation=self.identity.incarnation,
            report=reported.report,
            members=tuple(self._view_of(member, zero) for member in changed),
            gone=gone,
            is_complete=is_complete,
            grant=self._grant,
            last_command=self._command,
            restarts=tuple(zero + at for at in self._group.restarts),
            record=reported.record,
            step_request=reported.step_request,
            step_result=reported.step_result,
        )
        self.send(self.parent, news)

    def _view_of(self, member: Member, epoch_of_zero: float) -> view.MemberView:
        found = view.of_member(
            self._gate.explained(member, self._group.configured),
            host=self._specs.to_reach(member, self._group).host_name,
            epoch_of_zero=epoch_of_zero,
            second=self._group.beside.get(member.member_id),
            is_changed=self._group.trial.is_had_by(member),
        )
        if objection := self._reported_objections.get(member.member_id):
            found = replace(found, reason=f"{found.reason}; its new process is not offered yet: {objection}")
        return found if self._job is None else self._job.explained(found)

    # The end

    def _stop(self, message: Stop) -> None:
        if message.leaving or self._spec.shutdown_action is ShutdownAction.KILL:
            reason = "no longer configured" if message.leaving else "cluster stop"
            self._apply(StopAll(reason=reason, force=message.force))
        else:
            self._group = group.leave(self._group)
            self._notes.save(self._group)
            self._end()

    def _end(self) -> None:
        if self._prober is not None:
            request = WatchAgent(agent=self._spec.agent_type, supervisor=self.identity.name, members=())
            self.send(self._prober.prober, request)
        if group.all_stopped(self._group):
            self._notes.remove()
        self.send(self.parent, Stopped(identity=self.identity))
        self.end()


def _facts_of(news: HealthNews, specs: Specifications) -> list[MemberFact]:
    health = [
        MemberFact(
            member_id=change.member_id,
            fact=HealthReported(
                incarnation=change.incarnation, health=change.health, detail=specs.masked(change.detail)
            ),
        )
        for change in news.changes
    ]
    idle = [
        MemberFact(
            member_id=each.member_id, fact=BecameIdle(incarnation=each.incarnation, detail=specs.masked(each.detail))
        )
        for each in news.idle
    ]
    return [*health, *idle]
