"""A cluster without an API has nothing of it in its memory."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = "import sys, quaestor_actors.daemon.launcher.loop, quaestor_actors.daemon.root.root; print(*sys.modules)"


def test__launcher_and_root__load_no_server() -> None:
    loaded = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True).stdout.split()
    assert "quaestor_actors.daemon.root.child_plans" in loaded
    servers = {"starlette", "uvicorn", "anyio", "h11", "quaestor_actors.web.api_actor", "quaestor_actors.web.api"}
    assert servers & set(loaded) == set()
