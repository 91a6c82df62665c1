"""The messages for reading the configuration history of another host."""

from __future__ import annotations

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryRequest(LauncherRequest):
    number: int | None = None
    """The entry that comes with the content of its files, as does the last good one before it. Others have none."""
    is_brief: bool = False
    """Whether the entries come without their actions and steps, which are long in a large cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryReply(MaintenanceReply):
    entries: tuple[str, ...] = ()
    """The entries in the format of the history's files, the oldest first."""
    unreadable_files: tuple[str, ...] = ()
