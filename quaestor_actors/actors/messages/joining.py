"""The messages that issue the token of a new host, and that make a host leave."""

from __future__ import annotations

from dataclasses import field

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinTokenRequest(LauncherRequest):
    """A request that a launcher revoke its tokens for a listed host, and perhaps issue a new one."""

    host: str
    valid_s: float = 0.0
    """The seconds for which the new token is valid, or 0 for no new token."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinTokenReply(MaintenanceReply):
    token: str = field(default="", repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaveRequest(LauncherRequest):
    """Tells a host that it is being removed, so that it does not join etcd again once its member is gone."""

    by: str = ""
    """The operator's name, with the host on which the command runs."""
    should_stop: bool = False
    """Whether its cluster now stops, with all members."""
