"""Pure functions that format the silences of a cluster as lines, a table and JSON."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from quaestor_actors.core.alerts.silences import SilenceView, list_silences_in_force
from quaestor_actors.core.duration import format_duration
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.listing import Column, OutputListing, Tier
from quaestor_actors.operations.views.status_documents import SilenceCommandDocument, SilenceDocument
from quaestor_actors.operations.views.text import format_clock_time, format_timestamp

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import HostView


def collect_silence_versions(hosts: Iterable[HostView]) -> list[SilenceView]:
    """Return all versions of silences that the hosts had in their last answers."""
    return [each for host in hosts if host.tree is not None for each in host.tree.silence_versions]


def build_silence_documents(hosts: Iterable[HostView], now: float) -> list[SilenceDocument]:
    in_force = list_silences_in_force(collect_silence_versions(hosts), at=now)
    return [build_document(SilenceDocument, each) for each in in_force]


def format_silence_lines(silences: Iterable[SilenceView], now: float) -> list[str]:
    return [
        f"silenced: {each.target} for another {format_duration(each.until - now)}, by {each.by}"
        + (f": {each.comment}" if each.comment else "")
        for each in silences
    ]


def build_silence_listing(cluster: str, silences: Sequence[SilenceView], now: float) -> OutputListing[SilenceView]:
    document = build_document(SilenceCommandDocument, cluster=cluster, silences=silences)
    columns: tuple[Column[SilenceView], ...] = (
        Column(title="SILENCED", text=lambda one: one.target),
        Column(
            title="UNTIL", text=lambda one: format_clock_time(one.until), tsv=lambda one: format_timestamp(one.until)
        ),
        Column(title="LEFT", text=lambda one: format_duration(one.until - now), tier=Tier.SMALL),
        Column(title="BY", text=lambda one: one.by, tier=Tier.SMALL),
        Column(title="COMMENT", text=lambda one: one.comment or None, is_flexible=True),
    )
    return OutputListing(
        columns=columns, rows=silences, document=document, remarks=() if silences else ("nothing is silenced",)
    )
