"""The requests with which operators and programs control and query the root actor, and their replies.

Any program with the cookie may send them, like those for status, loads, events and output in the modules beside this.
"""

from __future__ import annotations

from dataclasses import field
from enum import StrEnum
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.agent import MemberCommand
    from quaestor_actors.actors.messages.view import RegistrationView
    from quaestor_actors.core.changes.plan import ChangePlan
    from quaestor_actors.core.changes.scaling import Unscalable
    from quaestor_actors.core.changes.verdict import Canary
    from quaestor_actors.core.member.signals import SignalResult
    from quaestor_actors.core.spec import AgentSpec, ClusterSpec
    from quaestor_actors.core.xds.clients import XdsClient

SIGNAL_TIMEOUT_S = 2.0
"""Within this time a supervisor must send a signal, and tell its root."""


class ConfigurationAction(StrEnum):
    APPLY = "apply"
    """Read the files again."""
    ROLL_BACK = "roll_back"
    """To an entry of the history."""
    PROMOTE = "promote"
    """Give all members the configuration on trial."""
    ABORT = "abort"
    """Put the last good configuration in force again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadRequest:
    """The launcher makes the change, which increases `TreeView.reloads`."""

    request_id: str
    step: ConfigurationAction = ConfigurationAction.APPLY
    by: str = ""
    """The operator's name."""
    entry: int = 0
    """A number in the history. For a promotion or an abort, 0 means the configuration on trial."""
    canary: Canary | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadReply:
    """The root has passed the request on to the launcher."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class EndRequest:
    """Stops the cluster on this host."""

    request_id: str
    stops_all_members: bool = False
    """Whatever `clusterShutdownAction` says."""
    force: bool = False
    """Members are killed at once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EndReply:
    """The cluster is stopping, perhaps since before the request."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanRequest:
    request_id: str
    spec: ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanReply:
    request_id: str
    plan: ChangePlan


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandRequest(WireMessage):
    request_id: str
    command: MemberCommand
    selectors: tuple[str, ...]
    by: str = ""
    """The API's client, or empty for the command line."""
    records: tuple[tuple[str, str], ...] = ()
    """Agents, each with a job's history from a backup, to restore first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandReply(WireMessage):
    request_id: str
    members: tuple[str, ...]
    unknown: tuple[str, ...]
    """The selectors that match no member. If there is one, the command was not carried out."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalRequest(WireMessage):
    """Only the main processes get the signal."""

    request_id: str
    signal: str
    """The signal's full name, such as `SIGHUP`."""
    members: tuple[str, ...]
    by: str
    """The name of the operator, or of the API client."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalReply(WireMessage):
    request_id: str
    results: tuple[SignalResult, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalMembers:
    """One agent's part of a `SignalRequest`, sent by the root to that agent's supervisor."""

    request: SignalRequest
    deadline: float
    """The monotonic time after which the supervisor sends no signal, because the operator may ask again by then."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScaleRequest(WireMessage):
    request_id: str
    agent: str
    count: int
    by: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScaleReply(WireMessage):
    request_id: str
    plan: ChangePlan
    refused: Unscalable | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryRequest:
    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryReply:
    request_id: str
    registrations: tuple[RegistrationView, ...]
    """All that balancers get, sorted by service, host and port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientsRequest(WireMessage):
    request_id: str
    about: tuple[str, ...] = ()
    """Names of services, or addresses. Without any, all clients of this host are meant."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientsReply(WireMessage):
    request_id: str
    clients: tuple[XdsClient, ...]
    """Those that have rejected a resource first, and then the most recently connected."""
    left_out: int = 0
    """So many more did not fit into the message."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettingsRequest(WireMessage):
    """`quaestor exec` asks how a member is started."""

    request_id: str
    selector: str
    """A member, or an agent for its first member."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettings(WireMessage):
    """An agent's settings for one member, and what that member inherits from the launcher."""

    agent: AgentSpec
    number: int
    port: int | None = None
    environment: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    directory: str | None = None
    """The launcher's directory. None means that of the process that reads this, as for `umask`."""
    umask: int | None = None
    rlimits: tuple[tuple[int, int, int], ...] = ()
    """The launcher's resource limits, each as its number, its soft value and its hard value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettingsReply(WireMessage):
    request_id: str
    settings: MemberSettings | None = None
    refusal: str = ""
