"""Measures the figures of a load that are means over time: the service's throughput and the machine's usage."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from quaestor_actors.errors import OperationError

MIN_MACHINE_INTERVAL_S = 1.0
"""Shorter periods would be too expensive, and inaccurate, because the kernel counts CPU time in ticks of 10 ms."""

SAMPLE_INTERVAL_S = 0.1
WINDOW_REQUESTS = 600
"""The window reaches back until it has so many. With fewer, noise would move clients between equally fast servers."""
MIN_WINDOW_S = 3.0
MAX_WINDOW_S = 60.0
MIN_STARTUP_WINDOW_S = 1.0
"""In place of `MIN_WINDOW_S`, for a server that has just started."""
MIN_WINDOW_REQUESTS = 10
"""Fewer say nothing about the speed."""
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


class _Sample(NamedTuple):
    active_s: float
    ended: int
    failed: int
    busy_s: float


class ThroughputMeter:
    """Measures the throughput of a service. The caller passes in monotonic seconds, and holds a lock.

    Only the time in which it had requests counts. So after an idle period the first few do not decide about its speed.
    """

    def __init__(self) -> None:
        self.ended = 0
        self.failed = 0
        self.busy_s = 0.0
        """The sum of all requests' durations. Time in the queue is scaled by `WAITING_REQUEST_WEIGHT`."""
        self._active_s = 0.0
        """A clock that runs only while there are requests."""
        self._next_sample_s = 0.0
        self._advanced_at = 0.0
        self._samples: deque[_Sample] = deque()

    def advance_to(self, now: float, *, running: float, capacity: int) -> None:
        """Book the time since the last call, in which `running` requests ran. Call this before that number changes."""
        if self._samples and running:
            passed_s, in_work = now - self._advanced_at, min(running, capacity)
            self._active_s += passed_s
            self.busy_s += (in_work + WAITING_REQUEST_WEIGHT * (running - in_work)) * passed_s
        self._advanced_at = now
        if self._active_s >= self._next_sample_s:
            self._next_sample_s = self._active_s + SAMPLE_INTERVAL_S
            self._samples.append(_Sample(self._active_s, self.ended, self.failed, self.busy_s))
            while self._samples[0].active_s < self._active_s - MAX_WINDOW_S:
                self._samples.popleft()

    def measure(self) -> Throughput | None:
        """Return the throughput up to the last `advance_to`, or None if there were too few requests."""
        for sample in reversed(self._samples):
            window_s = self._active_s - sample.active_s
            if window_s >= MIN_WINDOW_S and self.ended - sample.ended >= WINDOW_REQUESTS:
                break
        if window_s < MIN_STARTUP_WINDOW_S or self.ended - sample.ended < MIN_WINDOW_REQUESTS:
            return None
        return Throughput(
            ended_per_s=(self.ended - sample.ended) / window_s,
            failed_per_s=(self.failed - sample.failed) / window_s,
            busy=(self.busy_s - sample.busy_s) / window_s,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineUsage:
    """One measurement of the machine's CPU and memory usage."""

    utilization: float
    """Utilisation of all CPUs together, 0 to 1."""
    memory_percent: float
    """Memory usage, 0 to 100."""


class Machine:
    """Measures the machine's CPU and memory usage with psutil, at most once a second.

    It measures when it is called, and has no thread. The utilisation is that since the previous measurement, so the
    first one is 0. One `Machine` can serve several `ServiceLoad`s.
    """

    def __init__(self, *, clock: Callable[[], float] = time.monotonic) -> None:
        """Take the first reading. `clock` returns monotonic seconds.

        Raises:
            OperationError: psutil is not installed.
        """
        try:
            # Services that do not measure the machine need no psutil.
            import psutil  # noqa: PLC0415
        except ModuleNotFoundError as error:
            raise OperationError("measuring the machine needs psutil: pip install psutil") from error
        self._psutil = psutil
        self._clock = clock
        self._lock = threading.Lock()
        self._measured_at = clock()
        self._busy_s, self._total_s = self._read_cpu_times()
        self._usage = MachineUsage(utilization=0.0, memory_percent=psutil.virtual_memory().percent)

    def __call__(self) -> MachineUsage:
        """Return the last measurement, or a new one if the last one is a second old."""
        with self._lock:
            now = self._clock()
            if now - self._measured_at >= MIN_MACHINE_INTERVAL_S:
                self._measured_at = now
                self._usage = self._measure()
            return self._usage

    def _measure(self) -> MachineUsage:
        busy_s, total_s = self._read_cpu_times()
        period_s = total_s - self._total_s
        # The kernel's idle times can decrease a little.
        utilization = min(1.0, max(0.0, (busy_s - self._busy_s) / period_s)) if period_s > 0 else 0.0
        self._busy_s, self._total_s = busy_s, total_s
        return MachineUsage(utilization=utilization, memory_percent=self._psutil.virtual_memory().percent)

    def _read_cpu_times(self) -> tuple[float, float]:
        times = self._psutil.cpu_times()
        # Linux already includes the time of guests in user time.
        total_s = sum(times) - times.guest - times.guest_nice
        return total_s - times.idle - times.iowait, total_s
