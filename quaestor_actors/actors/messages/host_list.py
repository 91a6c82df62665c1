"""The messages that change the list of hosts on one host."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.core.changes.plan import ChangePlan
    from quaestor_actors.core.hosts.list_edit import HostListEdit
    from quaestor_actors.core.hosts.list_versions import HostVersion


@dataclass(frozen=True, slots=True, kw_only=True)
class HostListRequest(LauncherRequest):
    """A request that a launcher make an edit in its files, and put that edit alone in force."""

    edit: HostListEdit
    by: str = ""
    """The operator's name, with the host on which the command runs."""
    only_plans: bool = False
    own_name: str = ""
    """The name of the receiver among the added hosts, if it had no list so far."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostListReply(MaintenanceReply):
    written: tuple[str, ...] = ()
    """The paths of the files that were written, or that a dry run would write."""
    plan: ChangePlan | None = None
    number: int = 0
    """The number of the configuration with the edit in the host's history; 0 if none was added."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostVersionsRequest(LauncherRequest):
    """A launcher's request for the list of another one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostVersionsReply(MaintenanceReply):
    """A host's list of hosts, with the numbers of its changes."""

    versions: tuple[HostVersion, ...] = ()
