"""The names and the layout of the counter files, in which actors count restarts, probes and requests.

The actors that count, and the metrics actor that reads the files, share these definitions. Durations are counted in
buckets, which is enough for percentiles and costs nothing to keep.
"""

from __future__ import annotations

import zlib
from bisect import bisect_left
from collections.abc import Sequence

from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.printable import make_file_word


@dataclass(frozen=True, slots=True)
class LatencyHistogramLayout:
    """The bucket bounds of a latency histogram in seconds, ascending. One more bucket holds longer durations."""

    bounds_s: tuple[float, ...]

    @property
    def counter_count(self) -> int:
        """One for each bucket, and one for the sum of durations."""
        return len(self.bounds_s) + 2

    def find_bucket_index(self, duration_s: float) -> int:
        """A bound belongs to the bucket below it."""
        return bisect_left(self.bounds_s, duration_s)

    @property
    def sum_index(self) -> int:
        return len(self.bounds_s) + 1

    def compute_cumulative_counts(self, values: Sequence[float]) -> list[float]:
        """The last is that of the bucket for infinity. Counters that are missing in `values` count as 0."""
        total, totals = 0.0, []
        for slot in range(self.sum_index):
            total += values[slot] if slot < len(values) else 0.0
            totals.append(total)
        return totals

    def compute_mean_s(self, values: Sequence[float]) -> float | None:
        count = sum(values[: self.sum_index])
        return values[self.sum_index] / count if count else None

    def estimate_quantile_s(self, values: Sequence[float], share: float) -> float | None:
        """Return the duration that this share does not exceed, as Prometheus estimates it, or None without any."""
        totals = [0.0, *self.compute_cumulative_counts(values)]
        if not (rank := share * totals[-1]):
            return None
        bucket, bounds_s = bisect_left(totals, rank), (0.0, *self.bounds_s, self.bounds_s[-1])
        part = (rank - totals[bucket - 1]) / (totals[bucket] - totals[bucket - 1])
        return bounds_s[bucket - 1] + part * (bounds_s[bucket] - bounds_s[bucket - 1])


PROBE_LATENCY_BUCKETS = LatencyHistogramLayout(
    (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
)
"""From an idle service on the same machine to beyond the usual deadline."""

DISCOVER_LATENCY_BUCKETS = LatencyHistogramLayout(
    (0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 1.0)
)
"""An answer takes as long as a gRPC call that does nothing. Only the first answers after a start take longer."""

CALL_DURATION_BUCKETS = LatencyHistogramLayout(
    (
        0.001,
        0.003,
        *(round(each * 10**power, 3) for power in range(-2, 3) for each in (1.0, 1.5, 2.0, 3.0, 5.0, 7.0)),
        *(1200.0, 1800.0, 3600.0),
    )
)
"""For the wait and the work of calls. Hosts exchange the counters, so these stay."""

COUNTER_FILE_SUFFIX = ".tally"

COUNTED_RPC_METHODS = ("DiscoverServices", "DiscoverTopServices")
"""In the order of their counters. Each method has a histogram, and then a count of empty answers."""

NO_LOCATION_ANSWER_COUNTER_INDEX = DISCOVER_LATENCY_BUCKETS.counter_count

COUNTERS_PER_RPC_METHOD = DISCOVER_LATENCY_BUCKETS.counter_count + 1


def name_restart_file(agent: str) -> str:
    """An agent's supervisor keeps one count per reason for each member number there."""
    return f"{agent}.restarts{COUNTER_FILE_SUFFIX}"


def name_probe_file(agent: str) -> str:
    """An agent's prober keeps one histogram there."""
    return f"{agent}.probes{COUNTER_FILE_SUFFIX}"


def name_discovery_file(frontend: int) -> str:
    return f"discover-{frontend}{COUNTER_FILE_SUFFIX}"


def name_call_file(service: str, *, has_queue: bool) -> str:
    """The name of a service may be any text."""
    readable = make_file_word(service)
    return f"{readable}-{zlib.crc32(service.encode()):08x}.{'queue' if has_queue else 'calls'}{COUNTER_FILE_SUFFIX}"
