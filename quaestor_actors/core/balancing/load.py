"""The load that a server reports: its requests, its capacity, and the CPU and memory usage of its machine.

A `LoadReport` comes by `ReportLoad` or `WatchLoad`. A server without these may send an `OrcaLoad`, in gRPC's format.
"""

from __future__ import annotations

import math
from dataclasses import field
from typing import NamedTuple

from quaestor_actors.util.data_classes import dataclass

ORCA_SMOOTHING = 0.3
"""The newest report's part in the moving averages. Weights that followed each report would swing."""
MAX_ORCA_VALUE = 1e9
"""Caps the numbers of a report, so that no sum overflows."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadReport:
    """One answer to `ReportLoad`. All numbers are finite, so reports can always be compared.

    Raises:
        ValueError: A number is negative, not finite, or outside its range.
    """

    timestamp_ticks: int = 0
    """When the content last changed, in .NET ticks (100 ns, counted from 0001-01-01), or 0 for never."""
    known_load_rate: float | None = None
    """The load as the server has computed it, which then counts instead of its requests. 0 is idle, 1 is full."""
    request_capacity: int
    """How many requests the server can serve at once, or 0 if it accepts none."""
    current_requests: int
    server_utilization: float = 0.0
    """The CPU usage of the server's machine, as a fraction from 0 to 1: 0.9 means 90 % CPU."""
    server_memory_usage_percent: float | None = None
    """The memory usage of the server's machine, from 0 to 100, or None if it is unknown."""
    started_requests: int | None = None
    """The requests that the server has begun since its start, or None if it does not count."""
    reports_orca: bool = False
    """Whether the server sends its load to gRPC's own clients with each response (ORCA)."""
    failed_requests: int | None = None
    """The requests that have failed since the server's start, or None if it does not count."""
    answered_requests: int = 0
    """The requests that the server has completed successfully."""
    busy_s: float | None = None
    """The seconds that the server has worked on all requests since its start, or None if it does not measure them."""
    load_id: int = 0
    """The same for the services that share their capacity at this server, or 0 if it does not say."""
    oldest_request: tuple[str, float] | None = field(default=None, compare=False)
    """The method and the seconds of the request that has run longest, or None if the server does not say."""
    misses_calls: bool = False
    """Whether the server may work on requests that it does not count."""

    def __post_init__(self) -> None:
        if self.request_capacity < 0:
            raise ValueError(f"request_capacity must not be negative, got {self.request_capacity}")
        if self.current_requests < 0:
            raise ValueError(f"current_requests must not be negative, got {self.current_requests}")
        if self.known_load_rate is not None and not 0.0 <= self.known_load_rate < math.inf:
            raise ValueError(f"known_load_rate must be finite and not negative, got {self.known_load_rate}")
        if not 0.0 <= self.server_utilization <= 1.0:
            raise ValueError(f"server_utilization must be in 0..1, got {self.server_utilization}")
        memory = self.server_memory_usage_percent
        if memory is not None and not 0.0 <= memory <= 100.0:  # noqa: PLR2004 - per cent
            raise ValueError(f"server_memory_usage_percent must be in 0..100, got {memory}")


def parse_load_report(  # noqa: PLR0913 - the fields of the message
    *,
    timestamp_ticks: int,
    known_load_rate: float,
    request_capacity: int,
    current_requests: int,
    server_utilization: float,
    server_memory_usage_percent: float,
    started_requests: int | None = None,
    reports_orca: bool = False,
    failed_requests: int | None = None,
    answered_requests: int = 0,
    busy_s: float | None = None,
    load_id: int = 0,
    oldest_request: tuple[str, float] | None = None,
    misses_calls: bool = False,
) -> LoadReport:
    """Build a report from a server's answer, and clamp each number to its range.

    On the wire, a negative or non-finite rate means "compute it", and such a memory usage "unknown".
    """
    rate_is_known = math.isfinite(known_load_rate) and known_load_rate >= 0.0
    memory_is_known = math.isfinite(server_memory_usage_percent) and server_memory_usage_percent >= 0.0
    return LoadReport(
        timestamp_ticks=timestamp_ticks,
        known_load_rate=known_load_rate if rate_is_known else None,
        request_capacity=max(request_capacity, 0),
        current_requests=max(current_requests, 0),
        server_utilization=0.0 if math.isnan(server_utilization) else min(max(server_utilization, 0.0), 1.0),
        server_memory_usage_percent=min(server_memory_usage_percent, 100.0) if memory_is_known else None,
        started_requests=started_requests,
        reports_orca=reports_orca,
        failed_requests=None if failed_requests is None else max(failed_requests, 0),
        answered_requests=max(answered_requests, 0),
        busy_s=busy_s if busy_s is not None and 0.0 <= busy_s < math.inf else None,
        load_id=load_id,
        oldest_request=oldest_request if oldest_request and 0.0 <= oldest_request[1] < math.inf else None,
        misses_calls=misses_calls,
    )


class OrcaLoad(NamedTuple):
    utilization: float
    """In the last report: 0 is idle, 1 is full."""
    mean_utilization: float
    mean_calls_per_s: float

    def merge(self, newest: OrcaLoad) -> OrcaLoad:
        return OrcaLoad(
            newest.utilization,
            self.mean_utilization + ORCA_SMOOTHING * (newest.mean_utilization - self.mean_utilization),
            self.mean_calls_per_s + ORCA_SMOOTHING * (newest.mean_calls_per_s - self.mean_calls_per_s),
        )


def parse_orca_load(
    *, application_utilization: float, cpu_utilization: float, calls_per_s: float, errors_per_s: float = 0.0
) -> OrcaLoad:
    """Build a load from the numbers of an ORCA report, replacing invalid numbers with 0.

    As in gRPC, the application's own utilisation takes precedence over that of the CPU, and the error rate is added to
    it (gRFC A58). A server that fails at once would otherwise look fast and idle.
    """
    application, cpu, calls, errors = (
        min(number, MAX_ORCA_VALUE) if number > 0 else 0.0
        for number in (application_utilization, cpu_utilization, calls_per_s, errors_per_s)
    )
    utilization = (application or cpu) + (min(errors / calls, 1.0) if calls else 0.0)
    return OrcaLoad(utilization, utilization, calls)
