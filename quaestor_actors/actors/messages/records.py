"""Requests for a host's records: its events, and the output of its members."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.adapters.output.member_output import OutputPosition
    from quaestor_actors.core.event import Event


@dataclass(frozen=True, slots=True, kw_only=True)
class EventsRequest(WireMessage):
    """From any program with the cookie, to a root: return the newest events."""

    request_id: str
    selectors: tuple[str, ...]
    """The members, agents or actors of this host whose events are wanted; empty: all of them."""
    since: float = 0.0
    """The time of the earliest event to return, in seconds since the epoch."""
    until: float | None = None
    """The time of the latest event to return; None: no limit."""
    count: int | None = None
    """The largest number of events; None: as many as fit."""
    asked_at: float | None = None
    """The wall clock of the machine that asks, which the times in the answer follow; None: the host's own clock."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EventsReply(WireMessage):
    """The answer to one EventsRequest."""

    request_id: str
    events: tuple[Event, ...]
    """The events, the oldest first."""
    is_cut: bool
    """Whether there may be older matching events that did not fit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputRequest(WireMessage):
    """From any program with the cookie, to a root: return the last output of members, or all since a position."""

    request_id: str
    selectors: tuple[str, ...]
    """The members or agents of this host whose output is wanted."""
    count: int | None = None
    """The largest number of lines of each member; None: as many as fit."""
    positions: tuple[tuple[str, OutputPosition], ...] = ()
    """Members with the positions after which their output starts."""
    since: float | None = None
    """The time of the earliest line to return. Like all times here, it follows the clock of `asked_at`."""
    until: float | None = None
    """The time of the latest line to return; None: no limit."""
    asked_at: float | None = None
    """The wall clock of the machine that asks, as in `EventsRequest`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberOutput(WireMessage):
    """The output of one member."""

    member: str
    path: str
    lines: tuple[bytes, ...]
    position: OutputPosition
    is_cut: bool = False
    """Whether there are earlier matching lines that did not fit."""
    times: tuple[float | None, ...] = ()
    """When each line was written, in seconds since the epoch by the clock of the machine that asks; None: not known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputReply(WireMessage):
    """The answer to one OutputRequest."""

    request_id: str
    outputs: tuple[MemberOutput, ...]
    unknown: tuple[str, ...]
    """Selectors that match no member with output on this host."""
