"""What `lifecycle.py` works with: a member's rules and state, the events that change it, and the effects."""

from __future__ import annotations

from dataclasses import field
from enum import StrEnum
from typing import Annotated

from quaestor_actors.core.pool_question import Blame
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType, Strategy
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.drafts import draftable
from quaestor_actors.util.records import NOT_STORED, Key

HEALTHY_STATES = frozenset({MemberState.SERVING, MemberState.DRAINED})
CHECKED_STATES = HEALTHY_STATES | {MemberState.STARTING, MemberState.DEGRADED}
ENDING_STATES = frozenset({MemberState.DRAINING, MemberState.STOPPING})
LIVE_STATES = CHECKED_STATES | ENDING_STATES
"""The member has a process, or is just getting one."""
TERMINAL_STATES = frozenset({MemberState.STOPPED, MemberState.FAILED})
"""The member does not leave these by itself."""


class Health(StrEnum):
    """The verdict of a health check."""

    SERVING = "serving"
    NOT_SERVING = "not_serving"
    """The service itself says that it cannot serve."""
    BUSY = "busy"
    """The server accepts connections, but is too busy to answer the health check in time."""
    TIMEOUT = "timeout"
    """The server is connected, but does not answer the health check in time, so the process hangs."""
    UNREACHABLE = "unreachable"
    """The health check cannot connect to the server, which may be temporary while the process lives."""


class Slots(StrEnum):
    """What the queues say about the calls of a process that gets no further ones."""

    TAKEN = "taken"
    """A client follows one, or the queues have not been asked yet."""
    FREE = "free"
    GIVEN_UP = "given up"
    """No caller waits, but the process may still work on a call whose caller has left."""
    STUCK = "stuck"
    """The calls that are left have exceeded `maxCallSeconds`."""
    UNKNOWN = "unknown"
    """A balancer does not answer."""
    BYPASSED = "bypassed"
    """No caller of a queue waits, but there is no queue, or there may be other callers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberRules:
    """What an agent's settings mean for the supervision of its members. `core/agent/rules.py` derives them."""

    startup_deadline_s: float = 8.0
    response_timeout_s: float = 5.0
    shutdown_deadline_s: float = 45.0
    drain_s: float = 0.0
    waits_without_load_report: bool = False
    """A member that reports no load stays for all of `drain_s`, so that its clients notice that it leaves."""
    has_queue: bool = False
    max_call_s: float | None = None
    min_members: int | None = None
    """None unless the other members run on demand."""
    idle_s: float = 300.0
    startup_retries: int = 25
    needs_other_hosts: bool = False
    """A member serves only together with those of other hosts, so a late start does not count as failed."""
    is_dependency_away: bool = False
    """Failures then count towards no limit."""
    has_health_check: bool = True
    """Without one, a member serves as long as its process lives."""
    probe_interval_s: float = 30.0
    failure_threshold: int = 1
    max_busy_s: float = 600.0
    detects_hangs: bool = False
    """The health check can tell a hung member from a busy one."""
    restart: RestartType = RestartType.PERMANENT
    backoff: Backoff = field(default_factory=Backoff)
    recycling_interval_s: float = 0.0
    recycling_memory_bytes: int = 0
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: Intensity | None = None
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    essential: bool = False
    start_concurrency: int | None = None
    needs_start_slot: bool = False
    """The members count against the limit on concurrent starts that all agents share."""
    max_unavailable: int = 1
    max_surge: int = 0
    """How many members may have a successor at once."""
    settle_time_s: float = 0.0
    rollout_delay_s: float = 0.0
    """How long a new process must have served before another member is replaced."""
    offer_timeout_s: float | None = None
    """How long to wait until the balancers offer a new process. None if no balancer knows the members."""
    is_job: bool = False
    is_one_off: bool = False
    is_rolled_back: bool = False
    """A rollback has restored a one-off step's settings. So they have succeeded, if only on another host."""
    max_run_s: float = 3600.0
    """How long a one-off step may hold up a change."""
    port_range: range = range(0)
    """For members without a configured port. Empty means any free port."""

    @property
    def queue_tells_busy(self) -> bool:
        """Whether only the queue can tell that a call holds up a health check, as in a server with one thread."""
        return self.has_queue and not self.detects_hangs


@draftable
class Member:
    """The state of one member, as the state file stores it. Times are monotonic seconds."""

    member_id: str
    state: MemberState = MemberState.PENDING
    reason: str = "not started yet"
    since: float = 0.0
    incarnation: int = 0
    retired: int = 0
    """The incarnations that were no restarts: those of a removed member of this name, of unused successors, and
    those that went to rest."""
    process: ProcessId | None = None
    port: int | None = None
    foreign: bool = False
    """The process was found on the member's port. The cluster has not started it, and never ends it."""
    fingerprint: str = ""
    """Of the `LaunchSpec` from which the process was started."""
    configured: bool = True
    """If not, the member stops, and is then forgotten."""
    should_run: Annotated[bool, Key("wanted")] = True
    is_restart_planned: Annotated[bool, Key("planned")] = False
    """The process is replaced on purpose, so its end is no failure."""
    forced: bool = False
    """The process gets no stop signal. It is killed as soon as it exists."""
    afterwards: MemberState = MemberState.STOPPED
    """The state after a stop without a restart: `failed` if the agent gave up."""
    drained: str | None = None
    """Why an operator has drained the member. Its later processes stay drained."""
    completed: bool = False
    """The process has exited normally, and is not restarted."""
    cause: str = ""
    """Why the last process ended unexpectedly."""
    failed_at: float | None = None
    crashed_at: float | None = None
    """When a process that had served last ended abnormally. Neither a failed start nor a normal exit counts."""
    blame: Annotated[Blame, NOT_STORED] = Blame.MEMBER
    """For its last failure."""
    crashed_port: Annotated[int | None, NOT_STORED] = None
    """That of its last process, until the queues have said why that has died."""
    failures: int = 0
    """Unexpected ends in a row, until it serves stably. They set the backoff; see also `supervision._is_urgent`."""
    failing_since: float | None = None
    failed_starts: int = 0
    """Starts in a row that never served. At `startup_retries`, the member is given up."""
    failed_checks: int = 0
    health: Health | None = None
    check: str = ""
    """The last health check's result in words, or what a deferred start waits for."""
    busy_since: float | None = None
    check_pending: bool = False
    """Another health check was asked for, and has no result yet."""
    deadline: float | None = None
    """When `DeadlinePassed` is due. Every state that waits for time has one. A drain has none while callers wait."""
    recycle_at: float | None = None
    due: str | None = None
    """Why the process is to be replaced by one with the same settings."""
    due_at: float = 0.0
    idle_watched: bool = False
    """It is drained, and may still have calls."""
    slots: Annotated[Slots, NOT_STORED] = Slots.BYPASSED
    is_stuck: bool = False
    """A call has run for too long, so the process is not expected to exit by itself."""
    is_spare: bool = False
    """It runs on demand, and nobody misses it: it rests, or starts from that and has not failed."""
    has_failed_run: bool = False
    """The member is stopped because its process has failed, and its restart type is `temporary`."""
    is_excused: Annotated[bool, NOT_STORED] = False
    """A one-off step has failed, or takes long, with settings that have succeeded before, so nothing waits for it."""
    load_unknown: bool = False
    """The member has left discovery without a load report, so only time ends its drain."""
    watchdog_s: Annotated[float | None, Key("watchdog")] = None
    """What the process has chosen instead of the configured time."""

    @property
    def restarts(self) -> int:
        return max(0, self.incarnation - self.retired - 1)

    @property
    def is_stopped_on_purpose(self) -> bool:
        """By an operator, or because its work is over."""
        return not self.should_run and self.afterwards is MemberState.STOPPED

    @property
    def is_resting(self) -> bool:
        """Also while its process stops."""
        return self.is_spare and not self.should_run

    @property
    def stands_by(self) -> bool:
        """It is spare, and would take a call. A drained one would not."""
        return self.is_spare and self.drained is None

    @property
    def sits_out_changes(self) -> bool:
        """An operator has stopped it, or it rests. It gets a new configuration at the commit."""
        return self.configured and self.is_stopped_on_purpose and not self.completed and not self.has_failed_run

    @property
    def counts_as_completed(self) -> bool:
        return self.completed or self.is_excused

    @property
    def has_process(self) -> bool:
        """Also true of a foreign process that cannot be seen."""
        return self.process is not None or self.foreign

    @property
    def is_ending_unhealthy(self) -> bool:
        return self.state in ENDING_STATES and self.should_run and not self.is_restart_planned

    @property
    def awaits_calls(self) -> bool:
        """It gets no further calls, and those that it has may still run."""
        return self.state is MemberState.DRAINING or (self.state is MemberState.DRAINED and self.idle_watched)

    @property
    def is_start_deferred(self) -> bool:
        return self.state is MemberState.STARTING and not self.has_process and bool(self.check)

    @property
    def pid(self) -> int | None:
        """None also for a foreign process that has not passed the health check yet."""
        is_unverified = self.foreign and self.state is MemberState.STARTING
        return None if self.process is None or is_unverified else self.process.pid


LOW_MEMORY_LIMIT = ", just after its start"
"""Ends the reason for a recycling that the next process will probably need, too."""


def to_successor_id(member_id: str) -> str:
    """Return the id of a member's second process during a replacement, such as `Worker/2+`."""
    return f"{member_id}+"


def to_member_id(process_id: str) -> str:
    """Return `Worker/2` for both `Worker/2` and `Worker/2+`."""
    return process_id.removesuffix("+")


# Events: what an operator or the agent wants


@dataclass(frozen=True, slots=True)
class StartRequested:
    reason: str = "start requested"
    is_on_demand: bool = False


@dataclass(frozen=True, slots=True)
class StartAdmitted:
    """The agent lets a pending member start now."""

    fingerprint: str = ""


@dataclass(frozen=True, slots=True)
class RetryRequested:
    """The cause of failures may have gone: they no longer count, and a member that is down tries at once."""

    reason: str


@dataclass(frozen=True, slots=True)
class StopRequested:
    reason: str = "stop requested"
    force: bool = False
    afterwards: MemberState = MemberState.STOPPED


@dataclass(frozen=True, slots=True)
class RestRequested:
    """Stop an idle member, until calls need it."""

    reason: str


@dataclass(frozen=True, slots=True)
class ReplaceRequested:
    reason: str
    is_by_operator: bool = False
    """Earlier failures then no longer count."""


@dataclass(frozen=True, slots=True)
class DrainRequested:
    reason: str


@dataclass(frozen=True, slots=True)
class UndrainRequested:
    reason: str


@dataclass(frozen=True, slots=True)
class FailedRunAwaited:
    """Others may need a one-off step that has failed, so its run counts as a failed start, and is repeated."""


@dataclass(frozen=True, slots=True)
class CheckRequested:
    """The member is checked at once. An outage between two checks would fail its dependants, or its calls."""


@dataclass(frozen=True, slots=True)
class RulesChanged:
    """The new rules come with the same decision."""


# Events: the answers to `SpawnProcess`


@dataclass(frozen=True, slots=True)
class ProcessSpawned:
    incarnation: int
    process: ProcessId
    port: int | None


@dataclass(frozen=True, slots=True)
class ForeignProcessFound:
    """No process was started, because another one listens on the member's port."""

    incarnation: int
    process: ProcessId | None
    """None if it cannot be seen."""
    port: int
    description: str


@dataclass(frozen=True, slots=True)
class PortHeldByMember:
    """The start follows when the port is free."""

    incarnation: int
    port: int
    holder: str

    @property
    def reason(self) -> str:
        return f"waits for port {self.port}, which {self.holder} has"


@dataclass(frozen=True, slots=True)
class StartDeferred:
    """The start waits until another process ends, on this or another host."""

    incarnation: int
    reason: str
    extra_time_s: float | None = None
    """With None, the start has no deadline while it waits."""
    outdated_holder: str = ""
    """The outdated member for whose end the start waits. That one must not wait for its turn."""
    needs_polling: bool = False


@dataclass(frozen=True, slots=True)
class CompletedOnOtherHost:
    """A one-off step needs no process here."""

    incarnation: int
    reason: str


@dataclass(frozen=True, slots=True)
class SpawnFailed:
    incarnation: int
    reason: str
    must_stop_first: bool = False
    """It is a successor that needs something of the old process."""


# Events: what was observed


@dataclass(frozen=True, slots=True)
class ProcessExited:
    incarnation: int
    reason: str
    is_normal: bool = False
    """The exit code is known, and is 0 or another one that counts as normal."""
    error: str = ""
    """The line of the output that names the error."""
    output: str = ""
    """The last line."""
    orphan: str = ""
    """Describes a child that keeps running, such as a daemon."""
    code: int | None = None
    """None if unknown. After a signal it is 128 plus the signal's number."""


@dataclass(frozen=True, slots=True)
class HealthReported:
    incarnation: int
    health: Health
    detail: str


@dataclass(frozen=True, slots=True)
class SettingsAnnounced:
    """A process has said how it wants to be supervised, by `MAINPID`, `EXTEND_TIMEOUT_USEC` or `WATCHDOG_USEC`."""

    incarnation: int
    main_process: ProcessId | None = None
    needed_s: float = 0.0
    """The time from now that its start or its stop may still take."""
    watchdog_s: float | None = None


@dataclass(frozen=True, slots=True)
class ProcessBecameIdle:
    incarnation: int
    detail: str
    is_observed: bool = True
    """False if the process reports no load, so that nothing is known about its requests."""


@dataclass(frozen=True, slots=True)
class SlotsChecked:
    incarnation: int
    slots: Slots
    has_callers: bool = False


@dataclass(frozen=True, slots=True)
class FoundBlocked:
    """The process may still work on calls that nobody follows, and has no room for others."""

    incarnation: int
    reason: str


@dataclass(frozen=True, slots=True)
class CallsTimed:
    """What the queues know about a busy process."""

    incarnation: int
    idle_s: float
    """0 while it may have a call."""
    answered_s: float
    """Since its last answer to one."""


@dataclass(frozen=True, slots=True)
class CallOverran:
    """A call has run for longer than `max_call_s`."""

    incarnation: int
    reason: str


@dataclass(frozen=True, slots=True)
class FoundSpoiled:
    incarnation: int
    reason: str


@dataclass(frozen=True, slots=True)
class DeathJudged:
    """The queues say why the last process has died."""

    blame: Blame


@dataclass(frozen=True, slots=True)
class MemoryMeasured:
    incarnation: int
    resident_bytes: int


@dataclass(frozen=True, slots=True)
class CpuWaitMeasured:
    """Extends the start, so that a hundred members that slow each other down do not time out."""

    incarnation: int
    waited_s: float


@dataclass(frozen=True, slots=True)
class HealthChecksMissed:
    """No prober has answered lately, so a starting member may serve unnoticed."""


@dataclass(frozen=True, slots=True)
class DeadlinePassed:
    """Harmless if it comes too early."""


Request = StartRequested | RetryRequested | StopRequested | ReplaceRequested | DrainRequested | UndrainRequested
AgentNews = (
    StartAdmitted
    | RestRequested
    | FailedRunAwaited
    | CheckRequested
    | RulesChanged
    | HealthChecksMissed
    | DeadlinePassed
)
SpawnResult = (
    ProcessSpawned | ForeignProcessFound | PortHeldByMember | StartDeferred | CompletedOnOtherHost | SpawnFailed
)
Measurement = (
    HealthReported
    | ProcessBecameIdle
    | SlotsChecked
    | CallsTimed
    | CallOverran
    | FoundSpoiled
    | FoundBlocked
    | CpuWaitMeasured
    | MemoryMeasured
)
MemberEvent = Request | AgentNews | SpawnResult | Measurement | ProcessExited | SettingsAnnounced | DeathJudged

# Effects, which the supervisor performs


@dataclass(frozen=True, slots=True)
class SpawnProcess:
    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True)
class TerminateProcess:
    """Ask a process to exit, by its stop signal or its stop command."""

    member_id: str
    process: ProcessId


@dataclass(frozen=True, slots=True)
class LogStacks:
    """Ask the processes of a member that can do so to write where their threads are."""

    member_id: str
    process: ProcessId


@dataclass(frozen=True, slots=True)
class KillProcess:
    """Send SIGKILL to the process group."""

    member_id: str
    process: ProcessId


@dataclass(frozen=True, slots=True)
class EndOrphans:
    """End all processes that the member started and that have outlived it, in whatever session."""

    member_id: str
    incarnation: int | None = None
    """None means all."""
    force: bool = False


@dataclass(frozen=True, slots=True)
class PromoteSuccessor:
    """The two processes of a member swap their ids: the old one is `Worker/2+` until it has ended."""

    member_id: str


@dataclass(frozen=True, slots=True)
class StartProbe:
    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True)
class StopProbe:
    """Also ends a `WatchIdle`."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True)
class WatchIdle:
    """Asks for one `ProcessBecameIdle`."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True)
class RegisterMember:
    member_id: str
    incarnation: int
    port: int


@dataclass(frozen=True, slots=True)
class DeregisterMember:
    member_id: str
    incarnation: int
    port: int


ProcessEffect = SpawnProcess | TerminateProcess | LogStacks | KillProcess | EndOrphans | PromoteSuccessor
Effect = ProcessEffect | StartProbe | StopProbe | WatchIdle | RegisterMember | DeregisterMember

# Notices: a member tells its agent of an end that nobody has asked for


@dataclass(frozen=True, slots=True)
class MemberRestarts:
    """This is what counts towards the agent's intensity, and sets off its strategy."""

    member_id: str
    reason: str


@dataclass(frozen=True, slots=True)
class MemberGaveUp:
    member_id: str
    reason: str


@dataclass(frozen=True, slots=True)
class MemberDone:
    """Its restart type wants no restart."""

    member_id: str
    reason: str


Notice = MemberRestarts | MemberGaveUp | MemberDone
MemberTransition = tuple[Member, tuple[Effect | Notice, ...]]
