"""The requests with which operators and programs control and query the root actor, and their replies.

Requests for status, loads, events and output are in other modules of this package.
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
    """An operator's request to apply, roll back, promote or abort a configuration.

    The launcher makes the change. This increases `TreeView.reloads`.
    """

    request_id: str
    step: ConfigurationAction = ConfigurationAction.APPLY
    by: str = ""
    """The operator's name."""
    entry: int = 0
    """The history number of the configuration to roll back to, promote or abort.

    For a promotion or an abort, 0 means the configuration that is on trial.
    """
    canary: Canary | None = None
    """The size of the canary, or None if all members get the configuration."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadReply:
    """The root's confirmation that it has passed a `ReloadRequest` on to the launcher."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class EndRequest:
    """An operator's request to stop the cluster on this host."""

    request_id: str
    stops_all_members: bool = False
    """Whether every member stops with the cluster, whatever `clusterShutdownAction` says."""
    force: bool = False
    """Whether members are killed at once, without time to shut down."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EndReply:
    """The root's confirmation that the cluster is stopping, in reply to an `EndRequest`.

    It may have been stopping already.
    """

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanRequest:
    """A request for the plan of what a new configuration would change, without applying it.

    Any program with the cookie may send it.
    """

    request_id: str
    spec: ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanReply:
    """The plan of what a cluster specification would change, in reply to a `PlanRequest`."""

    request_id: str
    plan: ChangePlan


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandRequest(WireMessage):
    """An operator's request to start, stop, restart or drain the members that the selectors name."""

    request_id: str
    command: MemberCommand
    selectors: tuple[str, ...]
    by: str = ""
    """The name of the HTTP API client that sent the command, or empty if it came from the command line."""
    records: tuple[tuple[str, str], ...] = ()
    """The job histories from a backup to restore before the command, as pairs of agent name and history.

    Hosts that run quaestor 0.2.0 ignore this field.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandReply(WireMessage):
    """The members that an operator's command applies to, and the selectors that matched no member."""

    request_id: str
    members: tuple[str, ...]
    """The members that the command applies to."""
    unknown: tuple[str, ...]
    """The selectors that match no member.

    If there is one, the command was not carried out.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class ScaleRequest(WireMessage):
    """An operator's request to change an agent's number of members."""

    request_id: str
    agent: str
    count: int
    by: str = ""
    """The name of the client that sent the request, as in `CommandRequest`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScaleReply(WireMessage):
    """The changes that scaling an agent causes, or the reason why it was refused."""

    request_id: str
    plan: ChangePlan
    """The changes that the scaling causes."""
    refused: Unscalable | None = None
    """The reason why the agent cannot be scaled, or None if it can."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryRequest:
    """A request for the list of all service registrations that balancers receive.

    Any program with the cookie may send it.
    """

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryReply:
    """The list of all service registrations, which the registry sends in reply to a `RegistryRequest`."""

    request_id: str
    registrations: tuple[RegistrationView, ...]
    """The registrations, sorted by service, host and port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientsRequest(WireMessage):
    """A request for the list of the clients of this host's xDS control plane.

    Any program with the cookie may send it.
    """

    request_id: str
    about: tuple[str, ...] = ()
    """The service names or addresses whose clients are requested, or empty for all clients."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientsReply(WireMessage):
    """The list of the clients of a host's xDS control plane, in reply to an `XdsClientsRequest`.

    A balancer itself sends it, if there is one.
    """

    request_id: str
    clients: tuple[XdsClient, ...]
    """The xDS clients, with those that rejected a resource first, and then the most recently connected."""
    left_out: int = 0
    """The number of further clients, which did not fit into the message."""
