"""Defines the state of a member, the events that change it, and the effects that follow.

The state machine that uses these types is `core.member.lifecycle`. A `SupervisedMember` and the values of the
enumerations are saved in state files.
"""

from __future__ import annotations

from dataclasses import field
from enum import StrEnum
from typing import Annotated

from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType, Strategy
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import NOT_STORED, Key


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


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberRules:
    """The timeouts, limits and restart rules of an agent's members, in seconds and bytes."""

    startup_deadline_s: float = 8.0
    response_timeout_s: float = 5.0
    shutdown_deadline_s: float = 45.0
    drain_s: float = 0.0
    waits_without_load_report: bool = False
    """Whether a member that reports no load stays for all of `drain_s`, so that its clients notice that it leaves."""
    startup_retries: int = 25
    needs_members_on_other_hosts: bool = False
    """Whether a member can serve only together with members on other hosts.

    If so, a late start does not count as failed.
    """
    is_dependency_away: bool = False
    """Whether an agent that the members need does not serve, so that their failures count towards no limit."""
    has_health_check: bool = True
    """Whether members have a health check. Without one, a member serves as long as its process lives."""
    probe_interval_s: float = 30.0
    failure_threshold: int = 1
    max_busy_s: float = 600.0
    """The seconds without an answer to a health check after which a busy member is unhealthy."""
    can_distinguish_busy_from_hung: bool = False
    """Whether the health check can distinguish busy members from hung ones.

    A hung member cannot react, and is killed at once.
    """
    restart: RestartType = RestartType.PERMANENT
    backoff: Backoff = field(default_factory=Backoff)
    recycling_interval_s: float = 0.0
    recycling_memory_bytes: int = 0
    strategy: Strategy = Strategy.ONE_FOR_ONE
    intensity: Intensity | None = None
    auto_shutdown: AutoShutdown = AutoShutdown.NEVER
    essential: bool = False
    start_concurrency: int | None = None
    """The maximum number of members that may be starting at the same time, or None for no limit."""
    needs_start_slot: bool = False
    """Whether the agent's members count against the limit on concurrent starts that all agents share."""
    max_unavailable: int = 1
    max_surge: int = 0
    """The maximum number of members that may have a successor at the same time.

    A successor serves before the old process ends. With 0, members get no successors.
    """
    settle_time_s: float = 0.0
    """How long the first member with a changed specification must serve before the others follow."""
    rollout_delay_s: float = 0.0
    """How long a new process must have served before another member is replaced."""
    balancer_offer_timeout_s: float | None = None
    """The maximum seconds to wait until the balancers offer a new process, or None for no waiting.

    It is None if the members are not published to any balancer.
    """
    is_job: bool = False
    """Whether the agent is a job, whose member starts only when a run is due.

    `core.job.runs` decides that.
    """
    is_one_off: bool = False
    """Whether the agent is a one-off step, which other agents wait for until it has completed.

    See `core.agent.one_off`.
    """
    is_rolled_back: bool = False
    """Whether a rollback has restored a step's settings. They have succeeded then, if only on another host."""
    max_run_s: float = 3600.0
    """The maximum seconds for which a one-off step may run during a configuration change."""
    port_range: range = range(0)
    """The ports for members without a configured one, or an empty range for any free port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SupervisedMember:
    """The state of one member. Times are seconds of the caller's monotonic clock."""

    member_id: str
    state: MemberState = MemberState.PENDING
    reason: str = "not started yet"
    since: float = 0.0
    incarnation: int = 0
    """The number of the current process; counts every process that was started for this member."""
    last_incarnation_before_removal: Annotated[int, Key("retired")] = 0
    """The last incarnation of an earlier member with the same name that was removed from the configuration."""
    process: ProcessId | None = None
    port: int | None = None
    has_foreign_process: Annotated[bool, Key("foreign")] = False
    """Whether the member uses a process that the cluster found on its port, and did not start.

    The cluster never ends such a process.
    """
    fingerprint: str = ""
    """The fingerprint of the `LaunchSpec` from which the current process was started."""
    configured: bool = True
    """Whether the member is in the configuration. If not, it stops, and is then forgotten."""
    should_run: Annotated[bool, Key("wanted")] = True
    """Whether the member should have a process. If so, a new process follows the end of the current one."""
    is_restart_planned: Annotated[bool, Key("planned")] = False
    """Whether the current process is replaced on purpose, so that its end is no failure."""
    should_kill_without_stop_signal: Annotated[bool, Key("forced")] = False
    """Whether the member's process is to be killed at once, without the stop signal.

    If the process is still being spawned, it is killed as soon as it exists.
    """
    afterwards: MemberState = MemberState.STOPPED
    """The state after a stop without a restart: `stopped`, or `failed` if the agent gave up."""
    drained: str | None = None
    """The reason why an operator has drained the member, or None if it is not drained.

    Later processes of the member stay drained.
    """
    completed: bool = False
    """Whether the member has finished its work: its process exited normally, and is not restarted."""
    cause: str = ""
    """Why the last process ended unexpectedly."""
    failed_at: float | None = None
    """When the last process ended unexpectedly."""
    crashed_at: float | None = None
    """When a process that had served last ended abnormally. Neither a failed start nor a normal exit counts."""
    consecutive_failures: Annotated[int, Key("failures")] = 0
    """The number of unexpected ends in a row. It sets the backoff; a stable period of serving clears it."""
    failing_since: float | None = None
    """The time of the first of the member's consecutive failures, or None if it has none."""
    failed_starts: int = 0
    """The number of starts in a row that never served. At the limit the member is given up."""
    failed_checks: int = 0
    """The number of failed health checks in a row."""
    health: Health | None = None
    """The result of the last health check of the current process."""
    check: str = ""
    """The result of the last health check as readable text, or what a deferred start waits for."""
    busy_since: float | None = None
    """The time since which the member is too busy to answer health checks, or None if it is not busy.

    It is also None if the member does not serve.
    """
    is_health_recheck_pending: Annotated[bool, Key("check_pending")] = False
    """Whether the supervisor has requested another health check, and still waits for its result."""
    state_deadline: Annotated[float | None, Key("deadline")] = None
    """The time at which the member's current state times out, or None if it does not.

    Every state that waits for time has a deadline.
    """
    recycle_at: float | None = None
    """When the current process is old enough to be replaced."""
    due: str | None = None
    """The reason for recycling the process as soon as it is idle, or None if no recycling is due."""
    idle_watched: bool = False
    """Whether the supervisor has asked to be told when the current process becomes idle.

    The answer is a `ProcessBecameIdle`.
    """
    has_failed_without_restart: Annotated[bool, Key("has_failed_run")] = False
    """Whether the member is stopped because its process has failed, and its restart type is `temporary`."""
    is_excused: Annotated[bool, NOT_STORED] = False
    """Whether a one-off step has failed with settings that have succeeded before, so that nothing waits for it."""
    is_load_unknown: Annotated[bool, Key("load_unknown")] = False
    """Whether the member has left discovery without a load report, so that only time ends its drain."""
    watchdog_s: Annotated[float | None, Key("watchdog")] = None
    """The watchdog time that the current process has chosen for itself, or None for the configured one."""

    @property
    def restarts(self) -> int:
        """How many processes have replaced an earlier one since the member was created."""
        return max(0, self.incarnation - self.last_incarnation_before_removal - 1)

    @property
    def is_stopped_by_operator(self) -> bool:
        """Whether an operator has stopped the member, as opposed to its having completed or failed."""
        has_ended_itself = self.completed or self.has_failed_without_restart
        return (
            self.configured and not self.should_run and self.afterwards is MemberState.STOPPED and not has_ended_itself
        )

    @property
    def counts_as_completed(self) -> bool:
        """Whether those who wait for the member's completion may start."""
        return self.completed or self.is_excused

    @property
    def is_start_deferred(self) -> bool:
        """Whether the member's start is waiting for something, such as a port, before its process is spawned.

        `SupervisedMember.check` says what it waits for.
        """
        return (
            self.state is MemberState.STARTING
            and self.process is None
            and not self.has_foreign_process
            and bool(self.check)
        )

    @property
    def pid(self) -> int | None:
        """The pid of the member's process, or None if it has none.

        It is also None for a process that was only found on the member's port, until that passes the health check.
        """
        is_unverified = self.has_foreign_process and self.state is MemberState.STARTING
        return None if self.process is None or is_unverified else self.process.pid


_SUCCESSOR_SUFFIX = "+"


def to_successor_id(member_id: str) -> str:
    """Return the id of a member's second process during a replacement, such as `Worker/2+`."""
    return f"{member_id}{_SUCCESSOR_SUFFIX}"


def strip_successor_suffix(member_id: str) -> str:
    """Return the member's id for the id of its first or second process, by removing a trailing `+`."""
    return member_id.removesuffix(_SUCCESSOR_SUFFIX)


HEALTHY_STATES = frozenset({MemberState.SERVING, MemberState.DRAINED})
"""States of a healthy member."""

HEALTH_CHECKED_STATES = HEALTHY_STATES | {MemberState.STARTING, MemberState.DEGRADED}
"""States in which the health of a member is checked."""

LIVE_STATES = HEALTH_CHECKED_STATES | {MemberState.DRAINING, MemberState.STOPPING}
"""The states in which a member has a process, or is just getting one."""

TERMINAL_STATES = frozenset({MemberState.STOPPED, MemberState.FAILED})
"""The states that a member does not leave by itself."""


# Events


@dataclass(frozen=True, slots=True, kw_only=True)
class StartRequested:
    """The request to start a member, from an operator or from its agent's own start."""

    reason: str = "start requested"


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryRequested:
    """The cause of failures may have gone: they no longer count, and a member that is down tries at once."""

    reason: str


@dataclass(frozen=True, slots=True)
class FailedRunAwaited:
    """Others may need a one-off step that has failed, so its run counts as a failed start, and is repeated."""


@dataclass(frozen=True, slots=True)
class DependantFailed:
    """The member is checked at once. Otherwise an outage between two checks would count against its dependants."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StopRequested:
    """The request from an operator or the agent to stop a member and keep it stopped."""

    reason: str = "stop requested"
    force: bool = False
    """Whether to kill at once, without the stop signal."""
    state_after_stop: MemberState = MemberState.STOPPED
    """The member's state after the stop: `failed` if the agent gave up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplaceRequested:
    """The request to stop a member's process in an orderly way, and to start a new one."""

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
    """The event that the agent allows a pending member to start now."""

    fingerprint: str = ""


@dataclass(frozen=True, slots=True)
class RulesChanged:
    """The event that the supervision rules of a member's agent have changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessSpawned:
    """The event that a member's process has been started."""

    incarnation: int
    process: ProcessId
    port: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignProcessFound:
    """No process was started, because a foreign process listens on the member's port."""

    incarnation: int
    process: ProcessId | None
    """The foreign process on the port, or None if it cannot be seen."""
    port: int
    process_description: str
    """A readable description of the foreign process that listens on the port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PortHeldByMember:
    """The event that a member's start must wait, because another member of this cluster has its port.

    The start follows when the port is free.
    """

    incarnation: int
    port: int
    holding_member: str
    """The name of the member that has the port."""

    @property
    def reason(self) -> str:
        """The readable reason why the member's start waits, which names the port and its holder."""
        return f"waits for port {self.port}, which {self.holding_member} has"


@dataclass(frozen=True, slots=True, kw_only=True)
class StartDeferred:
    """The event that a member's start must wait until another process ends, on this or another host."""

    incarnation: int
    reason: str
    extra_time_s: float | None = None
    """The extra seconds that the start may take, or None if it has no deadline while it waits."""
    outdated_holder: str = ""
    """The outdated member for whose end the start waits, or empty. That member must not wait for its turn."""
    needs_polling: bool = False
    """Whether no event reports the end of what the start waits for."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CompletedOnOtherHost:
    """The event that a one-off step needs no process here, because another host has completed it."""

    incarnation: int
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class SpawnFailed:
    """The process of this incarnation could not be started."""

    incarnation: int
    reason: str
    must_stop_first: bool = False
    """Whether it is a successor that needs something of the old process."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessExited:
    """The process of this incarnation has ended."""

    incarnation: int
    reason: str
    is_normal: bool = False
    """Whether the exit code is 0, or another one that counts as normal. False if the exit code is unknown."""
    error: str = ""
    """The line of the process's output that names the error, or "" if no line does."""
    output: str = ""
    """The last line of the process's output."""
    leftover_process: str = ""
    """A description of a child that keeps running after the process has exited (a daemon), or ""."""
    code: int | None = None
    """The exit code of the process, or None if it is unknown.

    After a signal it is 128 plus the number of the signal.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthReported:
    """The event that a health check of a member's process has a result."""

    incarnation: int
    health: Health
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class SettingsAnnounced:
    """A process has said how it wants to be supervised, by `MAINPID`, `EXTEND_TIMEOUT_USEC` or `WATCHDOG_USEC`."""

    incarnation: int
    main_process: ProcessId | None = None
    needed_s: float = 0.0
    """The time from now that its start or its stop may still take."""
    watchdog_s: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessBecameIdle:
    """The event that a member's process is no longer working on any request, as far as can be known."""

    incarnation: int
    detail: str
    is_observed: bool = True
    """Whether the process has reported its load. If not, nothing is known about its requests."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemoryMeasured:
    """The event that reports the resident memory of a member's process."""

    incarnation: int
    resident_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CpuWaitMeasured:
    """The event that reports how long a starting process has waited for a CPU that others used."""

    incarnation: int
    waited_s: float


@dataclass(frozen=True, slots=True)
class HealthChecksMissed:
    """The event that reports that no prober has answered lately, so that a starting member may serve unnoticed."""


@dataclass(frozen=True, slots=True)
class DeadlinePassed:
    """The timer event that makes a member check its deadline; nothing happens if it has not passed."""


MemberEvent = (
    StartRequested
    | RetryRequested
    | FailedRunAwaited
    | DependantFailed
    | StopRequested
    | ReplaceRequested
    | DrainRequested
    | UndrainRequested
    | StartAdmitted
    | RulesChanged
    | ProcessSpawned
    | ForeignProcessFound
    | PortHeldByMember
    | StartDeferred
    | CompletedOnOtherHost
    | SpawnFailed
    | ProcessExited
    | HealthReported
    | SettingsAnnounced
    | ProcessBecameIdle
    | MemoryMeasured
    | CpuWaitMeasured
    | HealthChecksMissed
    | DeadlinePassed
)

# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class SpawnProcess:
    """The effect that starts a member's process.

    The answer is `ProcessSpawned`, `ForeignProcessFound` or `SpawnFailed`.
    """

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TerminateProcess:
    """Ask a process to exit, by its stop signal or its stop command."""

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
    """The incarnation whose orphans are ended, or None for those of all of the member's processes."""
    force: bool = False
    """Whether to kill at once, without the stop signal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PromoteSuccessor:
    """The effect that lets a member's new process (its successor) take the place of the old one.

    The old process is kept in `AgentState.successors` until it has ended.
    """

    member_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class StartProbe:
    """Begin to check the health of this incarnation."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class StopProbe:
    """The effect that stops watching the health and the idleness of a member's process."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchForIdleProcess:
    """The effect that asks for one `ProcessBecameIdle` event when a member's process has no running requests."""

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
class MemberFailedAndWillRestart:
    """A notice to the agent that a member has ended unexpectedly, and will restart."""

    member_id: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberGaveUp:
    """A notice to the agent that a member has failed too often, and will not restart."""

    member_id: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberEndedWithoutRestart:
    """A notice to the agent that a member has ended by itself, and will not restart."""

    member_id: str
    reason: str


Effect = (
    SpawnProcess
    | TerminateProcess
    | KillProcess
    | EndOrphans
    | PromoteSuccessor
    | StartProbe
    | StopProbe
    | WatchForIdleProcess
    | RegisterMember
    | DeregisterMember
)
MemberNoticeToAgent = MemberFailedAndWillRestart | MemberGaveUp | MemberEndedWithoutRestart
"""A notice by which a member's state machine tells its agent's that the member has ended."""

MemberTransition = tuple[SupervisedMember, tuple[Effect | MemberNoticeToAgent, ...]]
