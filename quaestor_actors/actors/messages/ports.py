"""The messages with which `quaestor doctor` has other hosts try the ports between the hosts."""

from __future__ import annotations

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.core.diagnosis.blocked_ports import PortProbe
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class PortProbesRequest(LauncherRequest):
    """Asks a host to connect to the fixed ports of the hosts in its own configuration."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PortProbesReply(MaintenanceReply):
    probes: tuple[PortProbe, ...] = ()
