"""Follows the guide to model servers."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.followed_page import Shell, follow, type_in
from testbed.cluster import ROOT
from testbed.ports import free_port


@pytest.mark.long
def test__guide__deploys_and_grows_with_one_process_on_each_gpu(reader: Shell, tmp_path: Path) -> None:
    ports = {port: str(free_port()) for port in ("8001", "8002", "8003")}
    done = follow(ROOT / "docs" / "guides" / "model-servers.md", reader, folder=tmp_path, given=ports)
    _, adding = (output for command, output in done if command.startswith("quaestor apply"))
    assert "replace" not in adding, "the other members keep running"
    type_in(reader, "quaestor doctor")
    output = "".join(log.read_text() for log in (tmp_path / "log").rglob("Model*.log"))
    assert "GET /health" in output
    # The stand-in ends with this error if another process has its GPU.
    assert "BlockingIOError" not in output
