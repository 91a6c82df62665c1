"""What `quaestor init` writes for a program without gRPC runs as it is."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed.cluster import Cluster, make_cluster
from testbed.command_line import quaestor


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """Yield a cluster in the current folder."""
    folder = tmp_path / "test"
    folder.mkdir()
    monkeypatch.chdir(folder)
    made = make_cluster(folder)
    yield made
    made.clean_up()


@pytest.mark.long
@pytest.mark.parametrize(
    "command",
    [
        (sys.executable, "-m", "http.server", "--bind", "localhost", "{Port}"),
        ("SECONDS=60", "sh", "-c", "sleep $SECONDS"),
    ],
    ids=["with a port", "without a port"],
)
def test__command_without_service__serves(cluster: Cluster, command: tuple[str, ...]) -> None:
    answer = quaestor("init", "--force", "--count", "2", "--", *command)
    assert answer.code == 0, answer.err
    cluster.launch(wait_for="all 2 members serve")
    assert cluster.stop() == 0
