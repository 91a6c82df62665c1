"""Measures the machine's CPU and memory usage for load reports."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

from quaestor_actors.errors import OperationError

MIN_MEASUREMENT_INTERVAL_S = 1.0
"""The shortest time between two measurements.

Shorter periods would be too expensive, and inaccurate, because the kernel counts CPU time in ticks of 10 ms.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineUsage:
    """One measurement of the machine's CPU and memory usage."""

    utilization: float
    """Utilisation of all CPUs together, 0 to 1."""
    memory_percent: float
    """Memory usage, 0 to 100."""


class Machine:
    """Measures the machine's CPU and memory usage with psutil, at most once a second.

    One `Machine` can serve several `ServiceLoad`s.

    It measures when it is called, and has no thread. The utilisation is that since the previous measurement, so the
    first one is 0.
    """

    def __init__(self, *, clock: Callable[[], float] = time.monotonic) -> None:
        """Take the baseline reading of the CPU times and the memory usage.

        Args:
            clock: Returns monotonic seconds.

        Raises:
            OperationError: psutil is not installed.
        """
        try:
            # Services that do not measure the machine need no psutil.
            import psutil  # noqa: PLC0415
        except ModuleNotFoundError as error:
            raise OperationError("measuring the machine needs psutil: pip install psutil") from error
        self._psutil = psutil
        self._read_monotonic_clock = clock
        self._lock = threading.Lock()
        self._last_measurement_at = clock()
        self._cpu_busy_s, self._cpu_total_s = self._read_cpu_times()
        self._usage = MachineUsage(utilization=0.0, memory_percent=psutil.virtual_memory().percent)

    def __call__(self) -> MachineUsage:
        """Return the last measurement, or a new one if the last one is a second old."""
        with self._lock:
            now = self._read_monotonic_clock()
            if now - self._last_measurement_at >= MIN_MEASUREMENT_INTERVAL_S:
                self._last_measurement_at = now
                self._usage = self._measure_cpu_and_memory()
            return self._usage

    def _measure_cpu_and_memory(self) -> MachineUsage:
        busy_s, total_s = self._read_cpu_times()
        period_s = total_s - self._cpu_total_s
        # The kernel's idle times can decrease a little.
        utilization = min(1.0, max(0.0, (busy_s - self._cpu_busy_s) / period_s)) if period_s > 0 else 0.0
        self._cpu_busy_s, self._cpu_total_s = busy_s, total_s
        return MachineUsage(utilization=utilization, memory_percent=self._psutil.virtual_memory().percent)

    def _read_cpu_times(self) -> tuple[float, float]:
        times = self._psutil.cpu_times()
        # Linux already includes the time of guests in user time.
        total_s = sum(times) - times.guest - times.guest_nice
        return total_s - times.idle - times.iowait, total_s
