"""Pure functions that present single calls as a table or a document."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, NamedTuple

from quaestor_actors.core.balancing.call_record import CallRecord, CallState
from quaestor_actors.core.balancing.call_result import FAILURES, CallResult
from quaestor_actors.core.call_query import name_result
from quaestor_actors.operations.views.fields import (
    Amount,
    Count,
    Field,
    Filled,
    OptionalHostNameField,
    Time,
    build_document,
    rounded,
)
from quaestor_actors.operations.views.listing import Colour, Column, OutputListing, Tier
from quaestor_actors.operations.views.status_documents import SchemaVersionAndClusterFields
from quaestor_actors.operations.views.text import format_clock_time, format_state, format_timestamp, truncate


class HostCall(NamedTuple):
    host: str
    """That of the queue. It is empty if the cluster has a single host."""
    call: CallRecord


class CallDocument(OptionalHostNameField):
    """One call. Its `cluster_host` is the host of the queue."""

    at: Time
    """When the call has ended, or else the present time."""
    id: str
    service: str
    state: Annotated[str, Field(convert=str, examples=CallState)]
    result: Annotated[str, Field(convert=str, examples=CallResult)] | None
    """null: its caller still waits."""
    caller: str
    method: str
    """A gRPC method, or an HTTP method with a path."""
    size_bytes: Annotated[Count | None, Field("size")]
    """The size of the request; null: unknown."""
    member: Filled | None
    """The member of the last attempt; null: none has got the call."""
    address: Filled | None
    """The address of that member."""
    release: Filled | None
    """The release of that member."""
    wait_s: Annotated[Amount, rounded(4)]
    work_s: Annotated[Amount, rounded(4)]
    """Over all attempts."""
    attempts: Annotated[Count, Field("tries")]
    is_background: bool
    is_stored: bool
    """Whether it is a stored request, whose caller fetches the answer later."""
    waits_for: Filled | None
    """Why a waiting call gets no member."""
    reason: Filled | None
    """Why the queue has refused an ended call as bad input, or has held it back."""


class CallLogDocument(SchemaVersionAndClusterFields):
    """`quaestor calls -o json`; with --follow, one such document with one call in each line."""

    calls: Sequence[CallDocument]
    """The ended calls, the newest or the slowest last. Then the calls at members, and those that wait."""


_MAX_ID_CHARS = 64
"""In a table, where a longer one would widen every row."""
_COLUMNS: tuple[Column[CallRecord], ...] = (
    Column(title="TIME", text=lambda call: format_clock_time(call.at), tsv=lambda call: format_timestamp(call.at)),
    Column(
        title="ID",
        text=lambda call: truncate(call.id, _MAX_ID_CHARS) or None,
        tsv=lambda call: call.id,
        tier=Tier.CONDENSED,
    ),
    Column(title="SERVICE", text=lambda call: call.service, tier=Tier.SMALL),
    Column(
        title="RESULT",
        text=lambda call: format_state(name_result(call)),
        tsv=name_result,
        colour=lambda call: Colour.RED if call.result in FAILURES else None,
    ),
    Column(title="WAIT", text=lambda call: f"{call.wait_s:.3f}"),
    Column(title="WORK", text=lambda call: f"{call.work_s:.3f}"),
    Column(title="ATTEMPTS", text=lambda call: call.tries, tier=Tier.WIDE),
    Column(title="MEMBER", text=lambda call: call.member or call.address or None, tier=Tier.SMALL),
    Column(title="RELEASE", text=lambda call: call.release or None, tier=Tier.WIDE),
    Column(title="BYTES", text=lambda call: call.size, tier=Tier.WIDE),
    Column(title="CALLER", text=lambda call: call.caller or None, tier=Tier.FULL),
    Column(
        title="STORED", text=lambda call: "yes" if call.is_stored else None, has_content=lambda call: call.is_stored
    ),
    Column(title="METHOD", text=lambda call: call.method or None, is_flexible=True),
    Column(
        title="WAITS-FOR",
        text=lambda call: call.waits_for or None,
        tier=Tier.FULL,
        has_content=lambda call: bool(call.waits_for),
    ),
    Column(title="REASON", text=lambda call: call.reason or None, has_content=lambda call: bool(call.reason)),
)


def build_calls_listing(
    calls: Sequence[HostCall], *, cluster: str, is_by_id: bool = False
) -> OutputListing[CallRecord]:
    def build_calls_document() -> CallLogDocument:
        described = [build_document(CallDocument, call, cluster_host=host) for host, call in calls]
        return build_document(CallLogDocument, cluster=cluster, calls=()) | {"calls": described}

    rows = [each.call for each in calls]
    remarks = [] if rows else ["no calls"]
    if is_by_id and (not rows or any(each.result in FAILURES for each in rows)):
        remarks.append("`quaestor logs --grep ID` shows what a gateway or a member has logged about this id")
    return OutputListing(columns=_COLUMNS, rows=rows, document=build_calls_document, remarks=tuple(remarks))
