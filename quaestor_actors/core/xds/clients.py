"""The connected xDS clients, and what they reject, as plain data."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Rejection:
    """A resource that a client has refused. The client keeps the previous version, if there was one."""

    kind: str
    """The kind of resource: `listener`, `cluster` or `endpoints`."""
    resource: str
    """The name of the resource; empty if the client has not said which one of several it means."""
    reason: str
    """The reason, in the client's own words."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClient:
    """One xDS stream. A gRPC client has one for each process, however many channels that has."""

    address: str
    """`HOST:PORT`, from which the client has connected."""
    node_id: str
    """The node ID in the client's bootstrap. Clients may share it, and all that follows from the bootstrap."""
    cluster: str
    """The client's own cluster, from its bootstrap."""
    user_agent: str
    user_agent_version: str
    connected_s: float
    """The seconds for which the stream has been open."""
    services: tuple[str, ...]
    """The services that the client follows, as it names them: `Greeter`, `prod/Greeter`, or `*` for all."""
    unserved: tuple[str, ...]
    """The followed services that have no members at the moment."""
    is_current: bool
    """Whether the client has accepted the newest version of everything that it follows."""
    rejections: tuple[Rejection, ...]
    """The rejections that still hold: the client has accepted no later version of the resource."""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsRejected:
    """A client has refused a resource. It may do so again with each version."""

    client: XdsClient
    rejection: Rejection
