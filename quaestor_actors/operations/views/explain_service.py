"""A service on one screen: its locations, and the xDS clients that follow it. Pure functions."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import tzinfo

from quaestor_actors.actors.messages.view import EJECTED, LoadView, describe_error_rate
from quaestor_actors.core.event import Event
from quaestor_actors.operations.views.events import event_columns, event_document
from quaestor_actors.operations.views.explain import MOST_EVENTS, event_lines, labelled
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, ShownList
from quaestor_actors.operations.views.registry import RegistryEntry
from quaestor_actors.operations.views.text import moment_or_none
from quaestor_actors.operations.views.xds import XdsClientRow, client_document, rejection_facts

MOST_LOCATIONS = 10
"""The screen names no more locations than this."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainedService:
    """Everything known about a service, at one moment."""

    cluster: str
    service: str
    entries: tuple[RegistryEntry, ...]
    """Its registered locations."""
    loads: Mapping[str, LoadView]
    """By address, of the locations that are members of this cluster."""
    clients: tuple[XdsClientRow, ...]
    """The xDS clients that follow it."""
    events: tuple[Event, ...]
    """The newest first."""
    now: float
    """Seconds since the epoch."""
    similar: str | None = None
    """The registered service that somebody may have meant."""


def service_listing(
    known: ExplainedService, *, width: int | None = None, is_wide: bool = False, zone: tzinfo | None = None
) -> ShownList[Event]:
    """Return the screen of a service, as `explain_listing` does for a member."""
    title = f"service {known.service}: {_counted(len(known.entries), 'location')}"
    if known.clients:
        title += f", {_counted(len(known.clients), 'xDS client')}"
    entries = sorted(known.entries, key=lambda each: _weigh_errors(known.loads.get(each.location.address)))
    locations = [_location_text(each, known.loads) for each in entries[:MOST_LOCATIONS]]
    if (rest := len(known.entries) - MOST_LOCATIONS) > 0:
        locations.append(f"and {rest} more: quaestor registry list")
    if not locations:
        meant = "" if known.similar is None else f"; did the clients mean {known.similar}?"
        locations = [f"none: no healthy member serves this name{meant}"]
    facts = [("" if number else "locations", text) for number, text in enumerate(locations)]
    facts += rejection_facts(known.clients)
    above = [((title, None),), *labelled(facts, None if is_wide else width)]
    return ShownList(
        columns=event_columns(zone),
        rows=known.events[:MOST_EVENTS],
        document=_document(known),
        head=tuple("".join(text for text, _ in line) for line in above) if is_wide else (),
        drawing=None if is_wide else (*above, *event_lines(known.events, known.now, has_subjects=True)),
    )


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def _weigh_errors(view: LoadView | None) -> tuple[bool, float]:
    """Return the key of an order in which ejected locations come first, and then those that fail the most calls."""
    return (True, 0.0) if view is None else (view.ejected_at is None, -(view.error_rate or 0.0))


def _location_text(entry: RegistryEntry, loads: Mapping[str, LoadView]) -> str:
    address = entry.location.address
    if (view := loads.get(address)) is None:
        return f"{address} ({entry.owner})"
    load = "" if view.load is None else f", load {view.load:.2f}"
    errors = "" if view.error_rate is None else f", errors {describe_error_rate(view.error_rate)}"
    state, why = (view.standing, "") if view.ejected_at is None else (EJECTED, f": {view.ejection}")
    return f"{address} ({entry.owner}): {state}{load}{errors}{why}"


def _document(known: ExplainedService) -> dict[str, object]:
    """Return a service in the shape of the document of a member."""
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": known.cluster,
        "subject": known.service,
        "member": None,
        "process_started": None,
        "next": None,
        "agent": None,
        "members": [],
        "supervisor": None,
        "events": [event_document(event) for event in known.events[:MOST_EVENTS]],
        "advice": [],
        "output": [],
        "output_path": None,
        "locations": [each.location.address for each in known.entries],
        "errors": [
            {
                "address": each.address,
                "error_rate": each.error_rate,
                "ejected_at": moment_or_none(each.ejected_at),
                "ejection": each.ejection,
            }
            for each in known.loads.values()
        ],
        "clients": [client_document(each, known.now) for each in known.clients],
    }
