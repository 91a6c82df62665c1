"""The messages by which the launcher starts, pings and reconfigures the root, and gets its reports."""

from __future__ import annotations

from dataclasses import field
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command that loads this module starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.supervision import ActorIdentity
    from quaestor_actors.actors.messages.view import (
        ActorView,
        AgentView,
        ConfigurationView,
        HostView,
        LocationUpdateView,
        MemberView,
        RegistryView,
    )
    from quaestor_actors.core.changes.plan import ChangePlan
    from quaestor_actors.core.changes.verdict import ChangeVerdict, ConfigurationChange
    from quaestor_actors.core.spec import AgentSpec, ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StartRoot:
    identity: ActorIdentity
    spec: ClusterSpec
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    state_directory: Path
    log_directory: Path
    removed_agents_to_stop: tuple[AgentSpec, ...] = ()
    """No longer configured, but the last tree has ended before it had stopped all their members."""
    change: ConfigurationChange | None = None
    """None if `spec` applies without a trial."""
    configuration: ConfigurationView | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeChanged:
    """One step of the tree, as the launcher logs it. The feed would merge a crash with its quick restart."""

    members: tuple[MemberView, ...] = ()
    gone: tuple[str, ...] = ()
    """The members that no longer exist."""
    agents: tuple[AgentView, ...] = ()
    removed_agents: tuple[str, ...] = ()
    actors: tuple[ActorView, ...] = ()
    removed_actors: tuple[str, ...] = ()
    locations: tuple[LocationUpdateView, ...] = ()
    registry: RegistryView | None = None
    """None if it is unchanged, as for `configuration`."""
    said: tuple[str, ...] = ()
    """Lines for people, about the cluster as a whole."""
    hosts: tuple[HostView, ...] = ()
    configuration: ConfigurationView | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEnding:
    """Tells the launcher and the notifier that the cluster has begun to stop. `ActorStopped` follows."""

    reason: str
    has_failed: bool
    stops_all_members: bool = False
    """Whatever `clusterShutdownAction` says."""
    force: bool = False
    """Members are killed at once."""
    last_failed_member: str = ""
    """The one whose output explains a failure best."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplyClusterSpec:
    spec: ClusterSpec
    change: ConfigurationChange | None = None
    """None if `spec` applies without a trial."""
    plan: ChangePlan | None = None
    """None to apply it all at once."""
    is_spec_already_running: bool = False
    """No files were read: an agent is scaled, or the change is promoted, paused or committed."""
    scaled_agent: str = ""
    scaled_by: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class UpdateConfigurationView:
    view: ConfigurationView


@dataclass(frozen=True, slots=True, kw_only=True)
class CatchUp:
    """Names the release that this host has missed. An empty one says that there is none."""

    release: str = ""
    is_rollback: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationTrialEnded:
    verdict: ChangeVerdict


@dataclass(frozen=True, slots=True, kw_only=True)
class SpecReloaded:
    plan: ChangePlan


class ConfigurationAction(StrEnum):
    APPLY = "apply"
    """Read the files again."""
    ROLL_BACK = "roll_back"
    """To an entry of the history."""
    PROMOTE = "promote"
    """Give all members the configuration on trial."""
    ABORT = "abort"
    """Put the last good configuration in force again."""


@dataclass(frozen=True, slots=True)
class Ping:
    """From the launcher to the root."""


@dataclass(frozen=True, slots=True)
class Pong:
    pass
