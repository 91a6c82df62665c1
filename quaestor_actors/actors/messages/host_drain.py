"""The messages by which a command drains a host, and moves its floating members."""

from __future__ import annotations

from quaestor_actors.actors.messages.hosts import MaintenanceReply, MaintenanceRequest
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainRequest(MaintenanceRequest):
    """A request to a host's root. With the defaults it changes nothing, and a repetition never does."""

    is_drained: bool | None = None
    """Whether the host is to be drained from now on, or None to leave it as it is."""
    by: str = ""
    """The name of the API client, or empty for a command."""
    moves: tuple[tuple[str, str], ...] = ()
    """Floating members of this host, each with the host to which it is to move."""
    is_announced: bool | None = None
    """Whether a command is checking if the host may be drained, or None to leave that as it is. It expires."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentDrainSettings(WireMessage):
    """The settings of an agent that a drain and a move depend on."""

    agent: str
    services: tuple[str, ...]
    """The services that the cluster registers for its members."""
    drain_s: float
    spread: bool = True
    prefer: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainReply(MaintenanceReply):
    agents: tuple[AgentDrainSettings, ...] = ()
    is_announced: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningCallsRequest(MaintenanceRequest):
    members: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningCallsReply(MaintenanceReply):
    calls: tuple[tuple[str, int], ...] = ()
    """The members that report their load, each with its number of running calls."""
