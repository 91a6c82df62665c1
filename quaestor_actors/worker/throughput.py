"""Measures a service's recent rates of ended and failed requests, and its utilisation.

Only the time in which it had requests counts. So after an idle period the first few requests do not decide about its
speed.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

SAMPLE_INTERVAL_S = 0.1
"""The seconds between two samples of the request counters."""

MIN_WINDOW_S = 3.0
MAX_WINDOW_S = 60.0
"""The longest time window in seconds over which throughput is measured.

The window reaches back from now just far enough to contain `TARGET_REQUESTS_PER_WINDOW` requests. With fewer requests,
random noise would move clients back and forth between equally fast servers.
"""

TARGET_REQUESTS_PER_WINDOW = 600

MIN_STARTUP_WINDOW_S = 1.0
"""The minimum measurement window for a server that has just started, instead of `MIN_WINDOW_S`."""

MIN_REQUESTS_PER_WINDOW = 10
"""The minimum number of ended requests for a measurement. Fewer say nothing about the speed."""

WAITING_REQUEST_WEIGHT = 0.1
"""How much a queued request adds to the utilisation, compared with 1 for one that is being worked on.

Clients prefer servers with a low utilisation. If queued requests counted fully, that preference would swing with the
queue's length, and clients would react when the queue is already gone. If they did not count, clients would stay with
one of several servers whose capacity is set too low.
"""


class Throughput(NamedTuple):
    """A service's mean requests per second, failures per second and busy requests over a recent period."""

    ended_per_s: float
    failed_per_s: float
    """The failed requests per second. They are included in `ended_per_s`."""
    busy: float
    """The mean number of requests that the service was working on during the window."""


class _RequestCountSample(NamedTuple):
    """The cumulative request counters at one point in time."""

    at: float
    """The time of the sample, on a clock that runs only while the service has running requests."""
    ended_requests: int
    failed_requests: int
    busy_s: float
    """The sum of all requests' durations so far. Time in the queue is scaled by `WAITING_REQUEST_WEIGHT`."""


class ThroughputMeter:
    """Measures the throughput of a service.

    The caller passes in the time, in monotonic seconds, and holds a lock.
    """

    def __init__(self) -> None:
        """Create a meter whose counters are all zero."""
        self.ended_requests = 0
        self.failed_requests = 0
        self.busy_s = 0.0
        self._active_time_s = 0.0
        self._last_update_at = 0.0
        self._next_sample_at = 0.0
        self._samples: deque[_RequestCountSample] = deque()

    def advance_to(self, now: float, *, running: float, capacity: int) -> None:
        """Add the time since the last call to the counters, given that `running` requests were running in it.

        Call this before the number of running requests changes.
        """
        if self._samples and running:
            self._active_time_s += now - self._last_update_at
            in_work = min(running, capacity)
            self.busy_s += (in_work + WAITING_REQUEST_WEIGHT * (running - in_work)) * (now - self._last_update_at)
        self._last_update_at = now
        if self._active_time_s >= self._next_sample_at:
            self._next_sample_at = self._active_time_s + SAMPLE_INTERVAL_S
            self._samples.append(
                _RequestCountSample(self._active_time_s, self.ended_requests, self.failed_requests, self.busy_s)
            )
            while self._samples[0].at < self._active_time_s - MAX_WINDOW_S:
                self._samples.popleft()

    def measure(self) -> Throughput | None:
        """Return the throughput up to the last `advance_to`, or None if there were too few requests."""
        for sample in reversed(self._samples):
            period_s = self._active_time_s - sample.at
            if period_s >= MIN_WINDOW_S and self.ended_requests - sample.ended_requests >= TARGET_REQUESTS_PER_WINDOW:
                break
        if period_s < MIN_STARTUP_WINDOW_S or self.ended_requests - sample.ended_requests < MIN_REQUESTS_PER_WINDOW:
            return None
        return Throughput(
            ended_per_s=(self.ended_requests - sample.ended_requests) / period_s,
            failed_per_s=(self.failed_requests - sample.failed_requests) / period_s,
            busy=(self.busy_s - sample.busy_s) / period_s,
        )
