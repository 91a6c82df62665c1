"""Defines and parses `LoadReport`, a server's answer to the `ReportLoad` call of `LoadReporting`."""

from __future__ import annotations

import math

from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadReport:
    """One answer to `ReportLoad`. All numbers are finite, so reports can always be compared.

    Raises:
        ValueError: A number is negative, not finite, or outside its range.
    """

    timestamp_ticks: int = 0
    """The time at which the report's content last changed, in .NET ticks, or 0 for never.

    A tick is 100 ns, counted from 0001-01-01.
    """
    known_load_rate: float | None = None
    """The load that the worker has computed itself, or None if the balancer must compute it.

    If given, it is used instead of the other statistics.
    """
    request_capacity: int
    """The number of requests that the worker can serve at the same time, or 0 if it accepts none."""
    current_requests: int
    server_utilization: float = 0.0
    """The CPU utilisation of the worker's machine, 0..1."""
    server_memory_usage_percent: float | None = None
    """The memory usage of the worker's machine in per cent, or None if it is unknown."""
    started_requests: int | None = None
    """The number of requests that the worker has begun since its start, or None if it does not count."""
    reports_orca: bool = False
    """Whether the worker sends its load to gRPC's own clients with each response (ORCA)."""
    failed_requests: int | None = None
    """The number of requests that have failed since the worker's start, or None if it does not count."""
    answered_requests: int = 0
    """The number of requests that the server has completed successfully."""
    busy_s: float | None = None
    """The seconds that the server has worked on all requests since its start, or None if it does not measure them."""

    def __post_init__(self) -> None:
        """Check the numbers."""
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
) -> LoadReport:
    """Build a load report from a worker's `ReportLoad` answer, correcting numbers that are out of range.

    On the wire, a negative or non-finite rate means "compute it", and a negative or non-finite memory usage "unknown".
    Negative counts become 0, so a worker with a negative capacity takes no requests. The utilisation is clamped to its
    range.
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
    )
