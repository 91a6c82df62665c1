"""Messages between the root and an agent's supervisor."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, assert_never

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.supervision import CarriedAddress
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.core.agent.state import Event, MemberFactReported, RestartMember, RestartRolling, RunDue
from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.hosts.grants import JobRecord, StepPermit, StepRequest, StepResult
from quaestor_actors.core.member.state import (
    DrainRequested,
    Fact,
    MemberRules,
    StartRequested,
    StopRequested,
    UndrainRequested,
)
from quaestor_actors.core.spec import AgentSpec
from quaestor_actors.core.tree.cluster_agents import AgentReport

if TYPE_CHECKING:
    from quaestor_actors.core.xds.bootstrap import ControlPlaneTarget


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentPlan:
    """The members that an agent's supervisor keeps, and the rules for them."""

    spec: AgentSpec
    rules: MemberRules
    heartbeat_interval_s: float
    grant: int = 0
    """The number of the grant that says which members of a floating agent run here; 0: there is none yet."""
    change: int = 0
    """The number of the change that brings `spec`; 0: its members take it on without a trial."""
    previous: AgentSpec | None = None
    """The last good specification, while the change is on trial; None: there is none, or no trial."""
    previous_rules: MemberRules | None = None
    """The member rules of the last good specification."""
    max_changed_members: int | None = None
    """The maximum number of members that may change to `spec`; None: all."""
    control_plane: ControlPlaneTarget | None = None
    """The control plane at which clients in the members find services by xDS; None: they are not told."""
    host: str = ""
    """The name of this host among several."""
    is_new: bool = False
    """Whether the change is on trial, and the last good configuration does not have this agent."""
    stage: TrialStage = TrialStage.REPLACE
    released: frozenset[str] = frozenset()
    failure: str = ""
    """The reason why no agent may continue the change. Like `stage` and `released`, from `core.changes.progress`."""
    hold_reason: str = ""
    """The reason why members must neither start nor be replaced yet; empty: they may."""
    step_permit: StepPermit = field(default_factory=StepPermit)
    """The coordinator's token and answer for a floating one-off step, which say whether it may run here."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartAgent:
    """From the root: adopt the members of a predecessor, start those that are missing, and keep all of them running."""

    plan: AgentPlan
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    """The launcher's environment, which members inherit."""
    state_path: Path
    log_directory: Path
    gate_open: bool = True
    """Whether members may start at once; otherwise they wait for OpenAgent."""
    fresh: bool = True
    """Whether the cluster was just launched, so that members that were stopped or given up start again."""


@dataclass(frozen=True, slots=True)
class OpenAgent:
    """From the root: the agent's dependencies are met, so its members may start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigureAgent:
    """From the root: follow this plan from now on."""

    plan: AgentPlan
    by: str = ""
    """The client of the HTTP API that has scaled the agent; empty: there is none."""


class MemberCommand(StrEnum):
    """The commands of operators for members."""

    START = "start"
    STOP = "stop"
    RESTART = "restart"
    DRAIN = "drain"
    RUN_NOW = "run_now"
    """The command to run a job now. It is only for jobs, so no host of an earlier version gets it."""
    RESTART_ROLLING = "restart_rolling"


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandMembers:
    """From an operator, through the root: start, stop, restart or drain these members."""

    command: MemberCommand
    members: tuple[str, ...]
    by: str = ""
    """The name of the client that has sent the command, as in `CommandRequest`."""
    number: int = 0
    """The sequence number of the command; see `AgentChanged.last_command`."""
    record: str = ""
    """The record from a backup that a job restores before the command."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryAvailable:
    """From the root: the registry is ready. Send it all registrations, then every change."""

    registry: ActorAddress | CarriedAddress
    epoch: int
    """A number that grows with each of these messages. The agent adds it to all of its messages to the registry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentChanged:
    """To the root: the changes of this agent and its members."""

    agent: str
    incarnation: int
    """The incarnation of the agent's supervisor. A dead one's last message may follow its successor's first."""
    report: AgentReport
    members: tuple[MemberView, ...] = ()
    removed_members: tuple[str, ...] = ()
    """The members that are no longer configured and have ended."""
    is_complete: bool = False
    """Whether `members` lists all members, as it does when the supervisor has just adopted them."""
    grant: int = 0
    """The last grant that the agent has carried out; see `AgentPlan`."""
    last_command: int = 0
    """The number of the last command that the agent has carried out. A successor gets the later ones again."""
    restarts: tuple[float, ...] = ()
    """The times of the members' recent restarts, in seconds since the epoch; only with an intensity."""
    record: JobRecord | None = None
    """The record of a floating job that the store should have."""
    step_request: StepRequest | None = None
    step_result: StepResult | None = None
    """The result of a floating one-off step. This field and `step_request` are as in `core.hosts.floating_step`."""


def build_command_events(message: CommandMembers) -> tuple[Event, ...]:
    """Return the events that carry out a command."""
    names, by = message.members, f"by {message.by or 'hand'}"
    match message.command:
        case MemberCommand.START:
            undrain = [_build_member_fact(name, UndrainRequested(reason=f"put back {by}")) for name in names]
            return (*undrain, *(_build_member_fact(name, StartRequested(reason=f"started {by}")) for name in names))
        case MemberCommand.STOP:
            return tuple(_build_member_fact(name, StopRequested(reason=f"stopped {by}")) for name in names)
        case MemberCommand.RESTART:
            return tuple(RestartMember(member_id=name, reason=f"restarted {by}") for name in names)
        case MemberCommand.RESTART_ROLLING:
            return (RestartRolling(members=names, reason=f"restarted {by}, one after the other"),)
        case MemberCommand.DRAIN:
            return tuple(_build_member_fact(name, DrainRequested(reason=f"drained {by}")) for name in names)
        case MemberCommand.RUN_NOW:
            return (RunDue(reason=f"started {by}"),)
        case _:
            assert_never(message.command)


def _build_member_fact(name: str, fact: Fact) -> MemberFactReported:
    return MemberFactReported(member_id=name, fact=fact)
