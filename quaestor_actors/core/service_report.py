"""What one balancer tells about the calls of one service.

It is plain data, because it travels in messages that hosts of 0.4.0 read, too. A later key must be optional.
"""

from __future__ import annotations

from typing import NotRequired, TypedDict

Holder = tuple[str, str, str, float | None, bool]
"""A member's address, the client, method and seconds of a call there, and whether it has been given up.

The seconds are None if only the member knows of the call.
"""
StoredCounts = dict[str, int]
"""The stored requests of a host by their state, and under `STORED_BYTES` their size."""
STORED_BYTES = "bytes"


class ServiceReport(TypedDict):
    service: str
    host: str
    """That of the balancer. It is empty until the report is joined with those of other hosts."""
    is_alone: bool
    """No other balancer has its members."""
    is_shared: bool
    """The servers count the calls, so all their balancers know the same ones."""
    members: int
    """Those that it offers."""
    slots: tuple[int, int] | None
    """Those in use, and all. None without a queue."""
    totals: tuple[float, ...]
    """A row of `core.balancing.tally`, like the next."""
    recent: tuple[float, ...]
    trouble: tuple[str, float, str] | None
    """A `Trouble` of `core.balancing.service_health`."""
    new_trouble: NotRequired[tuple[str, float, str]]
    """In the place of `trouble` for a cause that hosts of 0.5.0 could not read."""
    is_holder: NotRequired[bool]
    """Of the balancers that share the service's queue, this one has it."""
    stored: NotRequired[StoredCounts]
    """Those of the balancer's host, if its gateway stores requests."""
    holders: tuple[Holder, ...]
    """Only on request, like the next."""
    history: bytes
    """Rows, by `pack_rows`."""


def read_trouble(report: ServiceReport) -> tuple[str, float, str] | None:
    return report["trouble"] or report.get("new_trouble")
