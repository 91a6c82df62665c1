"""Events as a list, and as single lines: pure functions."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from datetime import datetime, tzinfo
from typing import Any

from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.hosts.selector import on_host
from quaestor_actors.operations.views.listing import (
    SCHEMA_VERSION,
    Colour,
    Column,
    Piece,
    ShownList,
    Tier,
    colour_of_state,
)
from quaestor_actors.operations.views.text import NOTHING, moment, number, words

_RESTARTED = re.compile(r"(.+); (restarted[^;]*)", re.DOTALL)
_SUBJECT_WIDTH = 12
_STATES_WIDTH = 24

_COLOURS_OF_PEERS = {"joined": Colour.GREEN, "gone": Colour.YELLOW, "no leader": Colour.RED}
"""A group's other states are the names of its leaders."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostEvent:
    """An event on its host."""

    host: str
    """Empty if the cluster has a single host."""
    event: Event


def host_events_listing(
    found: Sequence[HostEvent], *, cluster: str, zone: tzinfo | None = None, notes: Sequence[str] = ()
) -> ShownList[Event]:
    """Return events as a list; if the cluster has several hosts, each subject has its host: `Worker/2@a3`.

    Args:
        found: the oldest first.
        cluster: its name.
        zone: of the times for people; None: of this machine.
        notes: further remarks beside the list.
    """
    events = [{**event_document(one.event), **({"cluster_host": one.host} if one.host else {})} for one in found]
    return ShownList(
        columns=event_columns(zone),
        rows=[replace(one.event, subject=on_host(one.event.subject, one.host)) for one in found],
        document={"schemaVersion": SCHEMA_VERSION, "cluster": cluster, "events": events},
        notes=(*(() if found else ("no events",)), *notes),
    )


def event_columns(zone: tzinfo | None) -> tuple[Column[Event], ...]:
    """Return the columns of a list of events."""
    return (
        Column(
            title="DATE",
            text=lambda one: f"{_local(one.at, zone):%b %d}",
            exact=lambda one: f"{_local(one.at, zone):%Y-%m-%d}",
            tier=Tier.CONDENSED,
        ),
        Column(title="TIME", text=lambda one: f"{_local(one.at, zone):%H:%M:%S}", exact=lambda one: moment(one.at)),
        Column(title="KIND", text=lambda one: one.kind.value, tier=Tier.WIDE),
        Column(title="WHO", text=lambda one: one.subject),
        Column(
            title="WAS",
            text=lambda one: state_text(one, one.before or NOTHING),
            exact=lambda one: one.before or NOTHING,
            tier=Tier.CONDENSED,
        ),
        Column(
            title="IS",
            text=lambda one: state_text(one, one.after),
            exact=lambda one: one.after,
            colour=colour_of_event,
        ),
        Column(title="PID", text=lambda one: number(one.pid), tier=Tier.WIDE),
        Column(title="INCARNATION", text=lambda one: number(one.incarnation), tier=Tier.WIDE),
        Column(title="WHY", text=why_text, exact=lambda one: one.reason, takes_rest=True),
    )


def state_text(event: Event, state: str) -> str:
    """Return a state of an event for people. That of a group is the name of its leader, which stays as it is."""
    return state if event.kind is EventKind.PEERS else words(state)


def why_text(event: Event) -> str:
    """Return the reason of an event for people. A member serves because it was restarted, not because it had failed."""
    found = _RESTARTED.fullmatch(event.reason) if event.after in {"starting", "serving"} else None
    return f"{found[2]}: {found[1]}" if found else event.reason


def colour_of_event(event: Event) -> Colour | None:
    """Return the colour of the new state."""
    return _COLOURS_OF_PEERS.get(event.after) if event.kind is EventKind.PEERS else colour_of_state(event.after)


def event_document(event: Event) -> dict[str, Any]:
    """Return an event as plain data."""
    return {**asdict(event), "at": moment(event.at), "kind": event.kind.value}


def event_line(event: Event, *, zone: tzinfo | None = None) -> tuple[Piece, ...]:
    """Return an event as a line that needs no header; its columns line up with those of other events."""
    before, after = state_text(event, event.before or ""), state_text(event, event.after)
    arrow = f"{before} -> " if before else ""
    padding = " " * max(0, _STATES_WIDTH - len(arrow) - len(after))
    return (
        (f"{_local(event.at, zone):%b %d %H:%M:%S}  {event.subject:{_SUBJECT_WIDTH}}  {arrow}", None),
        (after, colour_of_event(event)),
        (f"{padding}  {why_text(event)}", None),
    )


def _local(at: float, zone: tzinfo | None) -> datetime:
    """Return a time since the epoch in local time, in which other logs are written."""
    return datetime.fromtimestamp(at).astimezone(zone)
