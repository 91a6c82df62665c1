"""The estimate of another host's clock follows real differences, and neither jitter nor slow answers."""

import pytest

from quaestor_actors.core.hosts.clocks import estimate_lead


@pytest.mark.parametrize(
    ("known_s", "reading", "took_s", "expected_s"),
    [
        (0, 3600, 0, 3600),
        (0, -3600, 0, -3600),
        (0, 0.9, 0, 0),
        (0, 0, 30, 0),
        (0, 30, 30, 0),
        (5, 5, 30, 5),
        (3600, 3600.4, 0, 3600),
        (3570, 3600, 0, 3600),
        (1, 0.9, 0, 1),
        (1, 0.1, 0, 0),
    ],
)
def test__reading__changes_only_an_estimate_that_it_contradicts(known_s, reading, took_s, expected_s):
    assert estimate_lead(known_s, reading, asked_at=0, answered_at=took_s) == expected_s
