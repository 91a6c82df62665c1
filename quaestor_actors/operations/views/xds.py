"""The clients of the balancers' xDS control planes as a list: pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from quaestor_actors.actors.messages.view import RejectionView, XdsClientView
from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Column, ShownList, Tier, since_column
from quaestor_actors.operations.views.text import NOTHING, moment

_COLOURS = {"current": Colour.GREEN, "behind": Colour.YELLOW, "rejects": Colour.RED}
_MOST_NAMED = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientRow:
    """A client, and the host whose balancer it uses."""

    host: str
    """Empty if the cluster has a single host."""
    client: XdsClientView

    @property
    def state(self) -> str:
        """`rejects`, `behind` while it has not accepted the newest version of everything, or `current`."""
        if self.client.rejections:
            return "rejects"
        return "current" if self.client.is_current else "behind"

    @property
    def user_agent(self) -> str:
        """The name and the version of the client's library."""
        return f"{self.client.user_agent} {self.client.user_agent_version}".strip() or NOTHING

    @property
    def why(self) -> str:
        """Why the client rejects something, and which services have no locations; often empty."""
        unserved = self.client.unserved
        missing = (f"no location of {named(unserved)}",) if unserved else ()
        return "; ".join((*map(rejection_text, self.client.rejections), *missing))


def rejection_text(rejection: RejectionView) -> str:
    """Return what a client rejects, and the reason."""
    return f"the {rejection.kind} {rejection.resource or '(not named)'}: {rejection.reason}"


def named(services: Sequence[str]) -> str:
    """Return the first services, and how many more there are."""
    rest = len(services) - _MOST_NAMED
    shown = ", ".join(services[:_MOST_NAMED])
    return f"{shown} and {rest} more" if rest > 0 else shown


def rejection_facts(rows: Sequence[XdsClientRow]) -> list[tuple[str, str]]:
    """Return what clients reject, and why, as facts with a label in front of the first one."""
    facts = [
        f"{row.client.address} (node {row.client.node_id or NOTHING}, {row.user_agent}) rejects {rejection_text(each)}"
        for row in rows
        for each in row.client.rejections
    ]
    if len(facts) > _MOST_NAMED:
        facts = [*facts[:_MOST_NAMED], f"and {len(facts) - _MOST_NAMED} more: {quaestor('xds')}"]
    return [("" if number else "clients", text) for number, text in enumerate(facts)]


def clients_listing(
    rows: Sequence[XdsClientRow], *, cluster: str, addresses: Iterable[str], now: float, notes: tuple[str, ...] = ()
) -> ShownList[XdsClientRow]:
    """Return the clients as a list.

    Args:
        rows: the clients.
        cluster: its name.
        addresses: on which the balancers serve xDS.
        now: seconds since the epoch.
        notes: remarks beside the list.
    """
    return ShownList(
        columns=_columns(now),
        rows=rows,
        document={
            "schemaVersion": SCHEMA_VERSION,
            "cluster": cluster,
            "addresses": list(addresses),
            "clients": [client_document(row, now) for row in rows],
        },
        notes=notes,
    )


def _columns(now: float) -> tuple[Column[XdsClientRow], ...]:
    return (
        Column(title="CLIENT", text=lambda one: one.client.address),
        Column(title="HOST", text=lambda one: one.host or NOTHING, is_telling=lambda one: bool(one.host)),
        Column(title="NODE", text=lambda one: one.client.node_id or NOTHING, tier=Tier.CONDENSED),
        Column(title="LIBRARY", text=lambda one: one.user_agent, tier=Tier.FULL),
        Column(
            title="SERVICES",
            text=lambda one: named(one.client.services) or NOTHING,
            exact=lambda one: ",".join(one.client.services),
            tier=Tier.SMALL,
        ),
        Column(title="STATE", text=lambda one: one.state, colour=lambda one: _COLOURS[one.state]),
        since_column(lambda one: now - one.client.connected_s, now, tier=Tier.CONDENSED),
        Column(title="WHY", text=lambda one: one.why, takes_rest=True, beginning=lambda one: one.why),
    )


def client_document(row: XdsClientRow, now: float) -> dict[str, Any]:
    """Return a client as plain data."""
    client = row.client
    return {
        "address": client.address,
        **({"cluster_host": row.host} if row.host else {}),
        "state": row.state,
        "node_id": client.node_id,
        "node_cluster": client.cluster,
        "user_agent": client.user_agent,
        "user_agent_version": client.user_agent_version,
        "since": moment(now - client.connected_s),
        "for_s": round(client.connected_s, 1),
        "services": list(client.services),
        "services_without_location": list(client.unserved),
        "is_current": client.is_current,
        "rejections": [asdict(each) for each in client.rejections],
    }
