"""The numbers that actors count in files: the names of the files, and the order of the numbers in them.

The actors that count, and the metrics actor that reads the files, share these definitions. Durations are counted in
buckets, which is enough for percentiles and costs nothing to keep.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Buckets:
    """The upper bounds of a histogram, in seconds, ascending. One more bucket holds longer durations."""

    bounds_s: tuple[float, ...]

    @property
    def size(self) -> int:
        """How many numbers a histogram takes: a count for each bucket, and the sum of all durations."""
        return len(self.bounds_s) + 2

    def find_slot(self, duration_s: float) -> int:
        """Return the position of the bucket for a duration. A bound belongs to the bucket below it."""
        return bisect_left(self.bounds_s, duration_s)

    @property
    def sum_slot(self) -> int:
        """The position of the sum, after the buckets."""
        return len(self.bounds_s) + 1

    def compute_cumulative_counts(self, values: Sequence[float]) -> list[float]:
        """Return for each bound, and for infinity, how many durations were not longer. Missing numbers count as 0."""
        total, totals = 0.0, []
        for slot in range(self.sum_slot):
            total += values[slot] if slot < len(values) else 0.0
            totals.append(total)
        return totals


PROBE_BUCKETS = Buckets((0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0))
"""Buckets for health checks, from an idle service on the same machine to beyond the usual deadline."""

DISCOVER_BUCKETS = Buckets((0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 1.0))
"""Buckets for the balancer's answers. They take as long as an empty call, but for the first ones after its start."""

COUNTER_FILE_SUFFIX = ".tally"
"""The suffix of the counter files."""

COUNTED_METHODS = ("DiscoverServices", "DiscoverTopServices")
"""The counted methods of the balancer, in the order of their numbers: a histogram and the empty answers of each."""

EMPTY_ANSWERS_SLOT = DISCOVER_BUCKETS.size
"""The position of the empty answers among the numbers of a method."""

SLOTS_PER_METHOD = DISCOVER_BUCKETS.size + 1
"""The number of slots that the counters of one method take."""


def build_restarts_file_name(agent: str) -> str:
    """Return the file in which an agent's supervisor counts restarts: for each member number, one count per reason."""
    return f"{agent}.restarts{COUNTER_FILE_SUFFIX}"


def build_probes_file_name(agent: str) -> str:
    """Return the file in which an agent's prober counts health checks, as one histogram."""
    return f"{agent}.probes{COUNTER_FILE_SUFFIX}"


def build_discover_file_name(frontend: int) -> str:
    """Return the file in which a balancer counts requests."""
    return f"discover-{frontend}{COUNTER_FILE_SUFFIX}"
