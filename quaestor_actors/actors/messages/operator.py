"""Requests of operators and programs to the root, and their replies. Other modules have further ones."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.launcher import Step
from quaestor_actors.core.crossing import Crossing

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.actors.messages.agent import Command
    from quaestor_actors.actors.messages.view import RegistrationView, XdsClientView
    from quaestor_actors.core.changes.plan import Plan
    from quaestor_actors.core.changes.scaling import Unscalable
    from quaestor_actors.core.changes.verdict import Canary
    from quaestor_actors.core.spec import ClusterSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadRequest:
    """From an operator: have the launcher change its configuration. This increases `TreeView.reloads`."""

    request_id: str
    step: Step = Step.APPLY
    by: str = ""
    """The operator's name."""
    entry: int = 0
    """The number in the history of the configuration to roll back to, to promote or to abort; 0: the one on trial."""
    canary: Canary | None = None
    """None: all members take it on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadReply:
    """The answer to one ReloadRequest: the root has passed it on to the launcher."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class EndRequest:
    """From an operator: end the cluster on this host."""

    request_id: str
    with_members: bool = False
    """Every member ends with it, whatever `clusterShutdownAction` says."""
    force: bool = False
    """Members get no time to end by themselves."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EndReply:
    """The answer to one EndRequest: the cluster ends, or did so already."""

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
    plan: Plan


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandRequest(Crossing):
    """From an operator: start, stop, restart or drain the members that the selectors name."""

    request_id: str
    command: Command
    selectors: tuple[str, ...]
    by: str = ""
    """The name of the client of the HTTP API that wants it; empty: somebody at a command line."""
    records: tuple[tuple[str, str], ...] = ()
    """From a backup: agents of jobs, each with the record that it takes before the command. 0.2.0 only obeys that."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandReply(Crossing):
    """The answer to one CommandRequest."""

    request_id: str
    members: tuple[str, ...]
    """The members that the command applies to."""
    unknown: tuple[str, ...]
    """Selectors that match no member. If there is one, the command was not carried out."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScaleRequest(Crossing):
    """From an operator: run this number of members of an agent."""

    request_id: str
    agent: str
    count: int
    by: str = ""
    """As in `CommandRequest`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScaleReply(Crossing):
    """The answer to one ScaleRequest."""

    request_id: str
    plan: Plan
    """The changes that follow."""
    refused: Unscalable | None = None
    """Why the agent cannot be scaled."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryRequest:
    """From any program with the cookie: list the registrations that balancers receive."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryReply:
    """The answer to one RegistryRequest. The registry itself sends it."""

    request_id: str
    registrations: tuple[RegistrationView, ...]
    """Sorted by service, host and port."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientsRequest(Crossing):
    """From any program with the cookie: list the clients of this host's xDS control plane."""

    request_id: str
    about: tuple[str, ...] = ()
    """Only clients that follow one of these services, or a service at one of these addresses; none: all clients."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientsReply(Crossing):
    """The answer to one XdsClientsRequest. A balancer itself sends it, if there is one."""

    request_id: str
    clients: tuple[XdsClientView, ...]
    """Those with a rejection come first, then those that have connected last."""
    left_out: int = 0
    """How many more there are. They did not fit into a message."""
