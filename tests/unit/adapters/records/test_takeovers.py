"""Which of a series of new processes may go on with the lease of the one before."""

from __future__ import annotations

from pathlib import Path

import pytest

from quaestor_actors.adapters.records.takeovers import may_keep_lease


@pytest.mark.parametrize(
    ("ttl_s", "starts", "refused"),
    [
        pytest.param(5, [0, 1, 2, 3, 4, 5, 6, 8, 20], [6, 8], id="crash loop, until one has worked"),
        pytest.param(5, [0, 4, 8, 12, 16], [16], id="slow crash loop"),
        pytest.param(30, range(20), [], id="shorter than the lease"),
        pytest.param(5, range(0, 100, 6), [], id="each outlives a lease"),
        pytest.param(60, range(0, 600, 30), [], id="each works for a part of a long lease"),
        pytest.param(5, [100, 102, 104, 106, 108, 7], [108], id="reboot"),
    ],
)
def test__series_of_starts(tmp_path: Path, ttl_s: float, starts: list[int], refused: list[int]) -> None:
    path = tmp_path / "takeovers"
    path.write_text("[torn")
    assert [now for now in starts if not may_keep_lease(path, now=now, ttl_s=ttl_s)] == refused


def test__count_that_cannot_be_written__the_lease_goes_on(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert may_keep_lease(tmp_path / "removed" / "takeovers", now=0, ttl_s=5)
    assert "cannot write" in caplog.text
