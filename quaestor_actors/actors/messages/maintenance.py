"""The requests about a host as a whole, and their replies: drains, silences, cookies, history, hosts and ports.

The root answers a `MaintenanceRequest` itself, and passes a `LauncherRequest` on to its launcher.
"""

from __future__ import annotations

from dataclasses import field
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.hosts import LauncherRequest, MaintenanceReply, MaintenanceRequest
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.core.access.cookie_rotation import CookieStatus
    from quaestor_actors.core.access.keyring import CookiePhase
    from quaestor_actors.core.alerts.silences import SilenceView
    from quaestor_actors.core.changes.plan import ChangePlan
    from quaestor_actors.core.diagnosis.blocked_ports import PortProbe
    from quaestor_actors.core.hosts.list_edit import HostListEdit
    from quaestor_actors.core.hosts.list_versions import HostVersion

# Drains and silences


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


@dataclass(frozen=True, slots=True, kw_only=True)
class SilenceRequest(MaintenanceRequest):
    """A request that a root merge these versions with its own. The answer is a `MaintenanceReply`."""

    silences: tuple[SilenceView, ...]
    is_new: bool = False
    """Whether this host is the first to get them. It then records the events, or refuses if it cannot store them."""


# Cookies


@dataclass(frozen=True, slots=True, kw_only=True)
class CookieRequest(LauncherRequest):
    """A request for the status of a host's cookies, which may also check or advance a change."""

    digest: str = ""
    """The digest of the new cookie, or empty if only the status is wanted."""
    phase: CookiePhase | None = None
    """The phase to enter, or None to check that the host can change to the new cookie."""
    encrypted_cookie: bytes = b""
    """The new cookie, for the first phase; see `transport.cookie_exchange`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CookieReply(MaintenanceReply):
    status: CookieStatus
    written_files: tuple[str, ...] = ()


# The history of configurations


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


# The list of hosts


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


# The ports between hosts, for `doctor`


@dataclass(frozen=True, slots=True, kw_only=True)
class PortProbesRequest(LauncherRequest):
    """Asks a host to connect to the fixed ports of the hosts in its own configuration."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PortProbesReply(MaintenanceReply):
    probes: tuple[PortProbe, ...] = ()
