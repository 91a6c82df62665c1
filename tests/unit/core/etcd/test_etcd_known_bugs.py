"""The versions of etcd that need care."""

from __future__ import annotations

import pytest

from quaestor_actors.core.etcd import known_bugs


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
    numbers = known_bugs.parse_version(version)
    assert known_bugs.has_bug(known_bugs.EARLY_ACK_BUG, numbers) is answers_early
    assert known_bugs.has_bug(known_bugs.LOST_WRITE_BUG, numbers) is forgets
    assert bool(known_bugs.list_workaround_arguments(numbers, is_attended=True)) is forgets
