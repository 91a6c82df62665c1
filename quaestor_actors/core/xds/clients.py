"""The connected xDS clients, and the resources that they have rejected."""

from __future__ import annotations

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Rejection(WireMessage):
    """A resource that a client has rejected. The client keeps the previous version, if there was one."""

    kind: str
    """`listener`, `cluster` or `endpoints`."""
    resource: str
    """Empty if the client has not said which of several it means."""
    reason: str
    """The client's error message."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClient(WireMessage):
    """A client that is connected to the control plane over one xDS stream.

    A gRPC client has one stream for each process, however many channels that has.
    """

    address: str
    """The `HOST:PORT` from which the client has connected."""
    node_id: str
    """From the client's bootstrap. It need not be unique, because several clients may use the same one."""
    cluster: str
    """The name that the client gives in its bootstrap."""
    user_agent: str
    user_agent_version: str
    connected_s: float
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
