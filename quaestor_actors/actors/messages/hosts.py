"""Requests to all hosts of a cluster at once, the replies, and the updates about hosts."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quaestor_actors.core.wire_message import WireMessage

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from thespian.actors import ActorAddress

    from quaestor_actors.actors.messages.supervision import ActorIdentity
    from quaestor_actors.actors.messages.view import HostView
    from quaestor_actors.core.spec import HostSpec

EVERY_HOST = "*"

HOST_TIMEOUT_S = 1.0
"""The time in which other hosts must answer. A command waits three seconds for the root of its own host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartHosts:
    """From the root to the hosts actor: find the other hosts, and send them requests."""

    identity: ActorIdentity
    hosts: tuple[HostSpec, ...]
    own_host: str
    """The name of this host."""
    directory: Path
    """The cluster's runtime directory."""
    log_directory: Path


@dataclass(frozen=True, slots=True, kw_only=True)
class HostsRequest(WireMessage):
    """From an operator to the root of any host: send each of these hosts a request, this host included."""

    request_id: str
    asks: tuple[tuple[str, Any], ...]
    """Pairs of a host and the request for its root. `EVERY_HOST` stands for all hosts that are not named."""
    patience_s: float = HOST_TIMEOUT_S
    """The time in which the hosts must answer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostsReply(WireMessage):
    """The answer to one HostsRequest: all replies that came in time, and the states of the hosts."""

    request_id: str
    own: str = ""
    """The name of the host that sends this reply."""
    hosts: tuple[HostView, ...] = ()
    """All hosts of the cluster, in configuration order. Empty while the hosts actor is being replaced: ask again.

    Hosts that got no request are listed, too, but their state means nothing.
    """
    answers: tuple[tuple[str, Any], ...] = ()
    """Pairs of a host and its answer. Hosts that did not answer are missing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardedRequest:
    """From the root to the hosts actor, or to the observer: a request that the root has got."""

    request: Any
    reply_to: ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class HostsChanged:
    """From the hosts actor to the root: these hosts have joined, or are lost."""

    hosts: tuple[HostView, ...]
