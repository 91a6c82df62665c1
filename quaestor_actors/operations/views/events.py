"""Pure functions that format events as a table or as single lines."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime, tzinfo
from itertools import chain, islice
from typing import Annotated, NotRequired, TypedDict

from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.hosts.selector import append_host_to_member_name
from quaestor_actors.core.states import MemberState, PeerGroupEventState
from quaestor_actors.operations.views.fields import (
    Field,
    OptionalHostNameField,
    SchemaVersionField,
    Time,
    build_document,
)
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Colour,
    Column,
    OutputFormat,
    OutputListing,
    TextSpan,
    Tier,
    choose_state_colour,
    format_cell,
    render_listing,
)
from quaestor_actors.operations.views.text import (
    MISSING,
    escape_unprintable,
    format_state,
    format_timestamp,
    measure_width,
)
from quaestor_actors.util.data_classes import dataclass

_RESTART_REASON = re.compile(r"(.+); (restarted[^;]*)", re.DOTALL)
EVENTS_PER_PIECE = 1000
_SUBJECT_WIDTH = 12
_STATES_WIDTH = 24

_PEER_STATE_COLOURS: dict[str, Colour] = {
    PeerGroupEventState.JOINED: Colour.GREEN,
    PeerGroupEventState.GONE: Colour.YELLOW,
    PeerGroupEventState.NO_LEADER: Colour.RED,
}
"""An event about a new leader has the leader's name in place of a state, and gets no colour."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostEvent:
    host: str
    """Empty if the cluster has a single host."""
    event: Event


class EventDocument(TypedDict):
    """One change of state."""

    at: Time
    """The time of the change, in ISO 8601."""
    kind: Annotated[str, Field(convert=str, examples=EventKind)]
    subject: str
    """The subject of the change: AGENT/NUMBER, an agent, an actor, `SERVICE at HOST:PORT`, `SERVICE at client
    HOST:PORT` if a client rejects something, the cluster, a group or GROUP/MEMBER.
    """
    before: str | None
    """The previous state; null: unknown."""
    after: str
    """The new state."""
    reason: str
    """The reason, as readable text."""
    pid: int | None
    incarnation: int | None
    """The number of the member's process, from 1."""
    failed: NotRequired[bool | None]
    """True: a process of the member has ended unexpectedly, or could not be started."""
    restarts: int | None
    run: NotRequired[int | None]
    """The number of a job's run."""
    exit_code: NotRequired[int | None]
    """The exit code of that run."""
    duration_s: NotRequired[float | None]
    """The duration of that run."""


class HostEventDocument(EventDocument, OptionalHostNameField):
    """One change of state."""


class EventsDocument(SchemaVersionField):
    """`quaestor events -o json`; with --follow, one such document with one event in each line."""

    cluster: str
    """The name of the cluster; empty: none has run here, and all events are about groups."""
    events: Sequence[HostEventDocument]
    """All changes, the oldest first."""


def build_host_events_listing(
    host_events: Sequence[HostEvent], *, cluster: str, zone: tzinfo | None = None
) -> OutputListing[Event]:
    """List events, the oldest first. With several hosts, a subject is `Worker/2@a3`. No `zone` means this machine's."""

    def build_events_document() -> EventsDocument:
        events = [_describe(one) for one in host_events]
        return {"schemaVersion": SCHEMA_VERSION, "cluster": cluster, "events": events}

    rows = [_build_row(one) for one in host_events]
    return OutputListing(columns=build_event_columns(zone), rows=rows, document=build_events_document)


def _describe(one: HostEvent) -> HostEventDocument:
    return build_document(HostEventDocument, one.event, cluster_host=one.host)


def _build_row(one: HostEvent) -> Event:
    subject = append_host_to_member_name(one.event.subject, one.host)
    return one.event if subject == one.event.subject else replace(one.event, subject=subject)


def render_host_events(
    host_events: Iterable[HostEvent], form: OutputFormat, *, cluster: str, width: int | None, has_colours: bool
) -> Iterator[str]:
    """Yield the text of `build_host_events_listing` in pieces of whole lines, with few events in memory.

    A long table iterates the events twice, because its first line depends on its widest cells.
    """

    def render(events: Sequence[HostEvent]) -> str:
        listing = build_host_events_listing(events, cluster=cluster)
        return render_listing(listing, form, width=width, has_colours=has_colours)

    batches = _iter_batches(host_events)
    first = next(batches, [])
    if len(first) < EVENTS_PER_PIECE:
        yield from filter(None, [render(first)])
        return
    if form is OutputFormat.JSON:
        yield from _render_json(render(()), chain([first], batches))
        return
    widest: list[HostEvent] = []
    if form.is_human_readable:
        for batch in chain([first], batches):
            widest = _select_widest([*widest, *batch])
        batches = _iter_batches(host_events)
        first = next(batches, [])
    head_count = len(render(()).splitlines()) or 1
    for number, batch in enumerate(chain([first], batches)):
        lines = render([*widest, *batch]).split("\n")
        yield "\n".join([*(() if number else lines[:head_count]), *lines[head_count + len(widest) :]])


def _iter_batches(host_events: Iterable[HostEvent]) -> Iterator[list[HostEvent]]:
    rest = iter(host_events)
    while batch := list(islice(rest, EVENTS_PER_PIECE)):
        yield batch


def _select_widest(host_events: Sequence[HostEvent]) -> list[HostEvent]:
    """Return for each column an event with its widest cell."""
    rows, widest = [_build_row(one) for one in host_events], []
    for column in build_event_columns(None):
        widths = [measure_width(escape_unprintable(format_cell(column.text(row)))) for row in rows]
        widest.append(host_events[widths.index(max(widths))])
    return widest


def _render_json(empty_document: str, batches: Iterable[Sequence[HostEvent]]) -> Iterator[str]:
    # With `indent`, Python's own encoder would write it, which takes four times as long.
    encode = json.JSONEncoder(separators=(",\n      ", ": ")).encode
    head, _, tail = empty_document.rpartition("]")
    piece, separator = head, ""
    for batch in batches:
        yield piece + separator
        members = (encode(_describe(one))[1:-1] for one in batch)
        piece, separator = ",\n".join(f"    {{\n      {each}\n    }}" for each in members), ","
    yield f"{piece}\n  ]{tail}"


def build_event_columns(zone: tzinfo | None) -> tuple[Column[Event], ...]:
    return (
        Column(
            title="DATE",
            text=lambda one: f"{_to_local(one.at, zone):%b %d}",
            tsv=lambda one: f"{_to_local(one.at, zone):%Y-%m-%d}",
            tier=Tier.CONDENSED,
        ),
        Column(
            title="TIME",
            text=lambda one: f"{_to_local(one.at, zone):%H:%M:%S}",
            tsv=lambda one: format_timestamp(one.at),
        ),
        Column(title="KIND", text=lambda one: one.kind.value, tier=Tier.WIDE),
        Column(title="WHO", text=lambda one: one.subject),
        Column(
            title="WAS",
            text=lambda one: format_event_state(one, one.before or MISSING),
            tsv=lambda one: one.before or None,
            tier=Tier.CONDENSED,
        ),
        Column(
            title="IS",
            text=lambda one: format_event_state(one, one.after),
            tsv=lambda one: one.after,
            colour=choose_event_colour,
        ),
        Column(title="PID", text=lambda one: one.pid, tier=Tier.WIDE),
        Column(title="INCARNATION", text=lambda one: one.incarnation, tier=Tier.WIDE),
        Column(title="WHY", text=format_event_reason, tsv=lambda one: one.reason, is_flexible=True),
    )


def format_event_state(event: Event, state: str) -> str:
    """The state in a group's event stays as it is, because it may be the name of the leader."""
    return state if event.kind is EventKind.PEERS else format_state(state)


def format_event_reason(event: Event) -> str:
    """Format an event's reason for display, turning `FAILURE; restarted ...` into `restarted ...: FAILURE`.

    This applies to a member that is starting or serving: the restart explains that state, and the failure does not.
    """
    found = event.after in {MemberState.STARTING, MemberState.SERVING} and _RESTART_REASON.fullmatch(event.reason)
    return f"{found[2]}: {found[1]}" if found else event.reason


def choose_event_colour(event: Event) -> Colour | None:
    return _PEER_STATE_COLOURS.get(event.after) if event.kind is EventKind.PEERS else choose_state_colour(event.after)


def format_event_line(event: Event, *, zone: tzinfo | None = None) -> tuple[TextSpan, ...]:
    """The columns of all such lines align, so they need no header."""
    before, after = format_event_state(event, event.before or ""), format_event_state(event, event.after)
    arrow = f"{before} -> " if before else ""
    padding = " " * max(0, _STATES_WIDTH - len(arrow) - len(after))
    return (
        (f"{_to_local(event.at, zone):%b %d %H:%M:%S}  {event.subject:{_SUBJECT_WIDTH}}  {arrow}", None),
        (after, choose_event_colour(event)),
        (f"{padding}  {format_event_reason(event)}", None),
    )


def _to_local(at: float, zone: tzinfo | None) -> datetime:
    """Local time makes events easy to compare with other logs."""
    return datetime.fromtimestamp(at).astimezone(zone)
