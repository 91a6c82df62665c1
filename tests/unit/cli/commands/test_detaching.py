"""The exit code of `--detach`, by the fate of the launcher in the background."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

COMMAND = """
import os, signal, sys
from quaestor_actors.cli.commands.detach import run_in_background
from quaestor_actors.core.spec import ClusterSpec

def launch(ready):
    print("said by the launcher")
    {fate}

sys.exit(run_in_background(ClusterSpec(name="demo"), launch))
"""


@pytest.mark.parametrize(
    ("fate", "code", "said"),
    [
        ("ready('2/2 members serving'); return 0", 0, "2/2 members serving; its log is"),
        ("return 2", 2, "said by the launcher"),
        ("return 5", 5, "said by the launcher"),
        ("sys.stdout.flush(); signal.raise_signal(signal.SIGKILL)", 1, "said by the launcher"),
    ],
)
def test__detach__exit_code_follows_the_start_of_the_launcher(tmp_path: Path, fate: str, code: int, said: str) -> None:
    environment = {
        **os.environ,
        "QUAESTOR_RUNTIME_DIR": str(tmp_path / "run"),
        "QUAESTOR_LOG_DIR": str(tmp_path / "log"),
    }
    command = [sys.executable, "-P", "-c", COMMAND.format(fate=fate)]
    answer = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=20, check=False)
    assert (answer.returncode, answer.stdout) == (code, "")
    assert said in answer.stderr
    assert (tmp_path / "log" / "demo" / "launcher.log").stat().st_mode & 0o777 == 0o600
