"""Which clients weigh members themselves, by the user agents that they send."""

from __future__ import annotations

import pytest

from quaestor_actors.core.xds.user_agents import detect_dialect


@pytest.mark.parametrize(
    ("user_agent", "version", "expected"),
    [
        ("gRPC C-core linux Python", "C-core 59.0.0 Python 1.86.1", True),
        ("gRPC C-core linux", "C-core 29.0.0", False),
        ("gRPC Go", "1.56.0", True),
        ("gRPC Go", "1.9.1", False),
        ("gRPC Node Pure JS", "1.14.1", False),
        ("envoy", "1.40.2", True),
        ("", "", False),
    ],
)
def test__client__weighs_members_itself_from_a_version_on(user_agent: str, version: str, *, expected: bool) -> None:
    assert detect_dialect(user_agent, version).supports_client_side_wrr is expected


def test__envoy_alone__is_envoy() -> None:
    assert detect_dialect("envoy", "1.40.2").is_envoy
    assert not detect_dialect("gRPC Go", "1.56.0").is_envoy
