"""Messages between the root and the launcher."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING

# Only for annotations: a command that loads this module starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.supervision import Identity
    from quaestor_actors.actors.messages.view import (
        ActorView,
        AgentView,
        ConfigurationView,
        HostView,
        LocationView,
        MemberView,
        RegistryView,
    )
    from quaestor_actors.core.changes.plan import Plan
    from quaestor_actors.core.changes.verdict import Canary, Change, Verdict
    from quaestor_actors.core.spec import AgentSpec, ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StartRoot:
    """From the launcher: run this cluster, and report its changes."""

    identity: Identity
    spec: ClusterSpec
    environment: tuple[tuple[str, str], ...] = field(repr=False)
    state_directory: Path
    log_directory: Path
    former: tuple[AgentSpec, ...] = ()
    """Agents that are no longer configured. The last tree may not have ended all of their members."""
    change: Change | None = None
    """The change that brings the specification; None: members take it on without a trial."""
    configuration: ConfigurationView | None = None
    """See `ConfigurationNoted`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Changed:
    """To the launcher, and to those who have sent `FollowTree`: the parts of the tree that have changed."""

    members: tuple[MemberView, ...] = ()
    gone: tuple[str, ...] = ()
    agents: tuple[AgentView, ...] = ()
    actors: tuple[ActorView, ...] = ()
    locations: tuple[LocationView, ...] = ()
    registry: RegistryView | None = None
    """None: unchanged."""
    said: tuple[str, ...] = ()
    """Sentences about the cluster as a whole."""
    hosts: tuple[HostView, ...] = ()
    configuration: ConfigurationView | None = None
    """None: unchanged."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterEnding:
    """To the same: the cluster ends by itself, or an operator has asked for it. Stopped follows."""

    reason: str
    failed: bool
    with_members: bool = False
    """Every member ends with it, whatever `clusterShutdownAction` says."""
    force: bool = False
    """Members get no time to end by themselves."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reload:
    """From the launcher: run this specification from now on."""

    spec: ClusterSpec
    change: Change | None = None
    """The change that brings it; None: members take it on without a trial."""
    plan: Plan | None = None
    """The one that the launcher has made; None: everything happens at once."""
    is_same: bool = False
    """The root has the specification already: its change is promoted, paused or committed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationNoted:
    """From the launcher: show this about the configuration."""

    view: ConfigurationView


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeJudged:
    """To the launcher: the trial of a configuration has ended."""

    verdict: Verdict


@dataclass(frozen=True, slots=True, kw_only=True)
class Reloaded:
    """To the launcher: the changes of the new specification."""

    plan: Plan


class Step(StrEnum):
    """What an operator wants of the configuration."""

    APPLY = "apply"
    """Read the files again."""
    ROLL_BACK = "roll_back"
    """Use a configuration of the history."""
    PROMOTE = "promote"
    """Let all members take on the one on trial."""
    ABORT = "abort"
    """Put the last good one in force again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadWanted:
    """To the launcher: change the configuration, as an operator has asked for it."""

    step: Step = Step.APPLY
    by: str = ""
    """The operator."""
    entry: int = 0
    """As in `ReloadRequest`."""
    canary: Canary | None = None


@dataclass(frozen=True, slots=True)
class Ping:
    """From the launcher: answer with Pong."""


@dataclass(frozen=True, slots=True)
class Pong:
    """To the launcher: the root is alive, and handles messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Scaled:
    """To the launcher: an operator has scaled an agent."""

    before: ClusterSpec
    after: ClusterSpec
    plan: Plan
    agent: str
    count: int
    received: int
    """How many `Reload`s the root had got. A later one undoes this."""
    by: str = ""
    """As in `CommandRequest`."""
