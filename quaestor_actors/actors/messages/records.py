"""The messages for requesting a host's events and the log output of its members."""

from __future__ import annotations

from dataclasses import field
from typing import TYPE_CHECKING

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

# Only for annotations: a command starts faster without them.
if TYPE_CHECKING:
    from quaestor_actors.adapters.output.member_output import OutputPosition
    from quaestor_actors.core.event import Event


@dataclass(frozen=True, slots=True, kw_only=True)
class EventsRequest(WireMessage):
    request_id: str
    selectors: tuple[str, ...]
    """The members, agents or actors of this host whose events are requested, or empty for all."""
    since: float = 0.0
    """The time of the earliest event to return, in seconds since the epoch."""
    until: float | None = None
    count: int | None = None
    """The maximum number of events to return, or None for as many as fit into the reply."""
    asked_at: float | None = None
    """By the requester's wall clock, to which the times of the reply are adjusted. None: by the host's own."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EventsReply(WireMessage):
    request_id: str
    events: tuple[Event, ...]
    """The events, the oldest first."""
    is_cut: bool
    """Whether there may be older matching events that did not fit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputRequest(WireMessage):
    """For members' last lines, or for all after a position."""

    request_id: str
    selectors: tuple[str, ...]
    """The members or agents of this host whose output is wanted."""
    count: int | None = None
    """The maximum number of lines for each member, or None for as many as fit into the reply."""
    positions: tuple[tuple[str, OutputPosition], ...] = ()
    """The log position after which to continue reading, for each member that was read before."""
    since: float | None = None
    """Like all times here, by the requester's clock."""
    until: float | None = None
    asked_at: float | None = None
    """The requester's wall clock time, to which the times in the reply are adjusted."""
    is_paged: bool = False
    """Always set. Without it, a host of 0.4.0 sends only the newest of the lines after a position."""
    is_selection: bool = False
    """Whether the fields below apply."""
    pattern: str | None = None
    """What the lines must match, or None for all lines."""
    ignores_case: bool = False
    is_fixed_string: bool = False
    match_count: int | None = None
    """The maximum number of selected lines for each member. It replaces `count`."""
    limit: int | None = None
    """The maximum number of lines of all members together."""
    max_bytes: int | None = None
    """The size that the reply may have, or None for the usual one."""
    is_following: bool = False
    """Whether the requester continues from the positions, and so gets an unfinished line later."""
    secrets: tuple[str, ...] = field(default=(), repr=False)
    """The values that the requester masks. A pattern must not see them, although they may be no secrets here.

    They travel in a sealed message, and this host keeps them only in memory, while it searches.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberOutput(WireMessage):
    member: str
    path: str
    lines: tuple[bytes, ...]
    position: OutputPosition
    is_cut: bool = False
    """Whether there are earlier matching lines that did not fit."""
    times: tuple[float | None, ...] = ()
    """Of each line, if it is known, in seconds since the epoch by the requester's clock."""
    gaps: tuple[tuple[str, float | None, str], ...] = ()
    """The cause, the time and the file name of each `OutputGap`."""
    has_unread_output: bool = False
    """Whether more lines may follow the position already."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputReply(WireMessage):
    request_id: str
    outputs: tuple[MemberOutput, ...]
    unknown: tuple[str, ...]
    """Selectors that match no member with output on this host."""
    refusal: str = ""
