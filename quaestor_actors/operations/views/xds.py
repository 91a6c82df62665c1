"""Pure functions that format the xDS clients of the balancers as a table."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Annotated, NotRequired, TypedDict

from quaestor_actors.core.xds.clients import Rejection, XdsClient
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.views.fields import Amount, Field, Filled, Time, build_document, rounded
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Colour,
    Column,
    OutputListing,
    Tier,
    build_host_column,
    build_since_column,
)
from quaestor_actors.operations.views.status_documents import SchemaVersionAndClusterFields
from quaestor_actors.operations.views.text import MISSING, label_first
from quaestor_actors.util.data_classes import dataclass


class XdsClientState(StrEnum):
    CURRENT = "current"
    BEHIND = "behind"
    """It has not yet accepted the newest version of every resource."""
    REJECTS = "rejects"


_STATE_COLOURS = {
    XdsClientState.CURRENT: Colour.GREEN,
    XdsClientState.BEHIND: Colour.YELLOW,
    XdsClientState.REJECTS: Colour.RED,
}
_MAX_LISTED_ITEMS = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientRow:
    host: str
    """That of its balancer; empty if the cluster has a single host."""
    client: XdsClient

    @property
    def state(self) -> XdsClientState:
        if self.client.rejections:
            return XdsClientState.REJECTS
        return XdsClientState.CURRENT if self.client.is_current else XdsClientState.BEHIND

    @property
    def user_agent(self) -> str:
        """The name and the version of the client's library."""
        return f"{self.client.user_agent} {self.client.user_agent_version}".strip() or MISSING

    @property
    def reason(self) -> str:
        unserved = self.client.unserved
        missing = (f"no location of {_join_services(unserved)}",) if unserved else ()
        return "; ".join((*map(_describe_rejection, self.client.rejections), *missing))


class RejectionDocument(TypedDict):
    """A resource that a client rejects."""

    kind: Annotated[str, Field(examples=["listener", "route", "cluster", "endpoints"])]
    resource: str
    """The name of the rejected resource, which is that of the service; empty: not known."""
    reason: str
    """The reason, in the client's words."""


class XdsClientDocument(TypedDict):
    """A client that gets its services by xDS."""

    address: str
    """HOST:PORT from which the client has connected."""
    cluster_host: NotRequired[Filled]
    """The host whose balancer the client uses, in a cluster of several hosts; otherwise this is missing."""
    state: Annotated[str, Field(examples=XdsClientState)]
    """Current: it has accepted the newest version of everything."""
    node_id: str
    """The name of the client in its bootstrap; several clients may have the same."""
    node_cluster: Annotated[str, Field("cluster")]
    """The cluster of the client in its bootstrap."""
    user_agent: str
    """The client's library."""
    user_agent_version: str
    since: Annotated[Time, Field(lambda client, now: now - client.connected_s)]
    """ISO 8601: the time at which the client connected."""
    for_s: Annotated[Amount, Field("connected_s"), rounded(1)]
    """Time since then, in seconds."""
    services: Sequence[str]
    """The services that the client follows, with a scope as SCOPE/SERVICE; *: all."""
    services_without_location: Annotated[Sequence[str], Field("unserved")]
    """Those of which clients get no location at the moment."""
    is_current: bool
    """The client has accepted the newest version of everything that it follows."""
    rejections: Sequence[RejectionDocument]
    """What the client rejects. It keeps the previous version, if there was one."""


class XdsDocument(SchemaVersionAndClusterFields):
    """`quaestor xds -o json`."""

    addresses: Sequence[str]
    """HOST:PORT on which the balancers serve xDS; empty: they do not."""
    clients: Sequence[XdsClientDocument]
    """Those with a rejection first, then those that have connected last."""


def build_client_documents(rows: Iterable[XdsClientRow], now: float) -> list[XdsClientDocument]:
    return [
        build_document(XdsClientDocument, row.client, now, cluster_host=row.host, state=row.state.value) for row in rows
    ]


def _describe_rejection(rejection: Rejection) -> str:
    return f"the {rejection.kind} {rejection.resource or '(not named)'}: {rejection.reason}"


def _join_services(services: Sequence[str]) -> str:
    rest = len(services) - _MAX_LISTED_ITEMS
    first_names = ", ".join(services[:_MAX_LISTED_ITEMS])
    return f"{first_names} and {rest} more" if rest > 0 else first_names


def list_rejection_facts(rows: Sequence[XdsClientRow]) -> list[tuple[str, str]]:
    facts = [
        f"{row.client.address} (node {row.client.node_id or MISSING}, "
        f"{row.user_agent}) rejects {_describe_rejection(each)}"
        for row in rows
        for each in row.client.rejections
    ]
    if len(facts) > _MAX_LISTED_ITEMS:
        facts[_MAX_LISTED_ITEMS:] = [f"and {len(facts) - _MAX_LISTED_ITEMS} more: {format_advised_command('xds')}"]
    return label_first("clients", facts)


def build_xds_clients_listing(
    rows: Sequence[XdsClientRow], *, cluster: str, addresses: Iterable[str], now: float, remarks: tuple[str, ...] = ()
) -> OutputListing[XdsClientRow]:
    document: XdsDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": cluster,
        "addresses": list(addresses),
        "clients": build_client_documents(rows, now),
    }
    return OutputListing(columns=_build_columns(now), rows=rows, document=document, remarks=remarks)


def _build_columns(now: float) -> tuple[Column[XdsClientRow], ...]:
    return (
        Column(title="CLIENT", text=lambda one: one.client.address),
        build_host_column(lambda one: one.host),
        Column(title="NODE", text=lambda one: one.client.node_id or None, tier=Tier.CONDENSED),
        Column(title="LIBRARY", text=lambda one: one.user_agent, tier=Tier.FULL),
        Column(
            title="SERVICES",
            text=lambda one: _join_services(one.client.services) or None,
            tsv=lambda one: ",".join(one.client.services),
            tier=Tier.SMALL,
        ),
        Column(title="STATE", text=lambda one: one.state.value, colour=lambda one: _STATE_COLOURS[one.state]),
        build_since_column(lambda one: now - one.client.connected_s, now, tier=Tier.CONDENSED),
        Column(title="WHY", text=lambda one: one.reason, is_flexible=True, must_show=lambda one: one.reason),
    )
