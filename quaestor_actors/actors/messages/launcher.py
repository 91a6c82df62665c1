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
    """The launcher's first message to the root actor, with the configuration of the cluster to run."""

    identity: ActorIdentity
    spec: ClusterSpec
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    state_directory: Path
    log_directory: Path
    removed_agents_to_stop: tuple[AgentSpec, ...] = ()
    """The agents that are no longer configured, but whose members may still be running.

    That happens if the previous actor tree ended before it had stopped all of these members.
    """
    change: ConfigurationChange | None = None
    """The configuration change that introduces the specification, or None if it applies without a trial."""
    configuration: ConfigurationView | None = None
    """The status of the latest configuration, which the root shows in status output."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeChanged:
    """One step of the tree, as the launcher logs it. The feed would merge a crash with its quick restart."""

    members: tuple[MemberView, ...] = ()
    gone: tuple[str, ...] = ()
    """The names of the members that no longer exist."""
    agents: tuple[AgentView, ...] = ()
    removed_agents: tuple[str, ...] = ()
    """The names of the agents that are no longer configured."""
    actors: tuple[ActorView, ...] = ()
    removed_actors: tuple[str, ...] = ()
    """The names of the actors that are no longer configured, and have ended."""
    locations: tuple[LocationUpdateView, ...] = ()
    registry: RegistryView | None = None
    """The new view of the registry, or None if it is unchanged."""
    said: tuple[str, ...] = ()
    """Human-readable messages about the cluster as a whole."""
    hosts: tuple[HostView, ...] = ()
    configuration: ConfigurationView | None = None
    """The new view of the configuration, or None if it is unchanged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEnding:
    """The root's notice that the cluster has begun to stop, by itself or on request.

    The launcher and the notifier get it. `ActorStopped` follows.
    """

    reason: str
    has_failed: bool
    stops_all_members: bool = False
    """Whether every member stops with the cluster, whatever `clusterShutdownAction` says."""
    force: bool = False
    """Whether members are killed at once, without time to shut down."""
    last_failed_member: str = ""
    """The member whose output explains a failure best, or empty."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplyClusterSpec:
    """The launcher's message that gives the root a new cluster configuration to run."""

    spec: ClusterSpec
    change: ConfigurationChange | None = None
    """The configuration change that introduces the specification, or None if it applies without a trial."""
    plan: ChangePlan | None = None
    """The plan by which the root applies the change step by step, or None to apply it all at once."""
    is_spec_already_running: bool = False
    """Whether the root already runs `spec`, so that this message only updates the progress of the change.

    That is the case when the change is promoted, paused or committed.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class UpdateConfigurationView:
    """The launcher's message that gives the root the configuration state to show in status output."""

    view: ConfigurationView


@dataclass(frozen=True, slots=True, kw_only=True)
class CatchUp:
    """The root's message that names the release which this host has missed. An empty one says that there is none."""

    release: str = ""
    is_rollback: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationTrialEnded:
    """The root's report to the launcher of the verdict of a configuration's trial."""

    verdict: ChangeVerdict


@dataclass(frozen=True, slots=True, kw_only=True)
class SpecReloaded:
    """The root's report to the launcher of what a newly loaded specification changes."""

    plan: ChangePlan


class ConfigurationAction(StrEnum):
    """The action that an operator requests on the configuration."""

    APPLY = "apply"
    """The action that reads the configuration files again and applies them."""
    ROLL_BACK = "roll_back"
    """The action that returns to an earlier configuration from the history."""
    PROMOTE = "promote"
    """The action that gives all members the configuration that is on trial."""
    ABORT = "abort"
    """The action that puts the last good configuration in force again."""


@dataclass(frozen=True, slots=True)
class Ping:
    """The launcher's liveness check of the root, which answers with `Pong`."""


@dataclass(frozen=True, slots=True)
class Pong:
    """The root's answer to the launcher's `Ping`, which shows that it still handles messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentScaled:
    """The root's notice to the launcher that an operator has changed an agent's number of members."""

    plan: ChangePlan
    agent: str
    count: int
    received_config_count: int
    """The number of `ApplyClusterSpec` messages that the root had received when it scaled the agent.

    If the launcher has sent more than that, the newer configuration overrides this scaling.
    """
    scaled_by: str = ""
    """The name of the client that has scaled the agent, as in `CommandRequest`."""
