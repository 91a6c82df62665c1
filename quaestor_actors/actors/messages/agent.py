"""The messages by which the root starts, configures and commands a supervisor, and gets its reports."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, assert_never

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.supervision import CarriedActorAddress
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.core.agent.one_off import StepHold
from quaestor_actors.core.agent.report import AgentReport
from quaestor_actors.core.agent.state import (
    Dependencies,
    Event,
    JobRunDue,
    MovedMemberState,
    RestartMember,
    RollingRestartRequested,
    ToMember,
)
from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.hosts.grants import (
    OneOffRunPermission,
    OneOffRunRequest,
    OneOffRunResult,
    StoredFloatingJobHistory,
)
from quaestor_actors.core.member.state import (
    DrainRequested,
    MemberRules,
    StartRequested,
    StopRequested,
    UndrainRequested,
)
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.core.xds.bootstrap import ControlPlaneTarget


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentPlan:
    spec: AgentSpec
    member_rules: MemberRules
    heartbeat_interval_s: float
    grant_number: int = 0
    """Of the coordinator's latest grant of floating members to this host, or 0 for none."""
    change: int = 0
    """The number of the change to which `spec` belongs, or 0 if it needs no trial."""
    previous_spec: AgentSpec | None = None
    """The last good one, while a change is on trial."""
    previous_rules: MemberRules | None = None
    max_members: int | None = None
    """At most so many get `spec`, during a canary."""
    xds_control_plane: ControlPlaneTarget | None = None
    """For the members' own gRPC clients."""
    has_xds: bool = False
    """The balancer serves xDS, even if the members cannot use that."""
    host: str = ""
    release: str = field(default="", compare=False)
    """That of `spec`. A release that changes nothing else about the agent is not sent to its supervisor."""
    previous_release: str = field(default="", compare=False)
    is_new: bool = False
    """The change on trial adds this agent."""
    is_rollback: bool = False
    must_rest: bool = False
    stage: TrialStage = TrialStage.REPLACE
    released: frozenset[str] = frozenset()
    """The members that must stop early, because others need what they hold."""
    stop_reason: str = ""
    """Why the whole change has failed; see `core.changes.progress`."""
    hold: str = ""
    """Why members must neither start nor be replaced yet."""
    step_permission: OneOffRunPermission = field(default_factory=OneOffRunPermission)
    step_hold: StepHold | None = None
    is_drained: bool = False
    """On a drained host for the agents that do not float, and for a floating job that is about to move."""
    moved_states: Mapping[str, MovedMemberState] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class StartAgent:
    plan: AgentPlan
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    """The launcher's environment, which members inherit."""
    state_path: Path
    log_directory: Path
    dependencies: Dependencies = field(default_factory=Dependencies)
    """Their state at this moment. The root sends each change as a message."""
    is_fresh_launch: bool = True
    """Then members that were stopped or given up start again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigureAgent:
    plan: AgentPlan
    scaled_by: str = ""
    """If the agent was scaled: the API's client, or "hand" for a command."""


class MemberCommand(StrEnum):
    START = "start"
    STOP = "stop"
    RESTART = "restart"
    DRAIN = "drain"
    RUN_NOW = "run_now"
    """Only for jobs, so a host whose version has none never gets it."""
    RESTART_ROLLING = "restart_rolling"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberCommandMessage:
    command: MemberCommand
    members: tuple[str, ...]
    requested_by: str = ""
    number: int = 0
    backup_job_history: str = ""
    """A job restores it before it carries out the command."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryAvailable:
    """The supervisor then announces all its registrations, and sends every change."""

    registry: ActorAddress | CarriedActorAddress
    connection: int
    """It grows with each of these messages. By it the registry ignores a dead supervisor's, which may arrive late."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentChanged:
    agent: str
    incarnation: int
    """By it the root ignores a dead supervisor's reports, which may arrive after those of its successor."""
    report: AgentReport
    members: tuple[MemberView, ...] = ()
    removed_members: tuple[str, ...] = ()
    """No longer configured, and ended."""
    has_all_members: bool = False
    """As after their adoption. Otherwise `members` has only the changed ones."""
    grant_number: int = 0
    """Of the last grant that was carried out."""
    last_command_number: int = 0
    """The agent's next supervisor gets the later commands again."""
    restarts: tuple[float, ...] = ()
    """The recent ones, in seconds since the epoch, if the agent limits them."""
    job_history: StoredFloatingJobHistory | None = None
    """Of a floating job, for etcd."""
    step_request: OneOffRunRequest | None = None
    step_result: OneOffRunResult | None = None
    """Of a floating one-off step, as is the request; see `core.hosts.floating_step`."""


def translate_command(message: MemberCommandMessage) -> tuple[Event, ...]:
    names, by = message.members, f"by {message.requested_by or 'hand'}"
    match message.command:
        case MemberCommand.START:
            undrain = [ToMember(name, UndrainRequested(f"put back {by}")) for name in names]
            return (*undrain, *(ToMember(name, StartRequested(f"started {by}")) for name in names))
        case MemberCommand.STOP:
            return tuple(ToMember(name, StopRequested(f"stopped {by}")) for name in names)
        case MemberCommand.RESTART:
            return tuple(RestartMember(member_id=name, reason=f"restarted {by}") for name in names)
        case MemberCommand.RESTART_ROLLING:
            return (RollingRestartRequested(members=names, reason=f"restarted {by}, one after the other"),)
        case MemberCommand.DRAIN:
            return tuple(ToMember(name, DrainRequested(f"drained {by}")) for name in names)
        case MemberCommand.RUN_NOW:
            return (JobRunDue(reason=f"started {by}"),)
        case _:
            assert_never(message.command)
