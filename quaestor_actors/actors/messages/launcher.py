"""The messages by which the launcher starts, pings and reconfigures the root, and gets its reports."""

from __future__ import annotations

import pickle
from collections.abc import Iterator, Sequence
from dataclasses import field, replace
from pathlib import Path
from typing import TYPE_CHECKING

from quaestor_actors.core.shared_agents import SpecDifference, subtract_base
from quaestor_actors.util.data_classes import dataclass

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

MAX_PART_BYTES = 1024 * 1024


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


@dataclass(frozen=True, slots=True)
class Ping:
    """From the launcher to the root."""


@dataclass(frozen=True, slots=True)
class Pong:
    pass


# A new configuration travels without its unchanged agents.


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplySpecDifference:
    """An `ApplyClusterSpec` without the agents that the root has from the previous one, or from `StartRoot`."""

    number: int
    """The number of this message, from 1 for each root."""
    message: ApplyClusterSpec
    """The message, whose specifications have no agents."""
    difference: SpecDifference
    last_good_difference: SpecDifference | None

    @classmethod
    def build(cls, message: ApplyClusterSpec, base: Sequence[AgentSpec], number: int) -> ApplySpecDifference:
        """Return a message's difference from the agents that the root has."""
        last_good = None if message.change is None else message.change.previous_spec
        difference = subtract_base(drop_files(message.spec), base)
        change = None if message.change is None else replace(message.change, previous_spec=None)
        return cls(
            number=number,
            message=replace(message, spec=difference.settings, change=change),
            difference=difference,
            last_good_difference=None if last_good is None else subtract_base(drop_files(last_good), base),
        )

    def restore(self, base: Sequence[AgentSpec]) -> ApplyClusterSpec:
        """Return the whole message."""
        change = self.message.change
        if change is not None and self.last_good_difference is not None:
            change = replace(change, previous_spec=self.last_good_difference.restore(base))
        return replace(self.message, spec=self.difference.restore(base), change=change)


def drop_files(spec: ClusterSpec) -> ClusterSpec:
    """Return a specification without the content of its files, which the root does not need."""
    return replace(spec, origin=None, release=spec.origin.release if spec.origin else "")


# A message with a configuration travels in parts, because it may be too large for one frame.


@dataclass(frozen=True, slots=True, kw_only=True)
class MessagePart:
    content: bytes = field(repr=False)
    offset: int
    total_bytes: int


def split_message(message: object) -> Iterator[MessagePart]:
    content = pickle.dumps(message, pickle.HIGHEST_PROTOCOL)
    for offset in range(0, len(content), MAX_PART_BYTES):
        yield MessagePart(content=content[offset : offset + MAX_PART_BYTES], offset=offset, total_bytes=len(content))


class MessageAssembler:
    """Joins the parts from one sender."""

    def __init__(self) -> None:
        self._content = bytearray()

    def add_part(self, part: MessagePart) -> object | None:
        """Return the message if this is its last part. Raise `ValueError` if a part is missing."""
        if part.offset != len(self._content):
            raise ValueError(f"got a part from byte {part.offset} of a message after {len(self._content)} bytes")
        self._content += part.content
        if len(self._content) < part.total_bytes:
            return None
        content, self._content = self._content, bytearray()
        message: object = pickle.loads(content)  # noqa: S301 - the transport has authenticated each part
        return message
