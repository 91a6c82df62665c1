"""Messages between the root and the launcher."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING

# Only for annotations: a command that loads this module starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.supervision import ActorIdentity
    from quaestor_actors.actors.messages.view import (
        ActorView,
        AgentView,
        ConfigurationView,
        HostView,
        LocationView,
        MemberView,
        RegistryView,
    )
    from quaestor_actors.core.changes.plan import ChangePlan
    from quaestor_actors.core.changes.verdict import Canary, ChangeVerdict, ConfigurationChange
    from quaestor_actors.core.spec import AgentSpec, ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StartRoot:
    """From the launcher: run this cluster, and report its changes."""

    identity: ActorIdentity
    spec: ClusterSpec
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    state_directory: Path
    log_directory: Path
    removed_agents: tuple[AgentSpec, ...] = ()
    """The agents that are no longer configured. The last tree may not have ended all of their members."""
    change: ConfigurationChange | None = None
    """The change that brings the specification; None: members take it on without a trial."""
    configuration: ConfigurationView | None = None
    """The view of the last configuration, for status output; see `ShowConfiguration`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeChanged:
    """To the launcher, and to those who have sent `FollowTree`: the parts of the tree that have changed."""

    members: tuple[MemberView, ...] = ()
    removed_members: tuple[str, ...] = ()
    agents: tuple[AgentView, ...] = ()
    actors: tuple[ActorView, ...] = ()
    locations: tuple[LocationView, ...] = ()
    registry: RegistryView | None = None
    """The new view of the registry; None: unchanged."""
    announcements: tuple[str, ...] = ()
    """Sentences about the cluster as a whole."""
    hosts: tuple[HostView, ...] = ()
    configuration: ConfigurationView | None = None
    """The new view of the configuration; None: unchanged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEnding:
    """To the launcher and the followers: the cluster stops, by itself or on request. `Stopped` follows."""

    reason: str
    has_failed: bool
    with_members: bool = False
    """Whether every member stops with the cluster, whatever `clusterShutdownAction` says."""
    force: bool = False
    """Whether members get no time to end by themselves."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadSpec:
    """From the launcher: run this specification from now on."""

    spec: ClusterSpec
    change: ConfigurationChange | None = None
    """The change that brings the specification; None: members adopt it without a trial."""
    plan: ChangePlan | None = None
    """The plan that the launcher has made; None: everything happens at once."""
    is_same_spec: bool = False
    """Whether the root has the specification already, so that its change is promoted, paused or committed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShowConfiguration:
    """From the launcher: show this view of the configuration in status output."""

    view: ConfigurationView


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeJudged:
    """To the launcher: the trial of a configuration has ended."""

    verdict: ChangeVerdict


@dataclass(frozen=True, slots=True, kw_only=True)
class SpecReloaded:
    """To the launcher: the changes of the new specification."""

    plan: ChangePlan


class ConfigurationAction(StrEnum):
    """The action that an operator requests on the configuration."""

    APPLY = "apply"
    """Read the files again."""
    ROLL_BACK = "roll_back"
    """Use a configuration of the history."""
    PROMOTE = "promote"
    """Give all members the configuration on trial."""
    ABORT = "abort"
    """Put the last good configuration in force again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadRequested:
    """To the launcher: change the configuration, as an operator has asked for it."""

    step: ConfigurationAction = ConfigurationAction.APPLY
    by: str = ""
    """The operator's name."""
    entry: int = 0
    """The number of the configuration in the history, as in `ReloadRequest`."""
    canary: Canary | None = None


@dataclass(frozen=True, slots=True)
class Ping:
    """From the launcher: answer with Pong."""


@dataclass(frozen=True, slots=True)
class Pong:
    """To the launcher: the root is alive, and handles messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentScaled:
    """To the launcher: an operator has scaled an agent."""

    before: ClusterSpec
    after: ClusterSpec
    plan: ChangePlan
    agent: str
    count: int
    reloads_received: int
    """The number of `ReloadSpec` messages that the root had received. A later one undoes this scaling."""
    by: str = ""
    """The name of the client that has scaled the agent, as in `CommandRequest`."""
