"""The state of a member, the facts that change it, and the effects that follow.

`core.member.lifecycle` decides with them. State files hold the fields of `SupervisedMember` and the values of the
enumerations.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType, Strategy
from quaestor_actors.core.states import MemberState


class Health(StrEnum):
    """The verdict of a health check."""

    SERVING = "serving"
    NOT_SERVING = "not_serving"
    """The service itself says that it cannot serve."""
    BUSY = "busy"
    """No answer within the deadline, but the server accepts connections: it works, and has no time for the check."""
    TIMEOUT = "timeout"
    """Connected, and no answer within the deadline: the process hangs."""
    UNREACHABLE = "unreachable"
    """No connection. That may pass while the process lives."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberRules:
    """The durations, limits and restart rules of an agent's members. Seconds and bytes."""

    startup_deadline_s: float = 8.0
    response_timeout_s: float = 5.0
    shutdown_deadline_s: float = 45.0
    drain_s: float = 0.0
    startup_retries: int = 25
    waits_for_hosts: bool = False
    """Whether a member serves only together with those of other hosts, so that a late start has not failed."""
    has_health_check: bool = True
    """Whether members have a health check. Without one, a member serves as long as its process lives."""
    probe_interval_s: float = 30.0
    failure_threshold: int = 1
    max_busy_s: float = 600.0
    """The seconds without an answer to a health check after which a busy member is unhealthy."""
    can_detect_busy: bool = False
    """Whether the health check tells busy members from hung ones. A hung one cannot react, and is killed at once."""
    restart: RestartType = RestartType.PERMANENT
    backoff: Backoff = field(default_factory=Backoff)
    recycling_interval_s: float = 0.0
    recycling_bytes: int = 0
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: Intensity | None = None
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    essential: bool = False
    start_concurrency: int | None = None
    """The most members that may be starting at the same time; None: all."""
    needs_start_slot: bool = False
    """Whether the agent's members also wait for starting members of other agents."""
    max_unavailable: int = 1
    max_surge: int = 0
    """How many members may have a successor, which serves before the old process ends; 0: none."""
    settle_s: float = 0.0
    """How long the first member with a changed specification must serve before the others follow."""
    offer_limit_s: float | None = None
    """How long balancers may object to a new process; None: no balancer gets these members, so nobody is asked."""
    is_job: bool = False
    """Whether the member runs only when `core.job.runs` says so."""
    is_one_off: bool = False
    """Whether other agents wait until this one has completed: see `core.agent.one_off`."""
    max_run_s: float = 3600.0
    """How long a one-off step may run during a change."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SupervisedMember:
    """The state of one member. Times are seconds of the caller's monotonic clock."""

    member_id: str
    state: MemberState = MemberState.PENDING
    reason: str = "not started yet"
    since: float = 0.0
    incarnation: int = 0
    """The number of the current process; counts every process that was started for this member."""
    retired: int = 0
    """The last incarnation of an earlier member of this name, which had left the configuration."""
    process: ProcessId | None = None
    port: int | None = None
    foreign: bool = False
    """Whether the cluster found this process on the member's port. It then uses the process, and never ends it."""
    fingerprint: str = ""
    """The fingerprint of the `LaunchSpec` from which the current process was started."""
    configured: bool = True
    """Whether the member is in the configuration. If not, it stops, and is then forgotten."""
    wanted: bool = True
    """Whether the member should have a process. If so, a new process follows the end of the current one."""
    planned: bool = False
    """Whether the current process is replaced on purpose, so that its end is no failure."""
    forced: bool = False
    """Whether the process is killed without the stop signal, even if it is not known yet."""
    afterwards: MemberState = MemberState.STOPPED
    """The state after a stop without a restart: `stopped`, or `failed` if the agent gave up."""
    drained: str | None = None
    """Why an operator keeps the member out of discovery; None: it is not drained. Later processes inherit this."""
    completed: bool = False
    """Whether the last process ended by itself and normally, and is not restarted."""
    cause: str = ""
    """Why the last process ended unexpectedly."""
    failed_at: float | None = None
    """When the last process ended unexpectedly."""
    failures: int = 0
    """The number of unexpected ends in a row. It sets the backoff; a stable period of serving clears it."""
    failing_since: float | None = None
    """The time of the first failure in a row; None: there is none."""
    failed_starts: int = 0
    """The number of starts in a row that never served. At the limit the member is given up."""
    failed_checks: int = 0
    """The number of failed health checks in a row."""
    health: Health | None = None
    """The result of the last health check of the current process."""
    check: str = ""
    """The result of the last health check as readable text, or what a deferred start waits for."""
    busy_since: float | None = None
    """When the member became too busy to answer a check; None: it is not busy, or does not serve."""
    check_pending: bool = False
    """Whether a new check was requested, and the last result has already been acted on."""
    deadline: float | None = None
    """When time alone changes this state; every state that waits for time has a deadline."""
    recycle_at: float | None = None
    """When the current process is old enough to be replaced."""
    due: str | None = None
    """Why the current process is replaced as soon as it is idle."""
    idle_watched: bool = False
    """Whether a `BecameIdle` was requested for the current process."""
    has_failed_run: bool = False
    """Whether the member is stopped because its process has failed, and its restart type is `temporary`."""

    @property
    def restarts(self) -> int:
        """How many processes have replaced an earlier one since the member was created."""
        return max(0, self.incarnation - self.retired - 1)

    @property
    def is_stopped_by_operator(self) -> bool:
        """Whether the member was told to stop, and has neither done its work nor failed."""
        has_ended_itself = self.completed or self.has_failed_run
        return self.configured and not self.wanted and self.afterwards is MemberState.STOPPED and not has_ended_itself

    @property
    def is_deferred(self) -> bool:
        """Whether the member's start waits for what `check` names."""
        return self.state is MemberState.STARTING and self.process is None and not self.foreign and bool(self.check)

    @property
    def pid(self) -> int | None:
        """The pid of its process; None also for a foreign process that does not serve yet."""
        is_unverified = self.foreign and self.state is MemberState.STARTING
        return None if self.process is None or is_unverified else self.process.pid


_SUCCESSOR_SUFFIX = "+"


def to_successor_id(member_id: str) -> str:
    """Return the name of the second process that a member has while one takes the place of the other."""
    return f"{member_id}{_SUCCESSOR_SUFFIX}"


def strip_successor_suffix(member_id: str) -> str:
    """Return the name of the member to which a first or second process belongs."""
    return member_id.removesuffix(_SUCCESSOR_SUFFIX)


HEALTHY_STATES = frozenset({MemberState.SERVING, MemberState.DRAINED})
"""States of a healthy member."""

CHECKED_STATES = HEALTHY_STATES | {MemberState.STARTING, MemberState.DEGRADED}
"""States in which the health of a member is checked."""

LIVE_STATES = CHECKED_STATES | {MemberState.DRAINING, MemberState.STOPPING}
"""States of a member that has a process, or gets one at this moment."""

TERMINAL_STATES = frozenset({MemberState.STOPPED, MemberState.FAILED})
"""States that only an operator or a new configuration ends."""


# Facts


@dataclass(frozen=True, slots=True, kw_only=True)
class StartRequested:
    """The agent at its start, or an operator, starts the member."""

    reason: str = "start requested"


@dataclass(frozen=True, slots=True, kw_only=True)
class StopRequested:
    """An operator or the agent stops the member; it stays stopped."""

    reason: str = "stop requested"
    force: bool = False
    """Whether to kill at once, without the stop signal."""
    final_state: MemberState = MemberState.STOPPED
    """The member's state after the stop: `failed` if the agent gave up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplaceRequested:
    """A new process replaces the current one, which ends in order."""

    reason: str
    is_by_operator: bool = False
    """Whether an operator asked for the replacement, so that earlier failures do not count any more."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainRequested:
    """An operator drains the member: it stays up, and gets no more requests until it is undrained."""

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class UndrainRequested:
    """An operator lets the member get requests again; this does not start it."""

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StartAdmitted:
    """The agent lets the member start now."""

    fingerprint: str = ""


@dataclass(frozen=True, slots=True)
class RulesChanged:
    """The rules have changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessSpawned:
    """The process of this incarnation exists."""

    incarnation: int
    process: ProcessId
    port: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignProcessFound:
    """No process was started, because a foreign process listens on the member's port."""

    incarnation: int
    process: ProcessId | None
    """The foreign process; None: it belongs to another user."""
    port: int
    holder: str
    """The foreign process, as text for people."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PortHeld:
    """No process was started yet, because a member of this cluster has the port. The start follows when it is free."""

    incarnation: int
    port: int
    holder: str
    """The name of the member that has the port."""

    @property
    def reason(self) -> str:
        """Why the start waits, as in `StartDeferred`."""
        return f"waits for port {self.port}, which {self.holder} has"


@dataclass(frozen=True, slots=True, kw_only=True)
class StartDeferred:
    """No process was started yet, because another one must end first, here or on another host."""

    incarnation: int
    reason: str
    extra_time_s: float | None = None
    """How much longer than usual the start may take; None: it has no deadline while it waits."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CompletedElsewhere:
    """No process was started, because another host has done the work."""

    incarnation: int
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class SpawnFailed:
    """The process of this incarnation could not be started."""

    incarnation: int
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessExited:
    """The process of this incarnation has ended."""

    incarnation: int
    reason: str
    is_normal: bool = False
    """Whether the process exited with code 0. False also if the exit code is unknown."""
    error: str = ""
    """The line of the process's output that names the error; empty if none does."""
    output: str = ""
    """The last line of the process's output."""
    leftover_process: str = ""
    """A description of a child process that is still running, and that cannot count as the member."""
    code: int | None = None
    """The exit code, or 128 plus the number of the signal that ended the process; None: it is unknown."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthReported:
    """A health check of this incarnation has a verdict."""

    incarnation: int
    health: Health
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BecameIdle:
    """The process of this incarnation works on no request, as far as can be known."""

    incarnation: int
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemoryMeasured:
    """The process of this incarnation uses this much resident memory."""

    incarnation: int
    resident_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CpuWaitMeasured:
    """This incarnation has waited `waited_s` seconds since its start for a CPU that others used."""

    incarnation: int
    waited_s: float


@dataclass(frozen=True, slots=True)
class DeadlinePassed:
    """The member's deadline may have passed; if it has not, nothing happens."""


Fact = (
    StartRequested
    | StopRequested
    | ReplaceRequested
    | DrainRequested
    | UndrainRequested
    | StartAdmitted
    | RulesChanged
    | ProcessSpawned
    | ForeignProcessFound
    | PortHeld
    | StartDeferred
    | CompletedElsewhere
    | SpawnFailed
    | ProcessExited
    | HealthReported
    | BecameIdle
    | MemoryMeasured
    | CpuWaitMeasured
    | DeadlinePassed
)

# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class SpawnProcess:
    """Start a process for this incarnation; `ProcessSpawned`, `ForeignProcessFound` or `SpawnFailed` answers."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TerminateProcess:
    """Send the stop signal to the process group."""

    member_id: str
    process: ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class KillProcess:
    """Send SIGKILL to the process group."""

    member_id: str
    process: ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class EndOrphans:
    """End all processes that the member started and that have outlived it, in whatever session."""

    member_id: str
    incarnation: int | None = None
    """The incarnation whose orphans are ended; None: those of every process that the member had."""
    force: bool = False
    """Whether to kill at once, without the stop signal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchProcesses:
    """Make a member's successor its own process. The previous one is its second process until it ends."""

    member_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StartProbe:
    """Begin to check the health of this incarnation."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class StopProbe:
    """Stop watching the health and the idleness of this incarnation."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchIdle:
    """Report once when this incarnation works on no request; `BecameIdle` answers."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterMember:
    """Make the member discoverable."""

    member_id: str
    incarnation: int
    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DeregisterMember:
    """Make the member undiscoverable."""

    member_id: str
    incarnation: int
    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartDue:
    """To the agent: the member ended unexpectedly and restarts."""

    member_id: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberGaveUp:
    """To the agent: the member failed too often and does not restart."""

    member_id: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberDone:
    """To the agent: the member ended by itself and does not restart."""

    member_id: str
    reason: str


Effect = (
    SpawnProcess
    | TerminateProcess
    | KillProcess
    | EndOrphans
    | SwitchProcesses
    | StartProbe
    | StopProbe
    | WatchIdle
    | RegisterMember
    | DeregisterMember
)
AgentNotice = RestartDue | MemberGaveUp | MemberDone
"""What a member's state machine reports to that of its agent."""

MemberTransition = tuple[SupervisedMember, tuple[Effect | AgentNotice, ...]]
