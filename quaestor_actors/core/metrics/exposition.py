"""Renders metrics in the text format that Prometheus scrapes, version 0.0.4.

https://prometheus.io/docs/instrumenting/exposition_formats/
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from enum import StrEnum

from quaestor_actors.core.metrics.counter_files import LatencyHistogramLayout
from quaestor_actors.util.data_classes import dataclass

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

Labels = tuple[tuple[str, str], ...]


class MetricType(StrEnum):
    GAUGE = "gauge"
    COUNTER = "counter"
    HISTOGRAM = "histogram"


@dataclass(frozen=True, slots=True)
class MetricSample:
    labels: Labels
    value: float
    suffix: str = ""
    """Histograms add it to the family's name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricFamily:
    """All samples of one metric. A family without samples is left out."""

    name: str
    type: MetricType
    help: str
    samples: Sequence[MetricSample]


def gauge(name: str, text: str, values: Iterable[tuple[Labels, float | None]]) -> MetricFamily:
    """Return a gauge without the unknown values. Prometheus would refuse a repeated series, so it has the highest."""
    found: dict[Labels, float] = {}
    for labels, value in values:
        if value is not None:
            found[labels] = max(value, found.get(labels, value))
    samples = [MetricSample(labels, value) for labels, value in found.items()]
    return MetricFamily(name=name, type=MetricType.GAUGE, help=text, samples=samples)


def counter(name: str, text: str, values: Iterable[tuple[Labels, float | None]]) -> MetricFamily:
    """Return a counter, by the rules of `gauge`."""
    return replace(gauge(name, text, values), type=MetricType.COUNTER)


def list_samples(labels: Labels, buckets: LatencyHistogramLayout, values: Sequence[float]) -> Iterator[MetricSample]:
    cumulated = buckets.compute_cumulative_counts(values)
    for bound, count in zip((*buckets.bounds_s, math.inf), cumulated, strict=True):
        yield MetricSample((*labels, ("le", _format_number(bound))), count, "_bucket")
    total_s = values[buckets.sum_index] if buckets.sum_index < len(values) else 0.0
    yield MetricSample(labels, total_s, "_sum")
    yield MetricSample(labels, cumulated[-1], "_count")


def render_metrics(families: Iterable[MetricFamily]) -> str:
    lines: list[str] = []
    for family in families:
        if not family.samples:
            continue
        lines.append(f"# HELP {family.name} {_escape(family.help)}")
        lines.append(f"# TYPE {family.name} {family.type}")
        lines += (
            f"{family.name}{sample.suffix}{_format_labels(sample.labels)} {_format_number(sample.value)}"
            for sample in family.samples
        )
    return "".join(f"{line}\n" for line in lines)


def _format_labels(labels: Labels) -> str:
    if not labels:
        return ""
    return "{" + ",".join(f'{name}="{_escape_label(value)}"' for name, value in labels) + "}"


def _escape(text: str) -> str:
    return text.replace("\\", "\\\\").replace("\n", "\\n")


def _escape_label(text: str) -> str:
    return _escape(text).replace('"', '\\"')


def _format_number(value: float) -> str:
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    return str(int(value)) if value == int(value) else repr(value)
