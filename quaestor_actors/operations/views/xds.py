"""Pure functions that format the xDS clients of the balancers as a table."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import RejectionView, XdsClientView
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Colour,
    Column,
    OutputListing,
    TableDetailLevel,
    build_host_field,
    build_since_column,
)
from quaestor_actors.operations.views.text import MISSING_VALUE_TEXT, format_timestamp
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.documents.listings import XdsClientDocument, XdsCommandDocument


class XdsClientState(StrEnum):
    """The sync state of an xDS client: whether it has accepted the resources that were sent to it."""

    CURRENT = "current"
    BEHIND = "behind"
    """The state of a client that has not yet accepted the newest version of every resource."""
    REJECTS = "rejects"


_STATE_COLOURS = {
    XdsClientState.CURRENT: Colour.GREEN,
    XdsClientState.BEHIND: Colour.YELLOW,
    XdsClientState.REJECTS: Colour.RED,
}
_MAX_LISTED_ITEMS = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientRow:
    """One row of `quaestor xds`: an xDS client and the host whose balancer it uses."""

    host: str
    """The name of the balancer's host; empty if the cluster has a single host."""
    client: XdsClientView

    @property
    def state(self) -> XdsClientState:
        """Whether the xDS client is up to date, is behind, or rejects a resource."""
        if self.client.rejections:
            return XdsClientState.REJECTS
        return XdsClientState.CURRENT if self.client.is_current else XdsClientState.BEHIND

    @property
    def user_agent(self) -> str:
        """The name and the version of the client's library."""
        return f"{self.client.user_agent} {self.client.user_agent_version}".strip() or MISSING_VALUE_TEXT

    @property
    def reason(self) -> str:
        """A text that lists the client's rejected resources and its services without locations, if any."""
        unserved = self.client.unserved
        missing = (f"no location of {summarise_service_names(unserved)}",) if unserved else ()
        return "; ".join((*map(describe_rejection, self.client.rejections), *missing))


def describe_rejection(rejection: RejectionView) -> str:
    """Describe a resource that an xDS client rejects, with the client's reason."""
    return f"the {rejection.kind} {rejection.resource or '(not named)'}: {rejection.reason}"


def summarise_service_names(services: Sequence[str]) -> str:
    """Join the first few service names, and say how many more there are."""
    rest = len(services) - _MAX_LISTED_ITEMS
    first_names = ", ".join(services[:_MAX_LISTED_ITEMS])
    return f"{first_names} and {rest} more" if rest > 0 else first_names


def list_rejection_facts(rows: Sequence[XdsClientRow]) -> list[tuple[str, str]]:
    """Return the lines of `quaestor explain` that say which xDS client rejects which resource.

    Each line is a (label, text) pair. The first has the label `clients`, and the others have an empty label.
    """
    facts = [
        f"{row.client.address} (node {row.client.node_id or MISSING_VALUE_TEXT}, "
        f"{row.user_agent}) rejects {describe_rejection(each)}"
        for row in rows
        for each in row.client.rejections
    ]
    if len(facts) > _MAX_LISTED_ITEMS:
        facts = [
            *facts[:_MAX_LISTED_ITEMS],
            f"and {len(facts) - _MAX_LISTED_ITEMS} more: {format_advised_command('xds')}",
        ]
    return [("" if number else "clients", text) for number, text in enumerate(facts)]


def build_xds_clients_listing(
    rows: Sequence[XdsClientRow], *, cluster: str, addresses: Iterable[str], now: float, remarks: tuple[str, ...] = ()
) -> OutputListing[XdsClientRow]:
    """Build the table of xDS clients.

    Args:
        rows: the clients.
        cluster: its name.
        addresses: on which the balancers serve xDS.
        now: seconds since the epoch.
        remarks: remarks beside the list.
    """
    document: XdsCommandDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": cluster,
        "addresses": list(addresses),
        "clients": [build_xds_client_document(row, now) for row in rows],
    }
    return OutputListing(
        columns=_build_columns(now),
        rows=rows,
        document=document,
        remarks=remarks,
    )


def _build_columns(now: float) -> tuple[Column[XdsClientRow], ...]:
    return (
        Column(title="CLIENT", text=lambda one: one.client.address),
        Column(
            title="HOST",
            text=lambda one: one.host or MISSING_VALUE_TEXT,
            row_has_content=lambda one: bool(one.host),
        ),
        Column(
            title="NODE",
            text=lambda one: one.client.node_id or MISSING_VALUE_TEXT,
            min_detail_level=TableDetailLevel.CONDENSED,
        ),
        Column(title="LIBRARY", text=lambda one: one.user_agent, min_detail_level=TableDetailLevel.FULL),
        Column(
            title="SERVICES",
            text=lambda one: summarise_service_names(one.client.services) or MISSING_VALUE_TEXT,
            format_tsv_cell=lambda one: ",".join(one.client.services),
            min_detail_level=TableDetailLevel.SMALL,
        ),
        Column(title="STATE", text=lambda one: one.state.value, colour=lambda one: _STATE_COLOURS[one.state]),
        build_since_column(lambda one: now - one.client.connected_s, now, tier=TableDetailLevel.CONDENSED),
        Column(
            title="WHY", text=lambda one: one.reason, has_flexible_width=True, get_must_show_text=lambda one: one.reason
        ),
    )


def build_xds_client_document(row: XdsClientRow, now: float) -> XdsClientDocument:
    """Return an xDS client as JSON data."""
    client = row.client
    return {
        "address": client.address,
        **build_host_field(row.host),
        "state": row.state.value,
        "node_id": client.node_id,
        "node_cluster": client.cluster,
        "user_agent": client.user_agent,
        "user_agent_version": client.user_agent_version,
        "since": format_timestamp(now - client.connected_s),
        "for_s": round(client.connected_s, 1),
        "services": list(client.services),
        "services_without_location": list(client.unserved),
        "is_current": client.is_current,
        "rejections": [
            {"kind": each.kind, "resource": each.resource, "reason": each.reason} for each in client.rejections
        ],
    }
