"""Requests of operators and programs to the root, and their replies. Other modules have further ones."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.launcher import ConfigurationAction
from quaestor_actors.core.wire_message import WireMessage

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.agent import MemberCommand
    from quaestor_actors.actors.messages.view import RegistrationView, XdsClientView
    from quaestor_actors.core.changes.plan import ChangePlan
    from quaestor_actors.core.changes.scaling import Unscalable
    from quaestor_actors.core.changes.verdict import Canary
    from quaestor_actors.core.spec import ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadRequest:
    """From an operator: make the launcher change its configuration. This increases `TreeView.reloads`."""

    request_id: str
    step: ConfigurationAction = ConfigurationAction.APPLY
    by: str = ""
    """The operator's name."""
    entry: int = 0
    """The number in the history of the configuration to roll back to, to promote or to abort; 0: the one on trial."""
    canary: Canary | None = None
    """The size of the canary; None: all members get the configuration."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadReply:
    """The answer to one ReloadRequest: the root has passed it on to the launcher."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class EndRequest:
    """From an operator: stop the cluster on this host."""

    request_id: str
    with_members: bool = False
    """Whether every member stops with the cluster, whatever `clusterShutdownAction` says."""
    force: bool = False
    """Whether members get no time to end by themselves."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EndReply:
    """The answer to one EndRequest: the cluster is stopping, or was already."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanRequest:
    """From any program with the cookie: return the changes that this specification would make."""

    request_id: str
    spec: ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class PlanReply:
    """The answer to one PlanRequest."""

    request_id: str
    plan: ChangePlan


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandRequest(WireMessage):
    """From an operator: start, stop, restart or drain the members that the selectors name."""

    request_id: str
    command: MemberCommand
    selectors: tuple[str, ...]
    by: str = ""
    """The name of the HTTP API's client that sent the command; empty: somebody at a command line."""
    records: tuple[tuple[str, str], ...] = ()
    """Job agents, each with the record from a backup to restore before the command. 0.2.0 ignores the records."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandReply(WireMessage):
    """The answer to one CommandRequest."""

    request_id: str
    members: tuple[str, ...]
    """The members that the command applies to."""
    unknown: tuple[str, ...]
    """The selectors that match no member. If there is one, the command was not carried out."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScaleRequest(WireMessage):
    """From an operator: run this number of members of an agent."""

    request_id: str
    agent: str
    count: int
    by: str = ""
    """The name of the client that sent the request, as in `CommandRequest`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScaleReply(WireMessage):
    """The answer to one ScaleRequest."""

    request_id: str
    plan: ChangePlan
    """The changes that the scaling causes."""
    refused: Unscalable | None = None
    """The reason why the agent cannot be scaled; None if it can."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryRequest:
    """From any program with the cookie: list the registrations that balancers receive."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryReply:
    """The answer to one RegistryRequest. The registry itself sends it."""

    request_id: str
    registrations: tuple[RegistrationView, ...]
    """The registrations, sorted by service, host and port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientsRequest(WireMessage):
    """From any program with the cookie: list the clients of this host's xDS control plane."""

    request_id: str
    about: tuple[str, ...] = ()
    """The services, or addresses of services, whose clients are wanted; empty: all clients."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientsReply(WireMessage):
    """The answer to one XdsClientsRequest. A balancer itself sends it, if there is one."""

    request_id: str
    clients: tuple[XdsClientView, ...]
    """The clients: first those with a rejection, then those that have connected most recently."""
    left_out: int = 0
    """The number of further clients, which did not fit into the message."""
