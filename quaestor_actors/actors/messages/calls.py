"""The messages for requesting the calls that a host knows."""

from __future__ import annotations

from quaestor_actors.core.call_query import CallQuery
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

CALLS_PROTOCOL_VERSION = 4
"""The first version that has these messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LiveCallsRequest(WireMessage):
    """For the calls that wait or run. The balancer answers it."""

    request_id: str
    query: CallQuery
    """Its period does not apply."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EndedCallsRequest(WireMessage):
    """For calls in the log. The actor for the hosts answers it."""

    request_id: str
    query: CallQuery
    asked_at: float
    """By the requester's wall clock, like the times of the query and of the reply."""
    positions: tuple[tuple[str, tuple[int, int]], ...] = ()
    """Those of an earlier reply, to get only the calls that were written since."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CallsReply(WireMessage):
    request_id: str
    lines: tuple[str, ...] = ()
    """The calls, as `adapters.records.call_log` encodes them."""
    refusal: str = ""
    positions: tuple[tuple[str, tuple[int, int]], ...] = ()
    """Only of ended calls."""
    queued_services: tuple[str, ...] = ()
    """Only from the balancer, like the next."""
    losses: tuple[tuple[str, float, float, str], ...] = ()
    """Each is a `Loss` of the log."""
