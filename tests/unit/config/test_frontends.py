"""`frontends`: a number, or one for each processor."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from quaestor_actors.config import LOAD_BALANCER_FILE, load_standalone_balancer
from quaestor_actors.errors import ConfigError


def frontends(folder: Path, value: str) -> int:
    (folder / LOAD_BALANCER_FILE).write_text(f"loadBalancerConfig:\n  frontends: {value}\n")
    spec = load_standalone_balancer(folder, environ={}).spec.balancer
    assert spec is not None
    return spec.frontends


def test__number__is_taken_and_auto_is_one_for_each_processor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert [frontends(tmp_path, value) for value in ("3", '"4"', "64")] == [3, 4, 64]
    for processors in (1, 6):
        monkeypatch.setattr(os, "sched_getaffinity", lambda _, count=processors: set(range(count)))
        assert frontends(tmp_path, "auto") == frontends(tmp_path, "Auto") == processors
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(256)))
    assert frontends(tmp_path, "auto") == 64


@pytest.mark.parametrize("value", ["0", "65", "2.5", "many", "true", "[2]"])
def test__anything_else__is_a_fault_with_the_remedy(tmp_path: Path, value: str) -> None:
    with pytest.raises(ConfigError, match=r"frontends: expected a whole number from 1 to 64, or auto, found"):
        frontends(tmp_path, value)
