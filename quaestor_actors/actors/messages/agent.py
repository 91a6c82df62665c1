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
    """The specification, supervision rules and rollout state that the root gives an agent's supervisor."""

    spec: AgentSpec
    member_rules: MemberRules
    heartbeat_interval_s: float
    grant_number: int = 0
    """The number of the coordinator's latest assignment of floating members to this host, or 0 for none."""
    change: int = 0
    """The number of the configuration change to which `spec` belongs, or 0 if it needs no trial."""
    previous_spec: AgentSpec | None = None
    """The agent's settings in the last good configuration while a change is on trial, or else None."""
    previous_member_rules: MemberRules | None = None
    """The member rules of the last good specification."""
    max_members_on_new_config: int | None = None
    """The maximum number of members that may get the new settings in `spec`, or None for no limit."""
    xds_control_plane: ControlPlaneTarget | None = None
    """The xDS control plane that the members' gRPC clients should use, or None if they are given none."""
    host: str = ""
    """The name of this host in a multi-host cluster."""
    is_new: bool = False
    """Whether the agent is added by a configuration change that is still on trial."""
    is_rollback: bool = False
    stage: TrialStage = TrialStage.REPLACE
    members_to_stop_early: frozenset[str] = frozenset()
    config_change_failure_reason: str = ""
    """The reason why the whole configuration change must stop, or empty if it may continue.

    `core.changes.progress` computes it.
    """
    reason_to_delay_starts: str = ""
    """The reason why members must neither start nor be replaced yet, or empty if they may."""
    one_off_step_permission: OneOffRunPermission = field(default_factory=OneOffRunPermission)
    """The coordinator's answer on whether this floating one-off step may run here, with its fencing token."""
    step_hold: StepHold | None = None
    is_drained: bool = False
    """Whether the members stay out of discovery, and a job starts no scheduled run.

    That holds on a drained host for agents that do not float, and for a floating job that is about to move.
    """
    moved_states: Mapping[str, MovedMemberState] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class StartAgent:
    """The root's first message to an agent's supervisor, which tells it to run the agent's members.

    The supervisor adopts the members of a predecessor, starts those that are missing, and keeps all of them running.
    """

    plan: AgentPlan
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    """The launcher's environment, which members inherit."""
    state_path: Path
    log_directory: Path
    dependencies: Dependencies = field(default_factory=Dependencies)
    """Their state at this moment. The root sends each change as a message."""
    is_fresh_launch: bool = True
    """Whether the cluster was just launched, so that members that were stopped or given up start again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigureAgent:
    """The root's message that gives an agent's supervisor a new plan."""

    plan: AgentPlan
    scaled_by: str = ""
    """The name of the HTTP API client that scaled the agent, or empty if none did."""


class MemberCommand(StrEnum):
    """A command that an operator can give for members, such as start or drain."""

    START = "start"
    STOP = "stop"
    RESTART = "restart"
    DRAIN = "drain"
    RUN_NOW = "run_now"
    """The command to run a job now.

    Hosts with an older quaestor have no jobs, so they never receive this command.
    """
    RESTART_ROLLING = "restart_rolling"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberCommandMessage:
    """An operator's command to start, stop, restart or drain members, sent by the root to a supervisor."""

    command: MemberCommand
    members: tuple[str, ...]
    requested_by: str = ""
    """The name of the client that has sent the command, as in `CommandRequest`."""
    number: int = 0
    """The sequence number of the command; see `AgentChanged.last_command_number`."""
    backup_job_history: str = ""
    """The job history from a backup that a job restores before it carries out the command."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryAvailable:
    """The root's notice to a supervisor that the registry is ready for the agent's registrations.

    The supervisor sends all registrations, and then every change.
    """

    registry: ActorAddress | CarriedActorAddress
    registry_connection_number: int
    """A number that grows with each `RegistryAvailable` message.

    The supervisor includes it in all its messages to the registry, which can then ignore those with an outdated number.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentChanged:
    """A supervisor's report to the root on the changes of its agent and the agent's members."""

    agent: str
    incarnation: int
    """The incarnation of the supervisor that sends this report.

    The root uses it to ignore a dead supervisor's reports, which may arrive after those of the new supervisor.
    """
    report: AgentReport
    members: tuple[MemberView, ...] = ()
    removed_members: tuple[str, ...] = ()
    """The members that are no longer configured and have ended."""
    has_all_members: bool = False
    """Whether `members` lists all members, as it does when the supervisor has just adopted them."""
    grant_number: int = 0
    """The number of the last assignment of floating members that the agent has carried out.

    See `AgentPlan`.
    """
    last_command_number: int = 0
    """The number of the last operator command that the agent has carried out.

    The agent's next supervisor gets the later commands again.
    """
    restarts: tuple[float, ...] = ()
    """The times of the members' recent restarts, in seconds since the epoch.

    They are recorded only if the agent limits the number of restarts (its restart intensity).
    """
    job_history_for_etcd: StoredFloatingJobHistory | None = None
    """The history of a floating job that should be stored in etcd."""
    one_off_step_run_request: OneOffRunRequest | None = None
    one_off_step_result: OneOffRunResult | None = None
    """The result of the agent's run on this host, if the agent is a floating one-off step.

    See `core.hosts.floating_step`, which also explains `one_off_step_run_request`.
    """


def convert_member_command_to_events(message: MemberCommandMessage) -> tuple[Event, ...]:
    """Convert an operator's command for members to events for the agent's state machine."""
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
