"""Samples the file descriptors and memory of all processes during a chaos run, to detect leaks."""

from __future__ import annotations

import os
import statistics
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from quaestor_actors.adapters.members.processes import rss_bytes
from quaestor_actors.chaos.plan import FaultTargetRole
from quaestor_actors.chaos.processes import ObservedProcess, ProcessSnapshot
from quaestor_actors.core.member_name import MemberName

MIN_SAMPLES_FOR_TREND = 12
"""The number of samples that is needed to detect growth in descriptors or memory."""
MAX_DESCRIPTOR_GROWTH = 8
"""The largest increase in open file descriptors that does not count as a leak.

Connections come and go.
"""
MAX_MEMORY_GROWTH_MB = 8.0
MAX_MEMORY_GROWTH_FRACTION = 0.2
"""The fraction by which a process's memory may grow without counting as a leak.

A leak must exceed both this fraction and `MAX_MEMORY_GROWTH_MB`, because allocators keep some freed memory.
"""
_SAMPLE_SERIES_SPLIT_COUNT = 4
_BYTES_PER_MB = 1e6


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageSample:
    """The number of open file descriptors and the memory of one kind of process, at one time.

    If several processes are of that kind, such as the members of an agent, the sample holds their highest values.
    """

    descriptors: int
    memory_mb: float
    """The resident memory, including shared pages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageTrend:
    """The development of the file descriptors and memory of one kind of process during a chaos run."""

    who: str
    first: UsageSample
    last: UsageSample
    highest: UsageSample
    samples: int
    growth: str | None
    """A sentence that describes a suspected leak, or None if nothing grew or there are too few samples."""


class UsageTrendSampler:
    """The collector of descriptor and memory samples for each kind of process.

    Take the samples while the cluster is healthy, so that they are comparable.
    """

    def __init__(self) -> None:
        """Create a sampler that has no samples yet."""
        self._samples_by_process_kind: dict[str, list[UsageSample]] = defaultdict(list)

    def take_samples(self, snapshot: ProcessSnapshot) -> None:
        """Record the descriptors and memory of every kind of process in a snapshot."""
        measured: dict[str, list[UsageSample]] = defaultdict(list)
        for seen in snapshot.processes:
            if seen.role is not None and (sample := _measure_process(seen.pid)) is not None:
                measured[_classify_process(seen)].append(sample)
        for who, samples in measured.items():
            self._samples_by_process_kind[who].append(_find_peak_usage(samples))

    def compute_trends(self) -> list[UsageTrend]:
        """Return the descriptor and memory trend of each kind of process."""
        return [
            compute_resource_usage_trend(who, series) for who, series in sorted(self._samples_by_process_kind.items())
        ]


def compute_resource_usage_trend(who: str, series: Sequence[UsageSample]) -> UsageTrend:
    """Compute whether the descriptors or memory of one kind of process have grown.

    The median of the last quarter of the samples is compared with the maximum of the first quarter.
    """
    return UsageTrend(
        who=who,
        first=series[0],
        last=series[-1],
        highest=_find_peak_usage(series),
        samples=len(series),
        growth=_describe_growth(who, series) if len(series) >= MIN_SAMPLES_FOR_TREND else None,
    )


def _describe_growth(who: str, series: Sequence[UsageSample]) -> str | None:
    quarter = len(series) // _SAMPLE_SERIES_SPLIT_COUNT
    before, after = _find_peak_usage(series[:quarter]), series[-quarter:]
    descriptors = statistics.median(each.descriptors for each in after)
    memory_mb = statistics.median(each.memory_mb for each in after)
    if descriptors > before.descriptors + MAX_DESCRIPTOR_GROWTH:
        return f"{who} has {descriptors:g} descriptors, after at most {before.descriptors} at the beginning"
    if memory_mb > before.memory_mb + max(MAX_MEMORY_GROWTH_MB, MAX_MEMORY_GROWTH_FRACTION * before.memory_mb):
        return f"{who} has {memory_mb:.1f} MB, after at most {before.memory_mb:.1f} MB at the beginning"
    return None


def _find_peak_usage(series: Sequence[UsageSample]) -> UsageSample:
    return UsageSample(
        descriptors=max(each.descriptors for each in series), memory_mb=max(each.memory_mb for each in series)
    )


def _classify_process(seen: ObservedProcess) -> str:
    return (
        MemberName.parse(seen.name).agent if seen.role in {FaultTargetRole.MEMBER, FaultTargetRole.ETCD} else seen.name
    )


def _measure_process(pid: int) -> UsageSample | None:
    try:
        descriptors = len(os.listdir(f"/proc/{pid}/fd"))  # noqa: PTH208 - names are enough
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
    memory = rss_bytes(pid)
    return None if memory is None else UsageSample(descriptors=descriptors, memory_mb=memory / _BYTES_PER_MB)
