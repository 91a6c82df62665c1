"""Counters that one process writes and another one reads."""

from __future__ import annotations

import mmap
import shutil
from pathlib import Path

import pytest

from quaestor_actors.adapters.records.counter_file import MetricCounterFile, read_counters, remove_counter_files
from quaestor_actors.core.metrics.counter_files import PROBE_LATENCY_BUCKETS

FAR = 5 * mmap.PAGESIZE // 8 + 3


def test__counters__are_read_by_another_process(tmp_path: Path) -> None:
    tally = MetricCounterFile(tmp_path / "a.tally")
    tally.add(0)
    tally.add(2, 0.5)
    tally.add(2, 0.25)
    assert read_counters(tmp_path / "a.tally")[:4] == (1.0, 0.0, 0.75, 0.0)


def test__successor__goes_on_counting(tmp_path: Path) -> None:
    MetricCounterFile(tmp_path / "a.tally").add(FAR)
    successor = MetricCounterFile(tmp_path / "a.tally")
    successor.add(FAR)
    successor.add(0)
    assert (read_counters(tmp_path / "a.tally")[0], read_counters(tmp_path / "a.tally")[FAR]) == (1.0, 2.0)


def test__index_beyond_the_end__makes_the_file_grow(tmp_path: Path) -> None:
    for path in (tmp_path / "a.tally", None):
        tally = MetricCounterFile(path)
        tally.add(1)
        tally.add(FAR, 3.0)
        tally.add(1)
    assert read_counters(tmp_path / "a.tally")[1] == 2.0
    assert read_counters(tmp_path / "a.tally")[FAR] == 3.0


def test__histogram__counts_a_bucket_and_a_sum(tmp_path: Path) -> None:
    MetricCounterFile(tmp_path / "a.tally").add_duration(PROBE_LATENCY_BUCKETS, 0.003, base=10)
    numbers = read_counters(tmp_path / "a.tally")
    assert PROBE_LATENCY_BUCKETS.compute_cumulative_counts(numbers[10:])[:3] == [0.0, 0.0, 1.0]
    assert numbers[10 + PROBE_LATENCY_BUCKETS.sum_index] == 0.003


def test__file_that_cannot_be_written__is_logged_and_counting_goes_on(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    tally = MetricCounterFile(tmp_path / "missing" / "a.tally")
    tally.add(FAR)
    assert "missing from the metrics: No such file or directory" in caplog.text
    assert read_counters(tmp_path / "missing" / "a.tally") == ()


@pytest.mark.parametrize("is_missing_at_first", [True, False])
def test__missing_file_or_folder__is_written_again_with_all_counters(
    tmp_path: Path, *, is_missing_at_first: bool
) -> None:
    folder = tmp_path / "agents"
    if not is_missing_at_first:
        folder.mkdir()
    tally = MetricCounterFile(folder / "a.tally")
    tally.add(FAR, 2.0)
    shutil.rmtree(folder, ignore_errors=True)
    tally.restore_file()
    tally.add(FAR)
    folder.mkdir()
    tally.restore_file()
    assert read_counters(folder / "a.tally")[FAR] == 3.0
    tally.add(FAR)
    assert read_counters(folder / "a.tally")[FAR] == 4.0


def test__link__is_not_followed(tmp_path: Path) -> None:
    (tmp_path / "precious").write_text("keep me")
    (tmp_path / "a.tally").symlink_to(tmp_path / "precious")
    MetricCounterFile(tmp_path / "a.tally").add(0)
    assert (tmp_path / "precious").read_text() == "keep me"


def test__damaged_file__is_read_as_far_as_possible(tmp_path: Path) -> None:
    (tmp_path / "a.tally").write_bytes(b"\0" * 8 + b"\1\2\3")
    assert read_counters(tmp_path / "a.tally") == (0.0,)


def test__next_run_of_the_cluster__begins_at_zero(tmp_path: Path) -> None:
    MetricCounterFile(tmp_path / "a.tally").add(0)
    (tmp_path / "Worker.json").write_text("kept")
    remove_counter_files(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["Worker.json"]
