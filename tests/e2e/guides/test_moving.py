"""The guide to moving from another tool works when a reader of each tool types its commands."""

from __future__ import annotations

from pathlib import Path

import psutil
import pytest
from support.followed_page import Shell, follow, read_sections, read_status
from testbed.cluster import ROOT

pytestmark = pytest.mark.long

GUIDE = ROOT / "docs" / "guides" / "moving.md"


@pytest.mark.parametrize("tool", ["supervisord", "pm2", pytest.param("systemd", marks=pytest.mark.before_release)])
def test__moving__ends_with_a_running_cluster(reader: Shell, tmp_path: Path, tool: str) -> None:
    follow(read_sections(GUIDE, f"From {tool}", "Read the notes", "Switch over"), reader, folder=tmp_path, given={})
    (member,) = read_status(reader)["members"]
    assert member["member"] == "queue/1"
    assert psutil.Process(member["pid"]).cmdline()[1:] == ["3600"]
