"""The files of the last hour."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.adapters.records.usage_ring import (
    RETENTION_S,
    SAMPLE_INTERVAL_S,
    USAGE_DIRECTORY_NAME,
    read_samples,
    write_samples,
)

NOW = 1_800_000_000.0


def test__three_hours__leave_the_last_one_in_order(tmp_path: Path) -> None:
    steps = int(RETENTION_S / SAMPLE_INTERVAL_S)
    for step in range(3 * steps):
        write_samples(
            tmp_path, NOW + step * SAMPLE_INTERVAL_S, {"Worker/1": (1.5, step, None), "Worker/10": (0.0, -1, 0.5)}
        )
    found = read_samples(tmp_path, "Worker/1", NOW + 3 * RETENTION_S)
    assert found == [(NOW + step * SAMPLE_INTERVAL_S, (1.5, step, None)) for step in range(2 * steps, 3 * steps)]
    assert len(list((tmp_path / USAGE_DIRECTORY_NAME).iterdir())) == steps


@pytest.mark.parametrize("now", [NOW + RETENTION_S + 1, NOW - 5], ids=["too old", "clock set back"])
def test__sample_outside_of_the_hour__is_left_out(tmp_path: Path, now: float) -> None:
    write_samples(tmp_path, NOW, {"Worker/1": (1.0, 2, 0.5)})
    assert read_samples(tmp_path, "Worker/1", NOW) == [(NOW, (1.0, 2, 0.5))]
    assert read_samples(tmp_path, "Worker/1", now) == []


@pytest.mark.parametrize("name", ['a"],["b/1', "a],[/1", "服务/1", "a\nb/1"])
def test__any_name__is_found(tmp_path: Path, name: str) -> None:
    write_samples(tmp_path, NOW, {"A/1": (1.0, 1, None), name: (2.0, 2, None), "b/1": (3.0, 3, None)})
    assert [read_samples(tmp_path, each, NOW)[0][1][1] for each in ("A/1", name, "b/1")] == [1, 2, 3]


@pytest.mark.parametrize("content", [b"", bytes(100), b'1800000030.0\n["Worker/1",1.', b'\n["Worker/1",1,2,3]\n'])
def test__damaged_file__costs_one_sample(tmp_path: Path, content: bytes) -> None:
    assert read_samples(tmp_path, "Worker/1", NOW) == []
    write_samples(tmp_path, NOW, {"Worker/1": (1.0, 2, 0.5)})
    (tmp_path / USAGE_DIRECTORY_NAME / "1").write_bytes(content)
    assert read_samples(tmp_path, "Worker/1", NOW + 60) == [(NOW, (1.0, 2, 0.5))]
