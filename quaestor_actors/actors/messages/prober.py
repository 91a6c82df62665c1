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
    probe: ProbeSpec
    interval_s: float
    timeout_s: float
    host_name: str
    service_names: tuple[str, ...]
    """All must serve. Without any, the server is checked as a whole."""
    use_tls: bool = False
    tls: ClientTls = field(default_factory=ClientTls)
    environment: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """Added to that of a command."""
    working_directory: str | None = None
    links: tuple[tuple[str, str], ...] = ()
    """As in `LaunchSpec`. They make a command run from the same release as the member."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartProber:
    identity: ActorIdentity
    directory: Path
    """For the files of its counters."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProberAvailable:
    prober: ActorAddress
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchMember:
    member_id: str
    incarnation: int
    port: int
    plan: ProbePlan
    process: ProcessId | None = None
    """The one to check, if two share the port."""
    member_value: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchAgent:
    """Replaces all that the prober watches for this agent."""

    agent: str
    supervisor: str
    members: tuple[WatchMember, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchIdleness:
    """Answered once, when the process has no request running."""

    member_id: str
    incarnation: int
    port: int
    plan: ProbePlan
    delay_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class PingProber:
    """Answered with an empty `HealthUpdate`."""

    supervisor: str


@dataclass(frozen=True, slots=True, kw_only=True)
class CountRunningCalls:
    """From the root. The prober asks each member once, and sends a `RunningCallsReply`."""

    request_id: str
    reply_to: ActorAddress
    members: tuple[WatchIdleness, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class UnwatchMember:
    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class UnwatchAgent:
    agent: str
    is_removed: bool
    """It is no longer configured, so its counters go, too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberHealthChanged:
    member_id: str
    incarnation: int
    health: Health
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberIdle:
    member_id: str
    incarnation: int
    detail: str
    is_observed: bool = True
    """False if the member has not reported its load."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthUpdate:
    """All that has happened since the last one, in order."""

    prober_incarnation: int
    changes: tuple[MemberHealthChanged, ...] = ()
    idle_members: tuple[MemberIdle, ...] = ()


def build_probe_plan(plan: AgentPlan) -> ProbePlan:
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
        links=plan.spec.links or plan.spec.probe.links,
    )
