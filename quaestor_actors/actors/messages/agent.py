"""Messages between the root and an agent's supervisor."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, assert_never

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.supervision import CarriedAddress
from quaestor_actors.actors.messages.view import MemberView
from quaestor_actors.core.agent.state import Event, MemberFact, RestartMember, RestartRolling, RunDue
from quaestor_actors.core.agent.trial import Stage
from quaestor_actors.core.hosts.grants import JobRecord, StepRequest, StepResult, StepTurn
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
    from quaestor_actors.core.xds.bootstrap import ControlPlane


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentPlan:
    """The members that an agent's supervisor keeps, and the rules for them."""

    spec: AgentSpec
    rules: MemberRules
    heartbeat_interval_s: float
    grant: int = 0
    """Number of the grant that says which members of a floating agent run here; 0: there is none yet."""
    change: int = 0
    """The number of the change that brings `spec`; 0: its members take it on without a trial."""
    former: AgentSpec | None = None
    """The last good specification, while the change is on trial; None: there is none, or no trial."""
    former_rules: MemberRules | None = None
    """The rules that belong to it."""
    most: int | None = None
    """How many members may take on `spec`; None: all."""
    control_plane: ControlPlane | None = None
    """Where clients in the members find services by xDS; None: they do not get to know."""
    host: str = ""
    """The name of this host among several."""
    is_new: bool = False
    """The change is on trial, and the last good configuration does not have this agent."""
    stage: Stage = Stage.REPLACE
    released: frozenset[str] = frozenset()
    failure: str = ""
    """These three as in `core.changes.progress`."""
    held: str = ""
    """Why members must neither start nor be replaced yet; empty: they may."""
    turn: StepTurn = field(default_factory=StepTurn)
    """Of a floating one-off step."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartAgent:
    """From the root: adopt the members of a predecessor, start those that are missing, and keep all of them running."""

    plan: AgentPlan
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    """The launcher's environment, which members inherit."""
    state_path: Path
    log_directory: Path
    gate_open: bool = True
    """False: members wait for OpenAgent."""
    fresh: bool = True
    """The cluster was just launched: members that were stopped or given up start again."""


@dataclass(frozen=True, slots=True)
class OpenAgent:
    """From the root: the agent's dependencies are met, so its members may start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigureAgent:
    """From the root: follow this plan from now on."""

    plan: AgentPlan
    by: str = ""
    """The client of the HTTP API that has scaled the agent; empty: there is none."""


class Command(StrEnum):
    """The commands of operators for members."""

    START = "start"
    STOP = "stop"
    RESTART = "restart"
    DRAIN = "drain"
    RUN_NOW = "run_now"
    """For jobs alone, so no host of an earlier version gets it."""
    RESTART_ROLLING = "restart_rolling"


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandMembers:
    """From an operator, through the root: start, stop, restart or drain these members."""

    command: Command
    members: tuple[str, ...]
    by: str = ""
    """As in `CommandRequest`."""
    number: int = 0
    """Increases with every command; see `AgentChanged.last_command`."""
    record: str = ""
    """From a backup: the record that a job takes before the command."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryAt:
    """From the root: the registry is ready. Send it all registrations, then every change."""

    registry: ActorAddress | CarriedAddress
    introduction: int
    """Increases with every introduction. The agent adds it to all of its messages to the registry."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentChanged:
    """To the root: the changes of this agent and its members."""

    agent: str
    incarnation: int
    """Of the agent's supervisor. The last message of a dead one may come after the first of its successor."""
    report: AgentReport
    members: tuple[MemberView, ...] = ()
    gone: tuple[str, ...] = ()
    """Members that are no longer configured and have ended."""
    is_complete: bool = False
    """The supervisor has just taken over, and `members` is complete."""
    grant: int = 0
    """The last grant that the agent has carried out; see `AgentPlan`."""
    last_command: int = 0
    """Number of the last command that the agent has carried out. A successor gets the later ones again."""
    restarts: tuple[float, ...] = ()
    """The recent restarts of its members, in seconds since the epoch; only with an intensity."""
    record: JobRecord | None = None
    """Of a floating job: the record that the store should have."""
    step_request: StepRequest | None = None
    step_result: StepResult | None = None
    """These two of a floating one-off step, as in `core.hosts.floating_step`."""


def events_of(message: CommandMembers) -> tuple[Event, ...]:
    """Return the events that carry out a command."""
    names, by = message.members, f"by {message.by or 'hand'}"
    match message.command:
        case Command.START:
            undrain = [_fact(name, UndrainRequested(reason=f"put back {by}")) for name in names]
            return (*undrain, *(_fact(name, StartRequested(reason=f"started {by}")) for name in names))
        case Command.STOP:
            return tuple(_fact(name, StopRequested(reason=f"stopped {by}")) for name in names)
        case Command.RESTART:
            return tuple(RestartMember(member_id=name, reason=f"restarted {by}") for name in names)
        case Command.RESTART_ROLLING:
            return (RestartRolling(members=names, reason=f"restarted {by}, one after the other"),)
        case Command.DRAIN:
            return tuple(_fact(name, DrainRequested(reason=f"drained {by}")) for name in names)
        case Command.RUN_NOW:
            return (RunDue(reason=f"started {by}"),)
        case _:
            assert_never(message.command)


def _fact(name: str, fact: Fact) -> MemberFact:
    return MemberFact(member_id=name, fact=fact)
