"""examples/node, to which the first guide sends users of Node.js: a reader copies from the page, and it works."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest
from support.followed_page import Shell, follow
from testbed.cluster import ROOT
from testbed.ports import free_port

PAGE = ROOT / "examples" / "node" / "README.md"


@pytest.mark.long
@pytest.mark.skipif(shutil.which("npm") is None, reason="no Node.js with npm")
@pytest.mark.before_release
def test__page__leads_to_a_balanced_service_that_survives_a_kill(reader: Shell, tmp_path: Path) -> None:
    # The reader has quaestor already. test_worker_pool.py installs it.
    given = {"python3 -m venv .venv && . .venv/bin/activate": "true", "pip install": "true"}
    given |= {port: str(free_port()) for port in ("5150", "18000")}
    done = follow(PAGE, reader, folder=tmp_path / "greeter", given=given)
    before, after = (re.findall(r"process (\d+)", output) for command, output in done if "node client.js" in command)
    (killed,) = (found[1] for command, _ in done if (found := re.match(r"kill -9 (\d+)", command)))
    assert len(set(before)) == 3
    assert killed in before
    assert len(after) == len(before)
    assert killed not in after
