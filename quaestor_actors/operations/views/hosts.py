"""The hosts of a cluster as a list: pure functions."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Column, ShownList, Tier, since_column, state_column
from quaestor_actors.operations.views.status import ClusterStatus, coordinator_of, difference_lines, host_document
from quaestor_actors.operations.views.text import NOTHING, age


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRow:
    """A host, and whether it coordinates the others."""

    view: HostView
    coordinates: bool | None
    """None: the coordinator is not known."""

    @property
    def members(self) -> str:
        """How many of the host's members serve: `3/4`."""
        if self.view.tree is None:
            return NOTHING
        members = self.view.tree.members
        services = [member for member in members if member.job is None]
        return f"{sum(member.state == 'serving' for member in services)}/{len(services)}"

    def why(self, now: float) -> str:
        """Return why the host is in its state, and how old its last answer is if it does not answer."""
        is_old = not self.view.is_current and self.view.tree_at is not None
        last = f"members as of {age(now - (self.view.tree_at or now))} ago" if is_old else ""
        return "; ".join(filter(None, (self.view.reason, last)))


def hosts_listing(status: ClusterStatus) -> ShownList[HostRow]:
    """Return the hosts in the order of the configuration."""
    coordinator = coordinator_of(status)
    rows = [
        HostRow(view=host, coordinates=None if coordinator is None else host.name == coordinator)
        for host in status.hosts
    ]
    return _listing(
        rows,
        cluster=status.tree.cluster,
        own=status.own_host,
        coordinator=coordinator,
        differences=difference_lines(status.hosts),
        now=status.now,
    )


def no_hosts_listing(cluster: str) -> ShownList[HostRow]:
    """Return the empty list of a cluster that runs on one machine."""
    return _listing((), cluster=cluster, own="", coordinator=None, differences=(), now=0.0)


def _listing(
    rows: Sequence[HostRow],
    *,
    cluster: str,
    own: str,
    coordinator: str | None,
    differences: tuple[str, ...],
    now: float,
) -> ShownList[HostRow]:
    return ShownList(
        columns=_columns(now),
        rows=rows,
        document={
            "schemaVersion": SCHEMA_VERSION,
            "cluster": cluster,
            "host": own,
            "coordinator": coordinator,
            "differences": list(differences),
            "hosts": [_document(row, now) for row in rows],
        },
        head=differences,
        notes=() if rows else (f"the cluster {cluster!r} runs on this machine alone",),
    )


def _document(row: HostRow, now: float) -> dict[str, Any]:
    members = None if row.view.tree is None else [each for each in row.view.tree.members if each.job is None]
    return {
        **host_document(row.view, now),
        "members": None if members is None else len(members),
        "serving": None if members is None else sum(member.state == "serving" for member in members),
        "coordinates": row.coordinates,
    }


def _columns(now: float) -> tuple[Column[HostRow], ...]:
    return (
        Column(title="HOST", text=lambda one: one.view.name),
        Column(title="ADDRESS", text=lambda one: one.view.address, tier=Tier.FULL),
        state_column(lambda one: one.view.state),
        since_column(lambda one: one.view.since, now, tier=Tier.CONDENSED),
        Column(title="MEMBERS", text=lambda one: one.members),
        Column(
            title="COORDINATOR",
            text=lambda one: {True: "yes", False: NOTHING, None: "?"}[one.coordinates],
            tier=Tier.CONDENSED,
        ),
        Column(title="WHY", text=lambda one: one.why(now), takes_rest=True),
    )
