"""Pure functions that format a service's locations and xDS clients for `quaestor explain`."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import tzinfo
from typing import TYPE_CHECKING

from quaestor_actors.actors.messages.view import LoadView, describe_error_rate
from quaestor_actors.core.event import Event
from quaestor_actors.core.states import LocationEventState
from quaestor_actors.operations.views.events import build_event_columns
from quaestor_actors.operations.views.explain import (
    MAX_DISPLAYED_EVENTS,
    build_bare_explanation,
    format_event_lines,
    format_labelled_facts,
)
from quaestor_actors.operations.views.fields import (
    build_document,
)
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.registry import RegistryEntry
from quaestor_actors.operations.views.status_documents import LocationErrorsDocument
from quaestor_actors.operations.views.xds import XdsClientRow, build_client_documents, list_rejection_facts
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.documents.listings import ExplainDocument

MAX_DISPLAYED_LOCATIONS = 10
"""The maximum number of locations that `quaestor explain` lists for a service."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceExplanation:
    """The data that `quaestor explain` shows about a service, at one moment."""

    cluster: str
    service: str
    entries: tuple[RegistryEntry, ...]
    """The registered locations of the service."""
    loads: Mapping[str, LoadView]
    """The loads of the locations that are members of this cluster, by address."""
    subscribed_xds_clients: tuple[XdsClientRow, ...]
    """The xDS clients that subscribe to the service."""
    events: tuple[Event, ...]
    """The recent events, newest first."""
    now: float
    """The current time, in seconds since the epoch."""
    suggested_service_name: str | None = None
    """A registered service with a similar name, which the user or a client may have meant."""


def build_service_explain_listing(
    explanation: ServiceExplanation, *, width: int | None = None, is_wide: bool = False, zone: tzinfo | None = None
) -> OutputListing[Event]:
    """Build the output of `quaestor explain` for a service.

    `build_explain_listing` does the same for a member.
    """
    title = f"service {explanation.service}: {_format_count(len(explanation.entries), 'location')}"
    if explanation.subscribed_xds_clients:
        title += f", {_format_count(len(explanation.subscribed_xds_clients), 'xDS client')}"
    entries = sorted(
        explanation.entries,
        key=lambda each: _build_failing_first_sort_key(explanation.loads.get(each.location.address)),
    )
    locations = [_describe_location(each, explanation.loads) for each in entries[:MAX_DISPLAYED_LOCATIONS]]
    if (rest := len(explanation.entries) - MAX_DISPLAYED_LOCATIONS) > 0:
        locations.append(f"and {rest} more: quaestor registry list")
    if not locations:
        meant = (
            ""
            if explanation.suggested_service_name is None
            else f"; did the clients mean {explanation.suggested_service_name}?"
        )
        locations = [f"none: no healthy member serves this name{meant}"]
    facts = [("" if number else "locations", text) for number, text in enumerate(locations)]
    facts += list_rejection_facts(explanation.subscribed_xds_clients)
    above = [((title, None),), *format_labelled_facts(facts, None if is_wide else width)]
    return OutputListing(
        columns=build_event_columns(zone),
        rows=explanation.events[:MAX_DISPLAYED_EVENTS],
        document=_build_explain_document(explanation),
        header_lines=tuple("".join(text for text, _ in line) for line in above) if is_wide else (),
        lines_instead_of_table=None
        if is_wide
        else (*above, *format_event_lines(explanation.events, explanation.now, has_subjects=True)),
    )


def _format_count(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def _build_failing_first_sort_key(view: LoadView | None) -> tuple[bool, float]:
    """Return a sort key that puts ejected locations first, then those that fail the most calls."""
    return (True, 0.0) if view is None else (view.ejected_at is None, -(view.error_rate or 0.0))


def _describe_location(entry: RegistryEntry, loads: Mapping[str, LoadView]) -> str:
    address = entry.location.address
    if (view := loads.get(address)) is None:
        return f"{address} ({entry.owner})"
    load = "" if view.load is None else f", load {view.load:.2f}"
    errors = "" if view.error_rate is None else f", errors {describe_error_rate(view.error_rate)}"
    state, why = (view.standing, "") if view.ejected_at is None else (LocationEventState.EJECTED, f": {view.ejection}")
    return f"{address} ({entry.owner}): {state}{load}{errors}{why}"


def _build_explain_document(explanation: ServiceExplanation) -> ExplainDocument:
    return {
        **build_bare_explanation(explanation.cluster, explanation.service, explanation.events[:MAX_DISPLAYED_EVENTS]),
        "locations": [each.location.address for each in explanation.entries],
        "errors": [build_document(LocationErrorsDocument, each) for each in explanation.loads.values()],
        "clients": build_client_documents(explanation.subscribed_xds_clients, explanation.now),
    }
