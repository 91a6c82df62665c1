"""The requests with which operators and programs control and query the root actor, and their replies.

Any program with the cookie may send them, like those for status, loads, events and output in the modules beside this.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.launcher import ConfigurationAction
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.agent import MemberCommand
    from quaestor_actors.actors.messages.view import RegistrationView
    from quaestor_actors.core.changes.plan import ChangePlan
    from quaestor_actors.core.changes.scaling import Unscalable
    from quaestor_actors.core.changes.verdict import Canary
    from quaestor_actors.core.spec import ClusterSpec
    from quaestor_actors.core.xds.clients import XdsClient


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
    """Agents, each with a job's history from a backup, to restore first. 0.2.0 ignores it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandReply(WireMessage):
    request_id: str
    members: tuple[str, ...]
    unknown: tuple[str, ...]
    """The selectors that match no member. If there is one, the command was not carried out."""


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
