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

MIN_SAMPLES = 12
"""With fewer samples, no growth is reported."""
MAX_DESCRIPTOR_GROWTH = 8
"""Connections come and go."""
_MAX_GROWTH_MB = 8.0
_MAX_GROWTH_FRACTION = 0.2
"""A leak of memory must exceed both limits, because allocators keep some freed memory."""
_BYTES_PER_MB = 1e6


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageSample:
    """The highest usage at one time among the processes of one kind, such as the members of an agent."""

    descriptors: int
    memory_mb: float
    """The resident memory, including shared pages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageTrend:
    who: str
    first: UsageSample
    last: UsageSample
    highest: UsageSample
    samples: int
    growth: str | None
    """A sentence that describes a suspected leak, or None if nothing grew or there are too few samples."""


class UsageSampler:
    """Take the samples while the cluster is healthy, so that they are comparable."""

    def __init__(self) -> None:
        self._series: dict[str, list[UsageSample]] = defaultdict(list)

    def sample(self, snapshot: ProcessSnapshot) -> None:
        measured: dict[str, list[UsageSample]] = defaultdict(list)
        for seen in snapshot.processes:
            if seen.role is not None and (sample := _measure(seen.pid)) is not None:
                measured[_kind_of(seen)].append(sample)
        for who, samples in measured.items():
            self._series[who].append(_peak(samples))

    def compute_trends(self) -> list[UsageTrend]:
        return [compute_trend(who, series) for who, series in sorted(self._series.items())]


def compute_trend(who: str, series: Sequence[UsageSample]) -> UsageTrend:
    """The median of the last quarter of the samples is compared with the maximum of the first quarter."""
    return UsageTrend(
        who=who,
        first=series[0],
        last=series[-1],
        highest=_peak(series),
        samples=len(series),
        growth=_describe_growth(who, series) if len(series) >= MIN_SAMPLES else None,
    )


def _describe_growth(who: str, series: Sequence[UsageSample]) -> str | None:
    quarter = len(series) // 4
    before, after = _peak(series[:quarter]), series[-quarter:]
    descriptors = statistics.median(each.descriptors for each in after)
    memory_mb = statistics.median(each.memory_mb for each in after)
    if descriptors > before.descriptors + MAX_DESCRIPTOR_GROWTH:
        return f"{who} has {descriptors:g} descriptors, after at most {before.descriptors} at the beginning"
    if memory_mb > before.memory_mb + max(_MAX_GROWTH_MB, _MAX_GROWTH_FRACTION * before.memory_mb):
        return f"{who} has {memory_mb:.1f} MB, after at most {before.memory_mb:.1f} MB at the beginning"
    return None


def _peak(series: Sequence[UsageSample]) -> UsageSample:
    return UsageSample(
        descriptors=max(each.descriptors for each in series), memory_mb=max(each.memory_mb for each in series)
    )


def _kind_of(seen: ObservedProcess) -> str:
    return (
        MemberName.parse(seen.name).agent if seen.role in {FaultTargetRole.MEMBER, FaultTargetRole.ETCD} else seen.name
    )


def _measure(pid: int) -> UsageSample | None:
    try:
        descriptors = len(os.listdir(f"/proc/{pid}/fd"))  # noqa: PTH208 - names are enough
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return None
    memory = rss_bytes(pid)
    return None if memory is None else UsageSample(descriptors=descriptors, memory_mb=memory / _BYTES_PER_MB)
