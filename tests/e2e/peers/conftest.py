"""Fixtures for tests with a real peers daemon."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed.groups import Groups, run_groups
from testbed.peer_hosts import PeerHosts, run_peer_hosts, why_impossible


@pytest.fixture
def groups(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Groups]:
    """Give a folder for a peers daemon, which this process uses, too."""
    folder = tmp_path / "peers"
    monkeypatch.setenv("QUAESTOR_PEERS_DIR", str(folder))
    with run_groups(folder) as found:
        yield found


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[PeerHosts]:
    """Give three machines that can fail; skip if this machine cannot make them."""
    if (why := why_impossible()) is not None:
        pytest.skip(why)
    with run_peer_hosts(tmp_path) as found:
        yield found
