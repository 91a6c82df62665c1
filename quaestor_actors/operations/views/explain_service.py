"""Pure functions that format a service's calls, locations and xDS clients for `quaestor explain`."""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.actors.messages.view import LoadView, describe_error_rate
from quaestor_actors.core.event import Event
from quaestor_actors.core.states import LocationEventState
from quaestor_actors.operations.views.explain import MAX_EVENTS, ExplainPage, build_bare_document, format_event_lines
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.registry import RegistryEntry
from quaestor_actors.operations.views.services import ServiceCalls
from quaestor_actors.operations.views.status_documents import LocationErrorsDocument
from quaestor_actors.operations.views.text import format_count, label_first
from quaestor_actors.operations.views.xds import XdsClientRow, build_client_documents, list_rejection_facts
from quaestor_actors.util.data_classes import dataclass

MAX_LOCATIONS = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceExplanation:
    cluster: str
    service: str
    entries: tuple[RegistryEntry, ...]
    loads: Mapping[str, LoadView]
    """The loads of the locations that are members of this cluster, by address."""
    subscribed_xds_clients: tuple[XdsClientRow, ...]
    events: tuple[Event, ...]
    """The newest first."""
    now: float
    suggested_service_name: str | None = None
    """A registered service with a similar name, which the user or a client may have meant."""
    calls: ServiceCalls = ServiceCalls()

    def build_page(self) -> ExplainPage:
        clients, rows = self.subscribed_xds_clients, self.events[:MAX_EVENTS]
        title = f"service {self.service}: {format_count(len(self.entries), 'location')}"
        if clients:
            title += f", {format_count(len(clients), 'xDS client')}"
        return ExplainPage(
            title=((title, None),),
            facts=[
                *self.calls.list_facts(),
                *label_first("locations", _list_locations(self)),
                *list_rejection_facts(clients),
            ],
            event_lines=format_event_lines(self.events, self.now, has_subjects=True),
            rows=rows,
            document={
                **build_bare_document(self.cluster, self.service, rows),
                "advice": self.calls.list_advice(),
                "services": self.calls.documents,
                "slots": self.calls.slots,
                "locations": [each.location.address for each in self.entries],
                "errors": [build_document(LocationErrorsDocument, each) for each in self.loads.values()],
                "clients": build_client_documents(clients, self.now),
            },
        )


def _list_locations(explanation: ServiceExplanation) -> list[str]:
    loads, meant = explanation.loads, explanation.suggested_service_name
    entries = sorted(explanation.entries, key=lambda each: _rank(loads.get(each.location.address)))
    locations = [_describe_location(each, loads) for each in entries[:MAX_LOCATIONS]]
    if (rest := len(entries) - MAX_LOCATIONS) > 0:
        locations.append(f"and {rest} more: quaestor registry list")
    hint = "" if meant is None else f"; did the clients mean {meant}?"
    return locations or [f"none: no healthy member serves this name{hint}"]


def _rank(view: LoadView | None) -> tuple[bool, float]:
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
