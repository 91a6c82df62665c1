"""The message that passes silences to a host's root."""

from __future__ import annotations

from quaestor_actors.actors.messages.hosts import MaintenanceRequest
from quaestor_actors.core.alerts.silences import SilenceView
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class SilenceRequest(MaintenanceRequest):
    """A request that a root merge these versions with its own. The answer is a `MaintenanceReply`."""

    silences: tuple[SilenceView, ...]
    is_new: bool = False
    """Whether this host is the first to get them. It then records the events, or refuses if it cannot store them."""
