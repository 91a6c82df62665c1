"""Messages between the prober and the agents' supervisors."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.agent import AgentPlan
from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.probe import ProbeSpec
from quaestor_actors.core.process_id import ProcessId


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbePlan:
    """The settings of a member's health check."""

    probe: ProbeSpec
    interval_s: float
    timeout_s: float
    host_name: str
    service_names: tuple[str, ...]
    """The services that must all serve; empty: the server as a whole must serve."""
    use_tls: bool = False
    tls: ClientTls = field(default_factory=ClientTls)
    """The client's TLS settings, which apply with `use_tls`."""
    environment: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    """The variables that are added to the environment of a command that is run as a probe."""
    working_directory: str | None = None
    links: tuple[tuple[str, str], ...] = ()
    """The links as in `LaunchSpec`, so that a command that checks a member is of the same release."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartProber:
    """From the root: begin, without any members to watch."""

    identity: ActorIdentity
    directory: Path
    """The directory in which the prober counts health checks."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProberAvailable:
    """From the root to a supervisor: the prober is ready. Ask it to watch your members."""

    prober: ActorAddress
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchMember:
    """From a supervisor: watch the health of this incarnation on this port."""

    member_id: str
    incarnation: int
    port: int
    plan: ProbePlan
    process: ProcessId | None = None
    """The only process whose answers count, if the port is shared; else None."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchAgent:
    """From a supervisor: watch these members of its agent, and no others. Report the health of each."""

    agent: str
    supervisor: str
    """The name of the supervisor, which gets the reports."""
    members: tuple[WatchMember, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchIdleness:
    """From a supervisor: report once when this incarnation has no request running."""

    member_id: str
    incarnation: int
    port: int
    plan: ProbePlan


@dataclass(frozen=True, slots=True, kw_only=True)
class UnwatchMember:
    """From a supervisor: stop watching the health and the idleness of this incarnation."""

    member_id: str
    incarnation: int


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberHealthChanged:
    """The result of a member's last health check."""

    member_id: str
    incarnation: int
    health: Health
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberIdle:
    """A member has no request running, as far as the prober can see."""

    member_id: str
    incarnation: int
    detail: str


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthUpdate:
    """To a supervisor: every change since the last message, in order."""

    prober_incarnation: int
    """The prober's incarnation."""
    changes: tuple[MemberHealthChanged, ...] = ()
    idle_members: tuple[MemberIdle, ...] = ()


def build_probe_plan(plan: AgentPlan) -> ProbePlan:
    """Return how the prober checks the members of an agent."""
    return ProbePlan(
        probe=plan.spec.probe,
        interval_s=plan.rules.probe_interval_s,
        timeout_s=plan.rules.response_timeout_s,
        service_names=plan.spec.service_names,
        use_tls=plan.spec.use_tls,
        tls=plan.spec.tls,
        host_name=plan.spec.host_name,
        environment=(*plan.spec.secrets, *plan.spec.environment),
        working_directory=plan.spec.working_directory,
        links=plan.spec.links,
    )
