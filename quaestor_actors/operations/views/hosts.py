"""Pure functions that format the hosts of a cluster as a table."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.states import (
    MemberState,
)
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Column,
    OutputListing,
    TableDetailLevel,
    build_since_column,
    build_state_column,
)
from quaestor_actors.operations.views.status import (
    ClusterStatus,
    build_host_document,
    describe_host_differences,
    find_coordinator,
)
from quaestor_actors.operations.views.text import MISSING_VALUE_TEXT
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.documents.status import HostsCommandDocument, HostsTableRowDocument


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRow:
    """A row of `quaestor hosts`: one host, and whether it is the coordinator."""

    view: HostView
    is_coordinator: bool | None
    """Whether this host is the coordinator; None if the coordinator is unknown."""

    @property
    def serving_ratio_text(self) -> str:
        """The number of the host's members that are serving, and the total: `3/4`."""
        if self.view.tree is None:
            return MISSING_VALUE_TEXT
        members = self.view.tree.members
        services = [member for member in members if member.job is None]
        return f"{sum(member.state == MemberState.SERVING for member in services)}/{len(services)}"

    def describe_state_reason(self, now: float) -> str:
        """Return the reason for the host's state, with the age of its last answer if it is unresponsive."""
        is_old = not self.view.is_current and self.view.tree_at is not None
        last = f"members as of {format_duration(now - (self.view.tree_at or now))} ago" if is_old else ""
        drain = None if self.view.tree is None else self.view.tree.drain
        return "; ".join(filter(None, (drain, self.view.reason, last)))


def build_hosts_listing(status: ClusterStatus) -> OutputListing[HostRow]:
    """Build the table of a cluster's hosts, in the order of the configuration."""
    coordinator = find_coordinator(status)
    rows = [
        HostRow(view=host, is_coordinator=None if coordinator is None else host.name == coordinator)
        for host in status.hosts
    ]
    return _build_listing(
        rows,
        cluster=status.tree.cluster,
        own=status.own_host,
        coordinator=coordinator,
        differences=describe_host_differences(status.hosts),
        now=status.now,
    )


def build_empty_hosts_listing(cluster: str) -> OutputListing[HostRow]:
    """Build the empty hosts table for a cluster that runs on a single machine."""
    return _build_listing((), cluster=cluster, own="", coordinator=None, differences=(), now=0.0)


def _build_listing(
    rows: Sequence[HostRow],
    *,
    cluster: str,
    own: str,
    coordinator: str | None,
    differences: tuple[str, ...],
    now: float,
) -> OutputListing[HostRow]:
    document: HostsCommandDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": cluster,
        "host": own,
        "coordinator": coordinator,
        "differences": list(differences),
        "hosts": [_build_row_document(row, now) for row in rows],
    }
    return OutputListing(
        columns=_build_hosts_table_columns(now),
        rows=rows,
        document=document,
        header_lines=differences,
        remarks=() if rows else (f"the cluster {cluster!r} runs on this machine alone",),
    )


def _build_row_document(row: HostRow, now: float) -> HostsTableRowDocument:
    members = None if row.view.tree is None else [each for each in row.view.tree.members if each.job is None]
    return {
        **build_host_document(row.view, now),
        "members": None if members is None else len(members),
        "serving": None if members is None else sum(member.state == MemberState.SERVING for member in members),
        "coordinates": row.is_coordinator,
    }


def _build_hosts_table_columns(now: float) -> tuple[Column[HostRow], ...]:
    return (
        Column(title="HOST", text=lambda one: one.view.name),
        Column(title="ADDRESS", text=lambda one: one.view.address, min_detail_level=TableDetailLevel.FULL),
        build_state_column(lambda one: one.view.state),
        build_since_column(lambda one: one.view.since, now, tier=TableDetailLevel.CONDENSED),
        Column(title="MEMBERS", text=lambda one: one.serving_ratio_text),
        Column(
            title="COORDINATOR",
            text=lambda one: {True: "yes", False: MISSING_VALUE_TEXT, None: "?"}[one.is_coordinator],
            min_detail_level=TableDetailLevel.CONDENSED,
        ),
        Column(title="WHY", text=lambda one: one.describe_state_reason(now), has_flexible_width=True),
    )
