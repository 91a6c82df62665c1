"""The versions of etcd that need care."""

from __future__ import annotations

import pytest

from quaestor_actors.core.etcd import faults


@pytest.mark.parametrize(
    ("version", "answers_early", "forgets"),
    [
        ("3.4.20", True, False),
        ("3.4.23", False, False),
        ("3.5.0", True, True),
        ("3.5.2", True, True),
        ("3.5.3", True, False),
        ("3.5.5", False, False),
        ("3.6.0-rc.1", False, False),
        ("", False, False),
    ],
)
def test__a_version__has_the_faults_of_its_line(version: str, answers_early: bool, forgets: bool) -> None:  # noqa: FBT001 - of the table
    numbers = faults.numbers(version)
    assert faults.has(faults.ANSWERS_EARLY, numbers) is answers_early
    assert faults.has(faults.FORGETS, numbers) is forgets
    assert bool(faults.careful_arguments(numbers, is_attended=True)) is forgets
