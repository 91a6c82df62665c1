"""The messages for querying all hosts of a cluster at once, and for reporting changes of hosts."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from thespian.actors import ActorAddress

    from quaestor_actors.actors.messages.status import TreeDifference
    from quaestor_actors.actors.messages.supervision import ActorIdentity
    from quaestor_actors.actors.messages.view import HostView
    from quaestor_actors.core.spec import HostSpec

ALL_HOSTS_WILDCARD = "*"

HOST_REPLY_TIMEOUT_S = 1.0
"""Less than the three seconds for which a command waits for the root of its own host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartHosts:
    identity: ActorIdentity
    hosts: tuple[HostSpec, ...]
    own_host: str
    directory: Path
    """The cluster's runtime directory."""
    log_directory: Path


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigureHosts:
    hosts: tuple[HostSpec, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class HostsRequest(WireMessage):
    """An operator's request that a root send a request to each of several hosts, including its own."""

    request_id: str
    asks: tuple[tuple[str, Any], ...]
    """The requests to send, as pairs of a host name and the request for that host's root.

    `ALL_HOSTS_WILDCARD` stands for all hosts that are not named. A `StatusRequest` for all of them waits its `wait_s`
    for a change of any host.
    """
    patience_s: float = HOST_REPLY_TIMEOUT_S
    """The seconds within which the hosts must answer."""
    known_versions: tuple[tuple[str, tuple[str, int]], ...] | None = None
    """The versions of the trees that the requester has, by host, or None if it takes no differences."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostsReply(WireMessage):
    request_id: str
    own: str = ""
    """The name of the host that sends this reply."""
    hosts: tuple[HostView, ...] = ()
    """All, in their order, but only those that were asked are current. Empty while the hosts actor restarts."""
    answers: tuple[tuple[str, Any], ...] = ()
    """The answers that came in time, as pairs of a host name and that host's answer."""
    differences: tuple[tuple[str, TreeDifference], ...] = ()
    """The trees by host, in place of `HostView.tree`, if the request has `known_versions`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceRequest(WireMessage):
    """The base class of the requests about a host as a whole."""

    request_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LauncherRequest(MaintenanceRequest):
    """The base class of the requests that a root forwards to its launcher."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceReply(WireMessage):
    """The base class of the replies to a `MaintenanceRequest`. A refusal may come as this class itself."""

    request_id: str
    refusal: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardedReply:
    """The launcher's reply to a request, which the root forwards to the requester."""

    reply: Any
    reply_to: ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardedRequest:
    """A request that the root forwards to a child or to the launcher, with the address for the reply."""

    request: Any
    reply_to: ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class HostsChanged:
    """Hosts have joined, or were lost."""

    hosts: tuple[HostView, ...]
