"""Data classes for the connected xDS clients, and for the resources that they have rejected."""

from __future__ import annotations

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Rejection(WireMessage):
    """An xDS resource that a client has rejected, with the reason.

    The client keeps the previous version, if there was one.
    """

    kind: str
    """The kind of resource: `listener`, `cluster` or `endpoints`."""
    resource: str
    """The name of the rejected resource, or empty if the client has not said which of several it means."""
    reason: str
    """The error message with which the client has rejected the resource."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClient(WireMessage):
    """A client that is connected to the control plane over one xDS stream.

    A gRPC client has one stream for each process, however many channels that has.
    """

    address: str
    """The `HOST:PORT` from which the client has connected."""
    node_id: str
    """The node ID in the client's xDS bootstrap configuration.

    It need not be unique, because several clients may use the same bootstrap configuration.
    """
    cluster: str
    """The cluster name that the client gives for itself in its xDS bootstrap configuration."""
    user_agent: str
    user_agent_version: str
    connected_s: float
    """The seconds for which the stream has been open."""
    services: tuple[str, ...]
    """The services that the client subscribes to, such as `Greeter`, `prod/Greeter`, or `*` for all."""
    unserved: tuple[str, ...]
    """The services that the client subscribes to and that have no members at the moment."""
    is_current: bool
    """Whether the client has accepted the newest version of every resource that it subscribes to."""
    rejections: tuple[Rejection, ...]
    """The resources that the client has rejected, and of which it has accepted no later version."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsRejected:
    """An xDS client has rejected a resource, which it may do again with each version."""

    client: XdsClient
    rejection: Rejection
