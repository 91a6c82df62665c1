"""The text format of Prometheus, read back by Prometheus's own parser."""

from __future__ import annotations

import math

from prometheus_client.parser import text_string_to_metric_families

from quaestor_actors.core.metrics.counter_files import LatencyHistogramLayout
from quaestor_actors.core.metrics.exposition import (
    MetricFamily,
    MetricSample,
    MetricType,
    list_samples,
    render_metrics,
)

BUCKETS = LatencyHistogramLayout((0.1, 1.0))


def kept(*durations_s: float) -> list[float]:
    """Return the stored numbers of a histogram of these durations."""
    values = [0.0] * BUCKETS.counter_count
    for duration_s in durations_s:
        values[BUCKETS.find_bucket_index(duration_s)] += 1
        values[BUCKETS.sum_index] += duration_s
    return values


def test__labels__with_any_text__are_escaped() -> None:
    text = 'a\\b\n"c" {d="e"} ü\\n'
    family = MetricFamily(
        name="x", type=MetricType.GAUGE, help=text, samples=[MetricSample((("a", text), ("b", "")), 1.5)]
    )
    (read,) = text_string_to_metric_families(render_metrics([family]))
    assert (read.name, read.type) == ("x", "gauge")
    assert [(sample.labels, sample.value) for sample in read.samples] == [({"a": text, "b": ""}, 1.5)]


def test__counter__has_its_total() -> None:
    family = MetricFamily(name="x_total", type=MetricType.COUNTER, help="X.", samples=[MetricSample((), 3)])
    (read,) = text_string_to_metric_families(render_metrics([family]))
    assert (read.type, [sample.name for sample in read.samples]) == ("counter", ["x_total"])


def test__family__without_samples__is_left_out() -> None:
    assert render_metrics([MetricFamily(name="x", type=MetricType.GAUGE, help="X.", samples=[])]) == ""


def test__histogram__is_cumulated_with_sum_and_count() -> None:
    samples = list(list_samples((("agent", "W"),), BUCKETS, kept(0.05, 0.1, 0.5, 7.0)))
    family = MetricFamily(name="x_seconds", type=MetricType.HISTOGRAM, help="X.", samples=samples)
    (read,) = text_string_to_metric_families(render_metrics([family]))
    buckets = {sample.labels["le"]: sample.value for sample in read.samples if sample.name == "x_seconds_bucket"}
    assert buckets == {"0.1": 2, "1": 3, "+Inf": 4}
    others = {sample.name: sample.value for sample in read.samples if sample.name != "x_seconds_bucket"}
    assert others["x_seconds_count"] == 4
    assert math.isclose(others["x_seconds_sum"], 7.65)


def test__histogram__without_durations__is_zero() -> None:
    assert [sample.value for sample in list_samples((), BUCKETS, ())] == [0, 0, 0, 0, 0]
