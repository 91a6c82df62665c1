"""The messages by which supervisors ask the prober for health checks, and get the results."""

from __future__ import annotations

from dataclasses import field
from pathlib import Path

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.agent import AgentPlan
from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbePlan:
    """The settings of a member's health check."""

    probe: ProbeSpec
    interval_s: float
    timeout_s: float
    host_name: str
    service_names: tuple[str, ...]
    """The gRPC services that must all report SERVING, or empty to check the server as a whole."""
    use_tls: bool = False
    tls: ClientTls = field(default_factory=ClientTls)
    """The client's TLS settings, which apply with `use_tls`."""
    environment: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """The variables that are added to the environment of a command that is run as a probe."""
    working_directory: str | None = None
    release_symlink_targets: tuple[tuple[str, str], ...] = ()
    """The symbolic links that point to the deployed release of the member's program, as in `LaunchSpec`.

    They make a health check command run from the same release directory as the member.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class StartProber:
    """The root's first message to the prober, which starts without any members to watch."""

    identity: ActorIdentity
    directory: Path
    """The directory of the files in which the prober keeps its health check metrics."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProberAvailable:
    """The root's notice to a supervisor that the prober is ready to watch its members."""

    prober: ActorAddress
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchMember:
    """A supervisor's request that the prober check the health of one member process on a port."""

    member_id: str
    incarnation: int
    port: int
    plan: ProbePlan
    process: ProcessId | None = None
    """The process whose answers count if two processes share the port, or None otherwise."""
    member_value: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchAgent:
    """A supervisor's complete list of the members whose health the prober must check and report."""

    agent: str
    supervisor: str
    """The name of the supervisor, which gets the reports."""
    members: tuple[WatchMember, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchIdleness:
    """A supervisor's request that the prober report once when a member process has no request running."""

    member_id: str
    incarnation: int
    port: int
    plan: ProbePlan


@dataclass(frozen=True, slots=True, kw_only=True)
class PingProber:
    """A supervisor's check that the prober works, which answers with an empty `HealthUpdate`."""

    supervisor: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CountRunningCalls:
    """The root's request that the prober ask members for their load once, and send a `RunningCallsReply`."""

    request_id: str
    reply_to: ActorAddress
    members: tuple[WatchIdleness, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class UnwatchMember:
    """A supervisor's request that the prober stop watching a member process's health and idleness."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class UnwatchAgent:
    """A supervisor's last message to the prober, which then keeps nothing of the agent."""

    agent: str
    is_removed_for_good: bool
    """Whether the agent is no longer configured, so that its counters are removed, too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberHealthChanged:
    """The result of a member's last health check."""

    member_id: str
    incarnation: int
    health: Health
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberIdle:
    """The prober's report that a member has no request running, as far as the prober can see."""

    member_id: str
    incarnation: int
    detail: str
    is_observed: bool = True
    """Whether the member has reported its load."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthUpdate:
    """The prober's report to a supervisor of all health changes since the last report, in order."""

    prober_incarnation: int
    """The prober's incarnation."""
    changes: tuple[MemberHealthChanged, ...] = ()
    idle_members: tuple[MemberIdle, ...] = ()


def build_probe_plan(plan: AgentPlan) -> ProbePlan:
    """Build the settings with which the prober checks the members of an agent."""
    return ProbePlan(
        probe=plan.spec.probe,
        interval_s=plan.member_rules.probe_interval_s,
        timeout_s=plan.member_rules.response_timeout_s,
        service_names=plan.spec.service_names,
        use_tls=plan.spec.use_tls,
        tls=plan.spec.tls,
        host_name=plan.spec.host_name,
        environment=(*plan.spec.secrets, *plan.spec.environment),
        working_directory=plan.spec.working_directory,
        release_symlink_targets=plan.spec.links or plan.spec.probe.links,
    )
