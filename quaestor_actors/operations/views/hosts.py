"""Pure functions that format the hosts of a cluster as a table."""

from __future__ import annotations

from collections.abc import Sequence

from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.actors.problems import is_on_trial
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.states import MemberState
from quaestor_actors.operations.views.fields import Count, build_document
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Column,
    OutputListing,
    Tier,
    build_since_column,
    build_state_column,
)
from quaestor_actors.operations.views.status import ClusterStatus, describe_differences, find_coordinator
from quaestor_actors.operations.views.status_documents import HostFields, SchemaVersionAndClusterFields
from quaestor_actors.operations.views.text import MISSING
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRow:
    view: HostView
    is_coordinator: bool | None
    """None if the coordinator is unknown."""
    members: int | None
    """The number of its members without jobs, and those that rest or have completed; None if it has never answered."""
    serving: int | None

    def describe_reason(self, now: float) -> str:
        is_old = not self.view.is_current and self.view.tree_at is not None
        last = f"members as of {format_duration(now - (self.view.tree_at or now))} ago" if is_old else ""
        drain = None if self.view.tree is None else self.view.tree.drain
        return "; ".join(filter(None, (drain, self.view.reason, last)))


class HostRowDocument(HostFields):
    """A host."""

    members: Count | None
    """The number of members on the host, from its last answer; null: it has never answered."""
    serving: Count | None
    """The number of members that serve."""
    coordinates: bool | None


class HostsDocument(SchemaVersionAndClusterFields):
    """`quaestor hosts -o json`."""

    host: str
    """The asked host; empty: there are no others."""
    coordinator: str | None
    """The coordinating host; null: unknown."""
    differences: Sequence[str]
    """Readable differences between the hosts that answered: configuration, version, and agents that were scaled by
    hand.
    """
    hosts: Sequence[HostRowDocument]
    """All hosts, in the order of the configuration; empty: the cluster is one machine."""


def build_hosts_listing(status: ClusterStatus) -> OutputListing[HostRow]:
    """A single machine has no rows."""
    coordinator, differences = find_coordinator(status), describe_differences(status.hosts)
    rows = [_build_row(host, coordinator) for host in status.hosts]
    document: HostsDocument = {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": status.tree.cluster,
        "host": status.own_host,
        "coordinator": coordinator,
        "differences": list(differences),
        "hosts": [
            build_document(
                HostRowDocument,
                row.view,
                status.now,
                members=row.members,
                serving=row.serving,
                coordinates=row.is_coordinator,
            )
            for row in rows
        ],
    }
    return OutputListing(
        columns=_build_columns(status.now),
        rows=rows,
        document=document,
        header_lines=differences,
        remarks=_describe_release(status)
        if rows
        else (f"the cluster {status.tree.cluster!r} runs on this machine alone",),
    )


def _describe_release(status: ClusterStatus) -> tuple[str, ...]:
    trees, release = status.current_trees.values(), status.tree.release
    is_common = release and all(tree.release == release and not is_on_trial(tree) for tree in trees)
    return (f"all hosts that answer run release {release}",) if is_common else ()


def _build_row(host: HostView, coordinator: str | None) -> HostRow:
    states = (
        None
        if host.tree is None
        else [each.state for each in host.tree.members if not (each.job or each.is_resting or each.completed)]
    )
    return HostRow(
        view=host,
        is_coordinator=None if coordinator is None else host.name == coordinator,
        members=None if states is None else len(states),
        serving=None if states is None else states.count(MemberState.SERVING),
    )


def _build_columns(now: float) -> tuple[Column[HostRow], ...]:
    return (
        Column(title="HOST", text=lambda one: one.view.name),
        Column(title="ADDRESS", text=lambda one: one.view.address, tier=Tier.FULL),
        build_state_column(lambda one: one.view.state),
        build_since_column(lambda one: one.view.since, now, tier=Tier.CONDENSED),
        Column(title="MEMBERS", text=lambda one: None if one.members is None else f"{one.serving}/{one.members}"),
        Column(
            title="COORDINATOR",
            text=lambda one: {True: "yes", False: MISSING, None: "?"}[one.is_coordinator],
            tier=Tier.CONDENSED,
        ),
        Column(title="WHY", text=lambda one: one.describe_reason(now), is_flexible=True),
    )
